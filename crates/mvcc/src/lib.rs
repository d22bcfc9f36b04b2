//! Internal to kvorum: a multi-version key-value store, with index, segments, views, write transactions, compaction and
//! history hash. This crate must never know of leases, permissions, sockets or async code, and has no clock and starts no threads.
//!
//! # Model
//!
//! A write transaction gets the next revision. Its changes (puts and tombstones) are numbered by the sub revision
//! within the transaction, and by a change number within the whole life of the store. A change is stored in etcd's
//! format, an encoded `mvccpb.KeyValue`. Consecutive changes lie in one segment file. The newest changes stay in an
//! in-memory tail until they are written behind.
//!
//! ```text
//!              Store (one writer)                          Maintainer (one, any thread)
//!   begin -> put / delete_range -> commit            write-behind, sweep, rewrite
//!                    | publish                                     |
//!                    v                                             v
//!   State = { index root, history, tail, segments, revision, compact revision }   <- pinned by a View
//! ```
//!
//! A published state is immutable, so a [`View`] needs no lock: it holds one state and can read it for any length of
//! time. Data that a compaction makes superfluous is freed when no view holds it any more.
//!
//! A [`Follower`] reads every change once, in the order of publishing, even while compactions run.
//!
//! # Durability
//!
//! [`Store::seal`] makes a published state durable, and returns it as [`Sealed`]. The caller writes its [`Listing`] into
//! a manifest, from which [`open`] makes the store again, and replays what came later from a log of its own. A manifest
//! costs what is new since the last one.
//!
//! # Corruption
//!
//! Each record is verified when it is read, and a [`Scrub`] reads them all. A corrupt one fails only the reads that need
//! it, with [`ReadError::Corrupt`], until the caller [repairs](StoreReader::repair) it with a copy from elsewhere.

mod arena;
mod change;
mod config;
mod digest;
mod error;
mod record;
mod varint;

mod segment;

mod cache;
mod corruption;
mod count_cache;
mod resolve;
mod source;
mod tail;

mod index;
mod state;
mod writer;

mod changes;
mod compaction;
mod hash;
mod read;
mod time_marks;
mod txn;
mod usage;
mod view;

mod engine;
mod garbage;
mod maintainer;
mod sealed;

mod follow;
mod followers;
mod hub;
mod store;
mod store_reader;

mod fork;
mod loader;
mod open;
mod restore;
mod salvage;
mod scrub;
mod stream;

pub use change::{Change, REVISION_MAX, disk_bytes_max};
pub use changes::Changes;
pub use compaction::{CompactionGain, CompactionHash};
pub use config::{Config, RunOnThreads, Threads};
pub use corruption::{CorruptionCounts, MissingRecord, RepairStatus};
pub use error::{FileError, ReadError, RestoreError, StoreError};
pub use follow::Follower;
pub use followers::Wake;
pub use fork::{Fork, Forker};
pub use hash::HashResult;
pub use maintainer::{
    Defragmentation, DefragmentationStatus, Maintained, Maintainer, UnpausedMaintenance,
};
pub use open::{create, open, open_with_progress};
pub use read::{KeyState, Order, RangeOptions, RangeResult, Read, Selected, Selection};
pub use record::Record;
pub use resolve::Meter;
pub use restore::Restore;
pub use salvage::Losses;
pub use scrub::{Scrub, Scrubbed};
pub use sealed::{SealStatus, Sealed, Sealing};
pub use segment::{Listing, PinnedFiles, Revisions, SegmentDirectory};
pub use store::{Opened, Store};
pub use store_reader::{Sizes, StoreReader};
pub use stream::{Export, HistoryPacker, OutlineCache, Splice, changes_in, check_block};
pub use time_marks::TimeMark;
pub use txn::{Committed, WriteTxn, Written};
pub use usage::{KeyChange, KeyUsage, LiveSize};
pub use view::{NextView, TxnPoint, View};
