//! Tables of answers and their findings. The scenarios and the simulation bring the findings about in running clusters.

mod deployment;
mod outages;
mod sample;
mod thresholds;
mod witness;
