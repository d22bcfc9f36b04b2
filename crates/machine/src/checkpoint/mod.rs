//! Checkpoints: the whole state at one log position, in a file.
//!
//! Checkpoints, not the store, are the authoritative copy of the state. The store is a working copy that can be deleted
//! and rebuilt from the newest checkpoint and the log after it. If that checkpoint is damaged, the previous one is
//! used: the log is purged only up to the older of the two. The same bytes, sent to another member, are a snapshot
//! transfer.
//!
//! ```text
//! Machine::pin -> CheckpointWriter -> checkpoint/N.ckpt -> CheckpointReader ~~> CheckpointReceiver -> Machine::install
//!                 bounded steps       header, chunks,      any range of         a temporary file,
//!                                     trailer              bytes                verified whole
//! ```
//!
//! - A file gets its final name only when it is complete and synced. Files with a temporary name are deleted after a
//!   crash.
//! - [`Checkpoint`] is a file that was fully read and found intact; [`CheckpointInfo`] is only its header.
//! - A [`Backup`] is a checkpoint with a digest, for use outside the member: it is encoded while a client reads it, and
//!   needs no file. [`BackupFile`] is a backup that was read back and found intact. Neither counts as one of the member's
//!   checkpoints or delays their deletion.
//! - An increment is a backup that has only what changed since another one, its [`BackupBase`]. A [`BackupChain`] is a
//!   full backup with its increments.
//! - A backup may also be written in etcd's format, for etcd's tools.
//! - Of the applied checkpoints the newest and its predecessor are kept; of those received but not installed, the
//!   newest. A damaged one is renamed and never used.

mod backup;
mod base;
mod chain;
mod encoding;
mod etcd_backup;
mod files;
mod format;
mod metadata;
mod outgoing;
mod output;
mod progress;
mod reader;
mod receiver;
mod restore;
mod scanner;
mod writer;

pub use backup::{BackupCheck, BackupError, BackupFile, BackupSummary};
pub use base::{BackupBase, BaseError, IncrementError};
pub use chain::{BackupChain, BackupLabel};
pub use etcd_backup::EtcdBackupWriter;
pub(crate) use files::checkpoint_files;
pub use files::{CheckpointInfo, Checkpoints};
pub(crate) use format::Header;
pub use format::{
    BACKUP_ALIGN_BYTES, BACKUP_DIGEST_BYTES, CHUNK_BYTES_MAX, CheckpointError, HeaderError,
    STATE_BYTES_MAX,
};
pub(crate) use metadata::BackupMetadata;
pub use metadata::{BackupDigest, NamedBase};
pub use outgoing::Backup;
pub use progress::Progress;
pub use reader::{Checkpoint, CheckpointReader};
pub use receiver::CheckpointReceiver;
pub use restore::{Founding, InitialBlocks, InitialLease, InitialState, RESTORED_AT, found};
pub(crate) use scanner::Scanner;
pub use writer::CheckpointWriter;
