//! Scenarios over whole members: membership changes, transfers of leadership, and disk space.

mod alerts;
pub mod autopilot;
mod bootstraps;
mod copies;
mod directories;
mod early_commits;
mod errors;
mod grow;
mod hashes;
mod joins;
mod leaders;
mod learners;
mod lifecycle;
mod moves;
mod observers;
pub(crate) mod recovery_reads;
mod removed;
pub(crate) mod space;
mod wipes;
mod zones;
