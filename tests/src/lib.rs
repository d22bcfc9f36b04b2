//! The library of the scenarios under `tests/`: the test kit's cluster, with the tools that only kvorum's own tests need.
//!
//! This crate must never be a dependency of another one.
//!
//! | to | there is |
//! |---|---|
//! | start members, in this process or as processes, and break them | [`Cluster`], [`Process`] |
//! | call one member, without failover and retries | [`Endpoint`], [`Watching`], [`KeepingAlive`] |
//! | check under load that no acknowledged write is lost | [`Registers`] |
//! | hold threads back, or freeze a whole client | [`Gate`], [`Accomplice`] |
//! | repeat the random choices of a run | [`seed()`] |

pub mod accomplice;
mod cluster;
mod endpoint;
mod gate;
mod link;
mod membership;
mod network;
mod process;
mod register;
mod rig;
mod seed;
mod streams;

pub use accomplice::Accomplice;
pub use cluster::{Cluster, ClusterBuilder};
pub use endpoint::Endpoint;
pub use gate::{Closed, Gate};
pub use kvorum_testkit::eventually;
pub use kvorum_testkit::hooks::{LeapingClock, Port, WAIT_MAX};
pub use process::{Process, executable};
pub use register::{Registers, Report};
pub use seed::{named_seed, say_seed, seed};
pub use streams::{KeepingAlive, Watching};
