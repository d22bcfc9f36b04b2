//! One change of a key, as the store holds it and as it hands it out.

use kvorum_types::Revision;

use crate::record::{Fields, Record};

/// The highest possible revision. No store reaches it, and a store that claims to have could not be written to.
pub const REVISION_MAX: i64 = 1 << 62;

/// The limit for change numbers and serials.
pub(crate) const NUMBER_MAX: u64 = REVISION_MAX.unsigned_abs();

/// The highest sub revision, which still fits into the table of a block.
pub(crate) const SUB_MAX: i64 = (1 << 31) - 1;

/// The largest record, whose end offset still fits into the table of a block.
pub(crate) const RECORD_BYTES_MAX: usize = 1 << 30;

/// The bytes that a change counts for beside its record, in the size of a store.
pub(crate) const CHANGE_OVERHEAD_BYTES: u64 = 16;

/// The most disk space that changes of this logical size take. A key stands in its record, and again in the key table.
pub fn disk_bytes_max(logical_bytes: u64) -> u64 {
    logical_bytes.saturating_mul(2)
}

/// One change of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// The revision of the change.
    pub revision: Revision,
    /// True for a deletion. The record then contains only the key.
    pub is_tombstone: bool,
    /// The record that was written.
    pub record: Record,
}

/// A change with its number and its time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct StoredChange {
    pub change: u64,
    pub revision: Revision,
    /// Seconds since the Unix epoch; 0 if the time is unknown.
    pub second: u64,
    pub is_tombstone: bool,
    pub record: Record,
}

impl Change {
    /// True if a store can hold this change after one at revision `last`.
    pub(crate) fn can_follow(&self, last: Revision) -> bool {
        let fields = Fields::decode(self.record.bytes());
        self.revision > last
            && (1..=REVISION_MAX).contains(&self.revision.main)
            && (0..=SUB_MAX).contains(&self.revision.sub)
            && self.record.bytes().len() <= RECORD_BYTES_MAX
            && fields.is_some_and(|fields| fields.fits(self.revision, self.is_tombstone))
    }

    pub(crate) fn numbered(self, change: u64, second: u64) -> StoredChange {
        let Change { revision, is_tombstone, record } = self;
        StoredChange { change, revision, second, is_tombstone, record }
    }
}

impl From<StoredChange> for Change {
    fn from(stored: StoredChange) -> Change {
        let StoredChange { revision, is_tombstone, record, .. } = stored;
        Change { revision, is_tombstone, record }
    }
}
