//! Interface to the allocator, so that tests can use one that fails.

use std::path::Path;

use kvorum_heap::{Change, Heap, HeapError, HeapStats, Target};

/// The allocator of this process, or a fake in its place.
pub(super) trait Allocator: Send + Sync {
    /// As [`Heap::stats`].
    fn stats(&self) -> Result<HeapStats, HeapError>;
    /// As [`Heap::change`].
    fn change(&self, change: &Change) -> Result<(), HeapError>;
    /// As [`Heap::decay`].
    fn decay(&self) -> Result<(), HeapError>;
    /// As [`Heap::purge`].
    fn purge(&self, target: Target) -> Result<(), HeapError>;
    /// As [`Heap::dump_profile`].
    fn dump_profile(&self, path: &Path) -> Result<(), HeapError>;
}

impl Allocator for Heap {
    fn stats(&self) -> Result<HeapStats, HeapError> {
        Heap::stats(self)
    }

    fn change(&self, change: &Change) -> Result<(), HeapError> {
        Heap::change(self, change).map(drop)
    }

    fn decay(&self) -> Result<(), HeapError> {
        Heap::decay(self)
    }

    fn purge(&self, target: Target) -> Result<(), HeapError> {
        Heap::purge(self, target)
    }

    fn dump_profile(&self, path: &Path) -> Result<(), HeapError> {
        Heap::dump_profile(self, path)
    }
}
