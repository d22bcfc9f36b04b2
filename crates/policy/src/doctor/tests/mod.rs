//! Tables of answers and their findings. The scenarios and the simulation bring the findings about in running clusters.

mod catch_up;
mod deployment;
mod outages;
mod sample;
mod thresholds;
mod witness;
