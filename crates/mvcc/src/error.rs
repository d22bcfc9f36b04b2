//! The errors of the store, grouped by what the caller does next.

use std::io;
use std::sync::Arc;

use kvorum_disk::is_out_of_space;
use kvorum_types::Revision;

/// The reason a read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The revision is older than the last compaction, or a compaction freed data that this view still needed. Report
    /// it to the client.
    #[error("revision compacted")]
    Compacted,
    /// The revision is above the current one. Report it to the client.
    #[error("revision {wanted} is beyond the current revision {current}")]
    Future {
        /// The requested revision.
        wanted: i64,
        /// The current revision.
        current: i64,
    },
    /// The view's [`Meter`](crate::Meter) refused the memory for the read. Retry with a meter that allows it.
    #[error("the memory limit for reads is reached")]
    MemoryLimit,
    /// The read needs the disk, and the view's [`Meter`](crate::Meter) may not wait. Retry on a thread that may.
    #[error("the read would wait for the disk")]
    WouldBlock,
    /// A record cannot be read. Retry when [`StoreReader::repair_status`](crate::StoreReader::repair_status) says so.
    #[error("the record of revision {} is corrupt", revision.main)]
    Corrupt {
        /// The revision of the record.
        revision: Revision,
    },
    /// The index and the segments disagree. Stop the member.
    #[error(transparent)]
    File(#[from] FileError),
}

/// A file operation failed, or a file is corrupt.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FileError {
    /// The disk failed.
    #[error("the store cannot {doing}: {source}")]
    Failed {
        /// The operation that failed.
        doing: &'static str,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
    /// The disk is full. Nothing is lost, and the operation can be repeated.
    #[error("the store has no free space to {doing}: {source}")]
    NoSpace {
        /// The operation that failed.
        doing: &'static str,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
    /// A segment or a block is corrupt or missing.
    #[error("store is corrupt: {what}")]
    Corrupt {
        /// A description of the corruption.
        what: String,
    },
}

/// The reason a store could not be restored from exported blocks. Discard the partly restored store.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The blocks are corrupt, out of order, or inconsistent with the given revisions.
    #[error("restored blocks are invalid: {what}")]
    Invalid {
        /// The problem found.
        what: String,
    },
    /// A segment could not be written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// The maintainer failed. Stop the member.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct StoreError(#[from] pub FileError);

impl FileError {
    /// True when the only cause is a full disk.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, FileError::NoSpace { .. })
    }

    /// Returns a function that converts the error of an operation that can be repeated.
    pub(crate) fn io(doing: &'static str) -> impl Fn(io::Error) -> FileError {
        move |source| match is_out_of_space(source.kind()) {
            true => FileError::NoSpace { doing, source: Arc::new(source) },
            false => FileError::Failed { doing, source: Arc::new(source) },
        }
    }

    /// Creates the error for corrupt or inconsistent data.
    pub(crate) fn corrupt(what: impl Into<String>) -> FileError {
        FileError::Corrupt { what: what.into() }
    }
}

impl RestoreError {
    /// Separates invalid blocks, which are the sender's fault, from failures of the disk.
    pub(crate) fn of_block(error: FileError) -> RestoreError {
        match error {
            FileError::Corrupt { what } => RestoreError::Invalid { what },
            other => RestoreError::File(other),
        }
    }
}
