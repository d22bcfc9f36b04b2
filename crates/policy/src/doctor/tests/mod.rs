//! Tables of answers and their findings. The scenarios and the simulation bring the findings about in running clusters.

mod audit;
mod catch_up;
mod deployment;
mod identities;
mod outages;
mod sample;
mod storage;
mod thresholds;
mod witness;
