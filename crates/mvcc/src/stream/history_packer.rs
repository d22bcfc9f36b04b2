//! Packs the history of another store into blocks, for a [`Restore`](crate::Restore).

use std::fmt;

use bytes::Bytes;
use kvorum_types::Revision;

use super::pack::Packer;
use crate::change::Change;
use crate::error::RestoreError;
use crate::record::Record;

/// Packs a history into the blocks that an [`Export`](crate::Export) of it would have.
///
/// - Changes must be added in the order of their revisions. Each is checked as when a store is restored.
pub struct HistoryPacker {
    packer: Packer,
    next_change: u64,
    last: Revision,
}

impl fmt::Debug for HistoryPacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistoryPacker").field("last", &self.last).finish_non_exhaustive()
    }
}

impl Default for HistoryPacker {
    fn default() -> HistoryPacker {
        let packer = Packer::new(0, 1);
        HistoryPacker { packer, next_change: 0, last: Revision::default() }
    }
}

impl HistoryPacker {
    /// Adds the next change. `record` is an encoded `mvccpb.KeyValue`.
    pub fn push(
        &mut self,
        revision: Revision,
        is_tombstone: bool,
        record: Bytes,
    ) -> Result<(), RestoreError> {
        let change = Change { revision, is_tombstone, record: Record::from_checked(record) };
        if !change.can_follow(self.last) {
            let what = format!("the record of revision {revision} does not fit");
            return Err(RestoreError::Invalid { what });
        }
        self.packer.push(&change.numbered(self.next_change, 0));
        self.next_change += 1;
        self.last = revision;
        Ok(())
    }

    /// Takes the blocks that are full.
    pub fn take_full(&mut self) -> Vec<Bytes> {
        self.packer.take_finished()
    }

    /// Returns the remaining blocks.
    pub fn finish(self) -> Vec<Bytes> {
        self.packer.finish(self.next_change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Fields;
    use crate::stream::changes_in;

    fn record(key: &[u8], revision: i64, value: &[u8]) -> Bytes {
        let mut bytes = Vec::new();
        let (create_revision, mod_revision) = (revision, revision);
        let fields = Fields { key, create_revision, mod_revision, version: 1, value, lease: 0 };
        fields.encode(&mut bytes);
        bytes.into()
    }

    #[test]
    fn a_packed_history_is_read_back_as_it_was() {
        let mut packer = HistoryPacker::default();
        let mut blocks = Vec::new();
        for main in 2..500 {
            packer.push(Revision::new(main, 0), false, record(b"k", main, &[7; 1000])).unwrap();
            packer.push(Revision::new(main, 1), true, Bytes::from_static(b"\x0a\x01k")).unwrap();
            blocks.extend(packer.take_full());
        }
        assert!(blocks.len() > 5);
        blocks.extend(packer.finish());
        let changes: Vec<Change> =
            blocks.into_iter().flat_map(|block| changes_in(block).unwrap()).collect();
        assert_eq!(changes.len(), 2 * 498);
        assert_eq!(changes[1].revision, Revision::new(2, 1));
        assert!(changes[1].is_tombstone && changes[2].record.mod_revision() == 3);
    }

    #[test]
    fn records_that_do_not_fit_are_refused() {
        let push = |revision, is_tombstone, record: Bytes| {
            let mut packer = HistoryPacker::default();
            packer.push(Revision::new(5, 0), false, record_of(5)).unwrap();
            packer.push(revision, is_tombstone, record).is_err()
        };
        fn record_of(main: i64) -> Bytes {
            record(b"k", main, b"v")
        }
        assert!(push(Revision::new(5, 0), false, record_of(5)), "the same revision again");
        assert!(push(Revision::new(6, 0), false, record_of(7)), "another revision in the record");
        assert!(push(Revision::new(6, 0), true, record_of(6)), "a tombstone with a value");
        assert!(push(Revision::new(6, i64::MAX), false, record_of(6)), "a sub revision too high");
        assert!(push(Revision::new(6, 0), false, Bytes::from_static(b"?")), "no record");
        assert!(!push(Revision::new(6, 0), false, record_of(6)));
    }
}
