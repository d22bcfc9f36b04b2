//! Scenarios over whole members: the guarantees for clients, with and without failures.

pub mod api;
mod clock;

mod compaction;
mod deletes;
mod errors;
mod kubernetes;
mod long_reads;
mod puts;
mod ranges;
mod revisions;
mod streams;
mod txn_rules;
mod txns;

mod after_a_start;
mod bad_input;
mod failover;
mod full_disk;
mod hanging;
mod kills;
mod leaderless;
mod lifecycle;
mod open_files;
mod power;
mod rebuild;
mod unanswered;

/// The file that takes a member's first entries. Other threads sync other files at any time, so a fault
/// that is meant for an entry names this one.
const FIRST_LOG_FILE: &str = "0000000000000001.wal";
