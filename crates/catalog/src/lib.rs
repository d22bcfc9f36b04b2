//! Internal to kvorum: a member's catalog in sled, with an index from time to revision, the member's uptime, usage over
//! time, and the progress of scrubs.
//!
//! This crate must never be the source of truth for anything, or hold up its caller: a catalog that is missing, corrupt or
//! stuck costs speed, and no answer.
//!
//! ```text
//!  store --time marks--> Catalog::update --> queue --> thread --> sled, in member/catalog/
//!    ^                                                   |
//!    +--checks the hint-- Catalog::revision_at <--hint---+      no hint in time: revision_at scans the marks
//! ```
//!
//! | sled | then |
//! |---|---|
//! | is slow | a call returns [`Unavailable`] after a second |
//! | fails, panics, or holds rows that the store contradicts | the directory is deleted, and the next calls fill it again |
//! | hangs | after 30 s its thread is left behind, and a new one begins with an empty directory |
//! | has panicked or hung three times | the catalog stays off until the member restarts: each time leaks memory |
//!
//! `docs/formats/catalog.md` lists the rows.

mod database;
mod error;
mod rows;
mod worker;

mod lookup;
mod mark_index;
mod mark_source;
mod uptime;
mod usage;

mod catalog;

pub use catalog::{Catalog, Erasure, Progress, ScrubRecord};
pub use error::{Failure, LeftBehind, TimeError, Unavailable};
pub use lookup::{SETBACK_SECONDS_MAX, check_stretches, revision_at};
pub use mark_source::{MarkSource, Marks};
pub use usage::UsageSample;
