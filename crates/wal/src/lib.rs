//! Internal to kvorum: the write-ahead log, which appends entries and votes, syncs them in groups, reads them back,
//! truncates and purges, and survives a power loss at any moment.
//!
//! This crate must never know Raft's roles, decode a command, or read a clock; and it never reports as synced what is
//! not.
//!
//! # How a write goes
//!
//! ```text
//!   Log::append, save_vote, ...        Writer::step                      disk
//!  ---------------------------> queue -------------> one batch = one write, then one sync
//!            |                                                   |
//!            v                                                   v
//!    tail: visible at once                        callbacks, in the order of submission
//!            |
//!            +-- too many bytes: the oldest synced entries go --> Reader::step reads them back
//! ```
//!
//! Everything pending when the writer takes its next step becomes one batch. The next batch gathers during the sync, so
//! batches grow as the disk gets slower, and no timer is needed.
//!
//! # Guarantees
//!
//! - **Order.** Entries, votes, truncations and purges share one queue and reach the disk in the order of submission.
//! - **Durable before done.** A callback reports success only after the sync of its batch.
//! - **One batch in flight.** A batch is written only after the previous one is synced. So a record proves that
//!   everything before its batch had been synced: a bad record there is refused, and one in the last batch is cut off.
//! - **A failure is final.** After a failed write or sync, every later call returns that failure.
//! - **A full disk is not a failure.** Without disk space for the next segment or batch, [`Log::is_full`] returns true,
//!   pending writes keep waiting, and the writer retries. [`Writer`] explains why a batch can be retried.
//! - **Votes have space when entries have none.** A caller that asks [`Log::reserve`] before each append never finds a
//!   vote stuck behind that append: a reserve at the end of the last segment is never promised.
//! - **Every queue is bounded**, by [`Options`].
//!
//! The layout of the files is in `docs/formats/wal.md`.
//!
//! # Limits
//!
//! Checksums detect accidental corruption, not forgery. Corruption of the last batch after its sync looks like a torn tail,
//! unless [`Writer::mark_stop`] has recorded that sync, or the caller of [`open_synced`] knows of it.

mod encoder;
mod entry_index;
mod errors;
mod identity;
mod log;
mod log_scan;
mod log_state;
mod options;
mod queue;
mod reader;
mod record;
mod recovery;
mod remains;
mod replay;
mod reservation;
mod search;
mod segment;
mod segment_files;
mod state;
mod stop_mark;
mod tail;
mod unused;
mod window;
mod writer;

pub mod inspect;

pub use entry_index::SegmentSize;
pub use errors::{OpenError, is_closed};
pub use identity::{Identity, identity, raise_identity_format};
pub use log::{Log, Read};
pub use log_state::{LogEntry, Vote};
pub use options::Options;
pub use queue::Done;
pub use reader::{Reader, Served};
pub use record::ENTRY_BYTES_MAX;
pub use recovery::{Recovered, TornTail, Wal, open, open_synced};
pub use remains::Remains;
pub use reservation::{Reservation, ReserveOutcome};
pub use state::{Reply, Wake, WalStats};
pub use unused::{discard_unused, has_records, is_unused};
pub use writer::{Writer, Written};

/// The patterns of a log's files, for [`kvorum_disk::KnownFiles`]. Other files in its directory are never touched.
///
/// The identity comes first: a log that has lost it never opens, so an interrupted move or deletion leaves no
/// shorter log.
pub const FILE_PATTERNS: &[&str] =
    &["identity", "identity.tmp", "????????????????.wal", "reused.tmp", "stopped", "stopped.tmp"];
