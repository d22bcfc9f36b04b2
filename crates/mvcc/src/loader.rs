//! Rebuilds the index from the key tables of a store's segments.
//!
//! The segments may still contain changes that a compaction made superfluous. The loader marks them, so that the
//! maintainer need not repeat earlier sweeps after an open.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use crate::change::{RECORD_BYTES_MAX, SUB_MAX};
use crate::error::FileError;
use crate::garbage::Garbage;
use crate::index::{Head, History, Tree};
use crate::record::Fields;
use crate::segment::{KeyEntry, Listing, Revisions, Seal, Segment, SegmentDirectory, Slot};

/// The number of missing changes tolerated in the history, in addition to as many as it contains. It is more than any
/// single revision makes superfluous itself.
const MISSING_MAX: u64 = 1 << 16;

/// The index of a store, and what else its key tables say.
#[derive(Debug, Default)]
pub(crate) struct Loader {
    pub tree: Tree,
    /// None if there is no change from the compaction revision on.
    pub history: Option<History>,
    pub segments: Vec<Arc<Segment>>,
    pub garbage: Garbage,
    /// The live keys that are attached to a lease, with its id.
    pub leased: HashMap<Bytes, i64>,
    revisions: Revisions,
    next_change: u64,
    last: Option<Slot>,
    /// The first change in the history table, and the number of changes in it.
    history_start: Option<u64>,
    history_count: u64,
}

impl Loader {
    /// Reads and checks the key tables of a listing. Calls `on_indexed` with the number of records indexed so far.
    pub fn load(
        directory: &SegmentDirectory,
        listing: &Listing,
        mut on_indexed: impl FnMut(u64),
    ) -> Result<Loader, FileError> {
        let mut indexed_count = 0;
        let Listing { revisions, next_change, .. } = *listing;
        let mut loader = Loader { revisions, next_change, ..Loader::default() };
        let mut serials = BTreeSet::new();
        for seal in &listing.segments {
            if !serials.insert(seal.serial) {
                return Err(FileError::corrupt(format!("segment {} is listed twice", seal.serial)));
            }
            loader.add(directory, seal, || {
                indexed_count += 1;
                on_indexed(indexed_count);
            })?;
        }
        loader.check_gaps(next_change)?;
        Ok(loader)
    }

    fn add(
        &mut self,
        directory: &SegmentDirectory,
        seal: &Seal,
        mut on_record: impl FnMut(),
    ) -> Result<(), FileError> {
        let missing = || FileError::corrupt(format!("segment {} is missing", seal.serial));
        let file = directory.file(seal.serial)?.ok_or_else(missing)?;
        let known = self.segments.iter().rev().find_map(|segment| segment.dictionary.as_ref());
        let (segment, table) = Segment::load(file, seal, known.map(|(_, known)| known))?;
        let segment = Arc::new(segment);
        self.segments.push(segment.clone());
        table
            .entries()
            .try_for_each(|entry| self.add_change(&segment, &entry).map(|()| on_record()))
    }

    fn add_change(&mut self, segment: &Segment, entry: &KeyEntry<'_>) -> Result<(), FileError> {
        let KeyEntry { slot, fields, .. } = entry;
        self.check(slot)?;
        self.note_lease(fields);
        let main = slot.revision.main;
        let compacted = self.revisions.compact_revision;
        let old = if slot.is_tombstone && main < compacted {
            self.garbage.mark(segment, slot);
            let old = self.tree.get(fields.key);
            old.inspect(|old| self.tree.remove(fields.key, *old))
        } else {
            let head = match slot.is_tombstone {
                true => Head::tombstone(main, slot.change),
                false => {
                    let value_bytes = fields.value_bytes_in(slot.record_bytes);
                    Head::live(
                        main,
                        fields.create_revision,
                        fields.version,
                        slot.change,
                        value_bytes,
                    )
                    .leased(fields.lease != 0)
                }
            };
            self.tree.update(fields.key, |_| head).0
        };
        if main >= compacted {
            self.history_start.get_or_insert(slot.change);
            self.check_gaps(slot.change)?;
            self.history_count += 1;
            let history = self.history.get_or_insert_with(|| History::starting_at(slot.change));
            history.record(slot.change, slot.is_tombstone, old);
        }
        if let Some(old) = old.filter(|old| !old.is_tombstone() && main <= compacted) {
            self.mark_replaced(old.change());
        }
        Ok(())
    }

    /// Returns an error if the history has too many gaps before `change`. No change above the compaction revision is
    /// ever dropped, so large gaps mean damage, and the table would take more memory than the segments justify.
    fn check_gaps(&self, change: u64) -> Result<(), FileError> {
        let Some(first) = self.history_start else { return Ok(()) };
        let missing = change.saturating_sub(first).saturating_sub(self.history_count);
        if missing > self.history_count.saturating_add(MISSING_MAX) {
            let what = format!("{missing} changes are missing before change {change}");
            return Err(FileError::corrupt(what));
        }
        Ok(())
    }

    /// Records the lease of a key, or removes the record if the key has none or was deleted.
    fn note_lease(&mut self, fields: &Fields<'_>) {
        if fields.lease != 0 {
            match self.leased.get_mut(fields.key) {
                Some(lease) => *lease = fields.lease,
                None => {
                    self.leased.insert(Bytes::copy_from_slice(fields.key), fields.lease);
                }
            }
        } else if !self.leased.is_empty() {
            self.leased.remove(fields.key);
        }
    }

    /// Checks what a single key table cannot: the order of a change relative to all others, and to the listing.
    fn check(&mut self, slot: &Slot) -> Result<(), FileError> {
        let follows = |last: Slot| last.change < slot.change && last.revision < slot.revision;
        let fits = self.last.replace(*slot).is_none_or(follows)
            && slot.change < self.next_change
            && (1..=self.revisions.revision).contains(&slot.revision.main)
            && slot.revision.sub <= SUB_MAX
            && slot.record_bytes as usize <= RECORD_BYTES_MAX;
        if !fits {
            return Err(FileError::corrupt(format!("a change is out of order: {slot:?}")));
        }
        Ok(())
    }

    fn mark_replaced(&mut self, change: u64) {
        let index = self.segments.partition_point(|segment| segment.slots.last().change < change);
        if let Some(segment) = self.segments.get(index)
            && let Some(slot) = segment.slots.get(change)
        {
            self.garbage.mark(segment, &slot);
        }
    }
}
