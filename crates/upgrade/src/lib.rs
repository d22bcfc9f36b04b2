//! Internal to kvorum: reads the data directories of earlier releases, and converts them to today's layout.
//!
//! This crate must never write an old format, or delete an old file before the state that replaces it is durable.
//!
//! | release | its state below `member` | a start |
//! |---|---|---|
//! | 0.1.0, 0.2.0 | the **old layout**: whole snapshots in `checkpoint`, and a store in `store-*` and `CURRENT` | converts it |
//! | 0.3.0 to 0.5.0 | segments and manifests in `state` | opens it as it is |
//!
//! The store of the old layout is only a copy of the checkpoints and the log, and is not read. The log's segments are the same
//! in all releases.
//!
//! # A conversion
//!
//! Every start takes these steps. On a directory in today's layout they only open the state.
//!
//! 1. [`prepare`] fails if the disk is too full for both layouts. Nothing has changed yet.
//! 2. [`open`] imports the newest intact checkpoint, as if a peer had sent it. The old release can still start.
//! 3. [`finish`] raises the format version of the log's identity file, which locks the old release out. Then it deletes the old layout.
//!
//! No step has to be atomic. The old release may even run between two attempts, so [`open`] takes the newest state of either layout.
//!
//! # Without a conversion
//!
//! [`log_evidence`], [`memberships`] and [`salvage`] read either layout, and change nothing in the directory.

mod conversion;
pub mod old_layout;
mod reading;

pub use conversion::{ConversionError, NoSpace, finish, open, prepare};
pub use reading::{log_evidence, memberships, salvage};
