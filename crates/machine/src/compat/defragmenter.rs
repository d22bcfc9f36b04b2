//! The defragmenter of earlier versions, which copied the whole store. Here it rewrites one segment at a time.

use kvorum_mvcc::{DefragmentationStatus, RelocateError, Relocated, StoreReader, StoreSpace};

use super::errors::DefragmentError;

/// Frees the disk space of superfluous changes while the member serves.
#[deprecated(note = "use `StoreReader::defragment`; a member deletes replaced segments itself")]
#[derive(Clone)]
pub struct Defragmenter {
    space: StoreSpace,
}

impl Defragmenter {
    /// Creates the defragmenter of a store.
    #[doc(hidden)]
    pub fn new(store: StoreReader) -> Defragmenter {
        Defragmenter { space: StoreSpace(store) }
    }

    /// Starts a defragmentation. Refused if one runs, or unless `left_bytes` stay free beside one more segment. Otherwise
    /// `ended` is called once, on the thread that maintains the store, and must return at once.
    pub fn begin(
        &self,
        left_bytes: u64,
        ended: impl FnOnce(Result<Relocated, DefragmentError>) + Send + 'static,
    ) -> Result<(), DefragmentError> {
        let needed = self.space.needed_bytes();
        let available = self.space.available_bytes();
        if available < needed.saturating_add(left_bytes) {
            return Err(DefragmentError::NoRoom { needed, left: left_bytes, available });
        }
        let store = self.space.0.clone();
        let bytes_before = store.sizes().disk_bytes;
        let report = move |status| {
            ended(match status {
                DefragmentationStatus::Done => {
                    Ok(Relocated { bytes_before, bytes_after: store.sizes().disk_bytes })
                }
                // The bytes that the store needs include its own reserve.
                DefragmentationStatus::NoSpace { needed_bytes, available_bytes } => {
                    Err(DefragmentError::NoRoom {
                        needed: needed_bytes,
                        left: 0,
                        available: available_bytes,
                    })
                }
                DefragmentationStatus::Running { .. } => Err(RelocateError::Overtaken.into()),
            });
        };
        Ok(self.space.defragment(report)?)
    }

    /// True when a replaced segment can be deleted.
    pub fn has_unused(&self) -> bool {
        self.space.has_unused()
    }

    /// True when a replaced segment cannot be deleted yet, because a view or a checkpoint holds it. The member renews its
    /// checkpoints by itself, and at once during [`StoreReader::unpause`].
    pub fn is_held_back(&self) -> bool {
        self.space.is_held_back()
    }

    /// Deletes the replaced segments that nobody holds.
    pub fn remove_unused(&self) {
        self.space.remove_unused();
    }

    /// Frees the next part of the deleted segments' disk space. Returns true when there is more to free; call again after
    /// [a pause](kvorum_disk::RemovedFiles::PAUSE).
    pub fn free_piece(&self) -> bool {
        self.space.free_piece()
    }

    /// The name of [`Defragmenter::free_piece`] in version 0.1.0.
    pub fn give_back(&self) -> bool {
        self.free_piece()
    }
}
