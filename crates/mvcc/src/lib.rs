//! A multi-version key-value store: index, revision blocks, views, write transactions, compaction and history hash.
//! This crate must never know of leases, permissions, sockets or async code, and has no clock and no threads.
//!
//! # Model
//!
//! A write transaction gets the next revision. Its changes (puts and tombstones) are numbered by the sub revision
//! within the transaction, and by a change number within the whole life of the store. A change is stored in etcd's
//! format, an encoded `mvccpb.KeyValue`. Consecutive changes are packed into immutable blocks. The newest changes stay
//! in an in-memory tail until they are written behind.
//!
//! ```text
//!              Store (one writer)                          Maintainer (one, any thread)
//!   begin -> put / delete_range -> commit            write-behind, sweep, rewrite, free, move
//!                    | publish                                     |
//!                    v                                             v
//!   State = { index root, history, tail, block set, revision, compact revision }   <- pinned by a View
//! ```
//!
//! A published state is immutable, so a [`View`] needs no lock: it holds one state and can read it for any length of
//! time. Data that a compaction makes superfluous is freed when no view holds it any more.
//!
//! A [`Follower`] reads every change once, in the order of publishing, even while compactions run.
//!
//! # Not provided here
//!
//! Durability: a backend is only a working copy. The caller keeps a log and checkpoints, tells the [`Maintainer`] which
//! part of the log is durable, and rebuilds the store if [`open`] fails.

mod error;
mod options;
mod record;

mod backend;
mod block;
mod block_builder;
mod block_set;
mod cache;
mod meta;
mod pack;
mod source;

mod index;
mod state;
mod tail;
mod writer;

mod changes;
mod export;
mod hash;
mod read;
mod txn;
mod txn_point;
mod view;

mod engine;
mod loader;
mod maintainer;
mod relocation;

mod follow;
mod followers;
mod hub;
mod store;

mod import;
mod open;
mod restore;
mod splice;

pub use backend::{Backend, BlockKey, FileBackend, MemBackend, SledBackend};
pub use changes::{Change, Changes};
pub use error::{BackendError, OpenError, ReadError, RestoreError, StoreError};
pub use export::Export;
pub use follow::Follower;
pub use followers::Wake;
pub use hash::HashResult;
pub use hub::CompactionObserver;
pub use import::{HistoryPacker, changes_in};
pub use maintainer::{Maintained, Maintainer, UnpausedMaintenance};
pub use meta::REVISION_MAX;
pub use open::{applied_index, create, open};
pub use options::Options;
pub use read::{KeyState, RangeOptions, RangeResult, Read};
pub use record::Record;
pub use relocation::{RelocateError, Relocated, Relocation};
pub use restore::{Restore, check_block};
pub use splice::Splice;
pub use state::Meter;
pub use store::{Meta, Opened, Sizes, Store, StoreReader};
pub use txn::{Committed, WriteTxn, Written};
pub use txn_point::TxnPoint;
pub use view::{NextView, View};
