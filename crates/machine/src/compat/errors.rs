//! Errors of earlier versions, and their former methods.

use std::io;
use std::path::PathBuf;

use kvorum_disk::is_out_of_space;
use kvorum_mvcc::{FileError, ReadError, RelocateError, RestoreError};
use kvorum_types::LeaseId;

use crate::checkpoint::CheckpointError;
use crate::fatal::FatalError;
use crate::open::RejectedState;

/// The former name of [`RejectedState`].
#[deprecated(note = "use `RejectedState`")]
pub type Refusal = RejectedState;

/// The reason a defragmentation failed. No data is lost.
#[deprecated(note = "use `DefragmentationStatus`")]
#[derive(Debug, thiserror::Error)]
pub enum DefragmentError {
    /// The disk has too little free space for the next segment.
    #[error(
        "the next segment needs about {needed} bytes and {left} must stay free, the disk has {available}"
    )]
    NoRoom {
        /// Bytes that the segment may need.
        needed: u64,
        /// Bytes that must stay free.
        left: u64,
        /// Bytes that are free.
        available: u64,
    },
    /// A new store could not be created. No defragmentation needs one now.
    #[error(transparent)]
    Setup(#[from] StoreSetupError),
    /// Another defragmentation runs, or the member has stopped.
    #[error(transparent)]
    Move(#[from] RelocateError),
}

/// The content of [`DefragmentError::Setup`].
#[deprecated(note = "nothing returns it")]
#[derive(Debug, thiserror::Error)]
pub enum StoreSetupError {
    /// A file or directory of the member could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The store failed.
    #[error(transparent)]
    Backend(#[from] FileError),
    /// The checkpoint to restore from could not be read, or is damaged.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The store's blocks in the checkpoint are damaged.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// A key in the checkpoint is attached to a lease that the checkpoint does not contain.
    #[error("a key is attached to lease {lease}, which is not in the checkpoint")]
    UnknownLease {
        /// The missing lease.
        lease: LeaseId,
    },
}

impl DefragmentError {
    /// True when the only cause is a full disk.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            DefragmentError::NoRoom { .. } => true,
            DefragmentError::Setup(error) => error.is_out_of_space(),
            DefragmentError::Move(RelocateError::Target(error)) => {
                error.downcast_ref().is_some_and(FileError::is_out_of_space)
            }
            DefragmentError::Move(_) => false,
        }
    }

    /// The name of [`DefragmentError::is_out_of_space`] in version 0.1.0.
    pub fn is_no_room(&self) -> bool {
        self.is_out_of_space()
    }
}

impl StoreSetupError {
    /// True when the only cause is a full disk.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            StoreSetupError::Io { source, .. } => is_out_of_space(source.kind()),
            StoreSetupError::Backend(error)
            | StoreSetupError::Restore(RestoreError::File(error)) => error.is_out_of_space(),
            StoreSetupError::Checkpoint(error) => error.is_out_of_space(),
            StoreSetupError::Restore(RestoreError::Invalid { .. })
            | StoreSetupError::UnknownLease { .. } => false,
        }
    }

    /// The name of [`StoreSetupError::is_out_of_space`] in version 0.1.0.
    pub fn is_no_room(&self) -> bool {
        self.is_out_of_space()
    }
}

impl CheckpointError {
    /// The former name of [`CheckpointError::is_out_of_space`].
    #[deprecated(note = "use `is_out_of_space`")]
    pub fn is_no_room(&self) -> bool {
        self.is_out_of_space()
    }
}

impl FatalError {
    /// True when the only cause is a full disk.
    #[deprecated(note = "a full disk does not stop the state machine")]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, FatalError::Store(ReadError::File(error)) if error.is_out_of_space())
    }

    /// The name of [`FatalError::is_out_of_space`] in version 0.1.0.
    #[deprecated(note = "a full disk does not stop the state machine")]
    pub fn is_no_room(&self) -> bool {
        self.is_out_of_space()
    }
}
