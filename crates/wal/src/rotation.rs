//! A rotation: the log goes on in a file without older bytes, so that all that it has held so far can leave the disk.
//!
//! 1. The next segment is filled with zeroes, if its file is a reused one.
//! 2. The writer begins it, though the current one is not full. No write waits for that.
//! 3. The older files are removed as their entries are purged. None of them is reused.

/// The progress of the last rotation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rotation {
    /// True from the request until the writer has begun the next segment.
    pub is_pending: bool,
    /// The segment that it has begun. 0 before the first rotation.
    pub first_segment: u64,
    /// The index after the last entry in the segments before that.
    pub end: u64,
    /// The newest segment whose file was removed.
    pub removed_segment: u64,
}

impl Rotation {
    /// True if the file of a segment has to be removed.
    pub fn covers(&self, segment: u64) -> bool {
        segment < self.first_segment
    }

    /// True while a file from before the rotation exists. Files are removed in their order.
    pub fn has_old_files(&self) -> bool {
        self.covers(self.removed_segment + 1)
    }
}
