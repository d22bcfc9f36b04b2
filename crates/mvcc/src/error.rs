//! The errors of the store, grouped by what the caller does next.

use std::sync::Arc;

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
    /// The stored data cannot be read or is inconsistent. Stop the member.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// A backend operation failed, or the stored data is damaged. The working copy can no longer be trusted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackendError {
    /// The backend's storage failed.
    #[error("store backend cannot {doing}: {source}")]
    Failed {
        /// The operation that failed.
        doing: &'static str,
        /// The error from the backend.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The disk is full. All data flushed before is intact, and the backend can be written again after a
    /// [reopen](crate::Backend::reopen).
    #[error("store backend has no free space to {doing}: {source}")]
    NoRoom {
        /// The operation that failed.
        doing: &'static str,
        /// The error from the operating system.
        source: Arc<std::io::Error>,
    },
    /// The backend panicked and is not used again.
    #[error("store backend panicked when asked to {doing}")]
    Panicked {
        /// The operation that failed.
        doing: &'static str,
    },
    /// A block or the meta value is damaged or missing.
    #[error("store is corrupt: {what}")]
    Corrupt {
        /// The damage found.
        what: String,
    },
}

/// The reason a backend cannot be opened as a store. Discard its content and rebuild it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The backend contains no store.
    #[error("store backend is empty")]
    Empty,
    /// The backend cannot be read, or its data is damaged.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// The reason a store could not be restored from exported blocks. Discard the partly restored store.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The blocks are damaged, out of order, or inconsistent with the given revisions.
    #[error("restored blocks are invalid: {what}")]
    Invalid {
        /// The problem found.
        what: String,
    },
    /// The backend failed.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// The maintainer failed. Stop the member and discard the working copy.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct StoreError(#[from] pub BackendError);

impl BackendError {
    /// True when the only cause is a full disk.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, BackendError::NoRoom { .. })
    }

    pub(crate) fn no_room(doing: &'static str, source: std::io::Error) -> BackendError {
        BackendError::NoRoom { doing, source: Arc::new(source) }
    }

    /// Creates the error for damaged or inconsistent data.
    pub(crate) fn corrupt(what: impl Into<String>) -> BackendError {
        BackendError::Corrupt { what: what.into() }
    }
}
