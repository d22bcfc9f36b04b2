//! Checkpoints: the whole state at one log position.
//!
//! On a member's disk a checkpoint is a manifest and the segments that it names, most of which it shares with the one
//! before. Outside, it is one stream of bytes, made on the fly: a snapshot for another member, or a backup.
//!
//! ```text
//! Machine::checkpoint -> CheckpointWriter -> manifest -> CheckpointReader ~~> CheckpointReceiver -> Machine::install
//! seals the segments     bounded steps                   header, chunks,      new segments,
//!                                                        trailer              and a manifest
//! ```
//!
//! - A manifest gets its final name only when it and its segments are complete and synced. Files with a temporary name
//!   are deleted after a crash.
//! - [`Checkpoint`] was received whole and found intact; [`CheckpointInfo`] is only a header.
//! - A [`Backup`] is a checkpoint with a digest, for use outside the member: it is encoded while a client reads it, and
//!   needs no file. [`BackupFile`] is a backup that was read back and found intact. Neither counts as one of the member's
//!   checkpoints or delays their deletion.
//! - An increment is a backup that has only what changed since another one, its [`BackupBase`]. A [`BackupChain`] is a
//!   full backup with its increments.
//! - A [`ForeignBackup`] is a file that another crate writes from a pinned state, in etcd's format.
//! - Of the applied checkpoints the newest and its predecessor are retained. The log is purged only up to the older one.

mod backup;
mod base;
mod chain;
mod encoding;
mod files;
mod format;
mod manifest;
mod metadata;
mod outgoing;
mod output;
mod parser;
mod reader;
mod receiver;
mod restore;
mod retention;
mod scanner;
mod snapshot_file;
mod stream;
mod writer;

pub use backup::{BackupCheck, BackupError, BackupFile, BackupSummary};
pub use base::{BackupBase, BaseError, IncrementError};
pub use chain::{BackupChain, BackupLabel};
pub(crate) use encoding::Contents;
pub use files::Checkpoints;
pub(crate) use files::Loaded;
pub use format::{
    BACKUP_ALIGN_BYTES, BACKUP_DIGEST_BYTES, CHUNK_BYTES_MAX, CheckpointError, HeaderError,
    STATE_BYTES_MAX,
};
pub use manifest::{CheckpointInfo, newest_manifest_index};
pub(crate) use manifest::{Manifest, manifest_files};
pub use metadata::{BackupDigest, NamedBase};
pub use outgoing::{Backup, ForeignBackup, Progress};
pub use reader::CheckpointReader;
pub use receiver::{Checkpoint, CheckpointReceiver, SnapshotBase};
pub use restore::{
    Bootstrap, EmptyState, InitialBlocks, InitialLease, InitialState, RESTORED_AT, bootstrap,
};
pub use snapshot_file::SnapshotFile;
pub use stream::{BackupHead, BackupStream};
pub use writer::{CheckpointStep, CheckpointWriter, PendingCheckpoint};
