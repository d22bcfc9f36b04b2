//! The space that a compaction would free.

use kvorum_types::Revision;

use crate::change::CHANGE_OVERHEAD_BYTES;
use crate::view::View;

/// A compaction, and the space that it would free.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CompactionGain {
    /// The compaction revision.
    pub revision: i64,
    /// The least decrease of [`Sizes::in_use_bytes`](crate::Sizes::in_use_bytes).
    pub bytes: u64,
}

impl View {
    /// The oldest compaction up to `revision_max` that frees `bytes`, or else the one to `revision_max`. The last
    /// compaction must be [swept](crate::StoreReader::is_swept).
    pub fn compaction_freeing(&self, bytes: u64, revision_max: i64) -> CompactionGain {
        let state = self.pinned();
        let first = state.content.change_at(Revision::new(state.compact_revision + 1, 0));
        let mut gain = CompactionGain { revision: state.compact_revision, bytes: 0 };
        for slot in state.content.slots_from(first) {
            let is_next = slot.revision.main > gain.revision;
            if slot.revision.main > revision_max || (is_next && gain.bytes >= bytes) {
                break;
            }
            gain.revision = slot.revision.main;
            let replaced = state.history.link(slot.change).and_then(|link| link.replaced);
            // Tombstones are small, and go later. They do not count.
            if let Some(replaced) = replaced.filter(|replaced| !replaced.is_tombstone()) {
                gain.bytes += state.content.record_bytes(replaced.change()) + CHANGE_OVERHEAD_BYTES;
            }
        }
        gain
    }
}
