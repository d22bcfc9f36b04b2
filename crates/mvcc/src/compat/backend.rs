//! The storage backends of earlier versions.

use bytes::Bytes;

use crate::error::FileError;

/// The former name of [`FileError`].
#[deprecated(note = "use `FileError`")]
pub type BackendError = FileError;

/// The key of a stored block. Keys sort by first change, then by serial.
#[deprecated(note = "a store is in segments on a `Disk`")]
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct BlockKey {
    /// The number of the block's first change.
    pub first_change: u64,
    /// The serial number of the block, unique within a store.
    pub serial: u64,
}

/// Stores blocks and one meta value. No store calls a backend.
#[deprecated(note = "a store is in segments on a `Disk`; implement that")]
pub trait Backend: Send + Sync {
    /// Reads the meta value. None if none was ever committed.
    fn meta(&self) -> Result<Option<Bytes>, BackendError>;

    /// The keys of all blocks, sorted.
    fn keys(&self) -> Result<Vec<BlockKey>, BackendError>;

    /// Reads a block. None if it is missing or incomplete.
    fn read(&self, key: BlockKey) -> Result<Option<Bytes>, BackendError>;

    /// Adds blocks.
    fn write(&self, blocks: &[(BlockKey, Bytes)]) -> Result<(), BackendError>;

    /// Replaces the meta value and removes blocks, atomically.
    fn commit(&self, meta: &[u8], removed: &[BlockKey]) -> Result<(), BackendError>;

    /// Resumes writing after the disk was full.
    fn reopen(&self) -> Result<(), BackendError> {
        Ok(())
    }

    /// Removes everything.
    fn clear(&self) -> Result<(), BackendError>;

    /// The disk space that the backend uses, in bytes.
    fn disk_bytes(&self) -> u64;

    /// The part of that space that blocks take. None if the backend cannot tell.
    fn block_bytes(&self) -> Option<u64> {
        None
    }
}
