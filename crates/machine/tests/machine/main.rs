//! Tests of the machine's public API: scripts for the behaviour that clients observe, named regression tests, and
//! random drivers for the invariants.

mod alarms;
mod applied_index;
mod backup;
mod checkpoint;
mod cluster_versions;
mod crash;
mod defragment;
mod determinism;
mod faults;
mod fixture;
mod increments;
mod leases;
mod members;
mod model;
mod quotas;
mod random;
mod regressions;
mod salvage;
mod scene;
mod script;
mod show;
mod snapshot;
mod snapshot_files;
mod store_files;
mod suspension;
mod times;
