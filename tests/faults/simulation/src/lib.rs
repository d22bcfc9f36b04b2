//! Simulates a whole cluster in one thread from one seed: members, their disks, clocks and network, faults, and clients
//! that record their requests and responses.
//! This crate must never check a history: the checkers do that, and they know no cluster.

pub mod backups;
pub mod checking;
mod cut;
mod fault_kind;
pub mod faults;
pub mod jobs;
pub mod location;
pub mod logs;
pub mod machine_id;
mod migration;
pub mod profile;
pub mod run;
pub mod runtime;
pub mod shrink;
pub mod switches;
pub mod trial;
pub mod workload;
pub mod world;
