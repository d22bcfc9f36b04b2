//! Internal to kvorum: everything that it decides by itself, as functions of facts and time.
//! This crate must never read a clock, a socket or a file: the server and the simulation gather the facts, and act.

pub mod compaction;
pub mod doctor;
pub mod hashes;
pub mod leadership;
pub mod membership;
pub mod migration;
