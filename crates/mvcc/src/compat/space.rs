//! Control over a store's disk space, for the defragmenter of earlier versions.

use std::time::Duration;

use super::relocation::RelocateError;
use crate::maintainer::DefragmentationStatus;
use crate::segment::SegmentDirectory;
use crate::store_reader::StoreReader;

/// Starts defragmentations that end with a callback, and deletes the segments that they have replaced.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct StoreSpace(pub StoreReader);

impl StoreSpace {
    /// Starts a defragmentation, unless one runs. The maintainer calls `ended` with its last status, which is `Running` if
    /// the store was closed first.
    pub fn defragment(
        &self,
        ended: impl FnOnce(DefragmentationStatus) + Send + 'static,
    ) -> Result<(), RelocateError> {
        let requests = &self.0.hub.requests;
        if requests.defragmentation().is_some() {
            return Err(RelocateError::UnderWay);
        }
        let mut listener = requests.listener.lock();
        if listener.is_closed {
            return Err(RelocateError::Overtaken);
        }
        if listener.waiting.is_some() {
            return Err(RelocateError::UnderWay);
        }
        listener.waiting = Some((self.0.defragment(), Box::new(ended)));
        Ok(())
    }

    /// An estimate of the free space that a defragmentation needs: it writes one segment at a time.
    pub fn needed_bytes(&self) -> u64 {
        self.0.copy_bytes().min(self.directory().config().segment_bytes)
    }

    /// The free space of the store's disk.
    pub fn available_bytes(&self) -> u64 {
        self.directory().available_bytes()
    }

    /// True if nobody holds some segment file.
    pub fn has_unused(&self) -> bool {
        self.directory().has_unused()
    }

    /// True if a manifest or a reader holds a replaced segment.
    pub fn is_held_back(&self) -> bool {
        self.directory().has_held()
    }

    /// Deletes the segment files that nobody holds.
    pub fn remove_unused(&self) {
        // At this time no view is too old.
        self.directory().remove_unused(Duration::ZERO);
    }

    /// See [`SegmentDirectory::free_piece`].
    pub fn free_piece(&self) -> bool {
        self.directory().free_piece()
    }

    fn directory(&self) -> SegmentDirectory {
        self.0.view().pinned().content.source.directory.clone()
    }
}
