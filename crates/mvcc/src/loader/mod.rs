//! Rebuilds the index from the key tables of a store's segments.
//!
//! 1. The key tables are read and checked in the order of their changes, and each change goes to the [`sorter`].
//! 2. The sorter finds the change that each change has replaced, which gives its [link](links). It returns the newest change of
//!    each key in key order, so the tree is built leaf by leaf.
//! 3. The links become the history table.
//!
//! The segments may still contain changes that a compaction made superfluous. The loader marks them, so that the
//! maintainer need not repeat earlier sweeps after an open.

mod buffer;
mod links;
mod sorter;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use self::links::Links;
use self::sorter::{PARTITION_BYTES, Sorter};
use crate::change::{RECORD_BYTES_MAX, SUB_MAX};
use crate::error::FileError;
use crate::garbage::Garbage;
use crate::index::{Head, History, Tree, TreeBuilder};
use crate::record::Fields;
use crate::segment::{KeyEntry, Listing, Revisions, Seal, Segment, SegmentDirectory, Slot};
use crate::state::State;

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
    links: Option<Links>,
    /// The superfluous changes that were found so far, in any order.
    dead_changes: Vec<u64>,
}

impl Loader {
    /// Reads and checks the key tables of a listing. Calls `on_indexed` with the number of records indexed so far. A record that
    /// was read and is not sorted yet counts as half.
    pub fn load(
        directory: &SegmentDirectory,
        listing: &Listing,
        on_indexed: impl FnMut(u64),
    ) -> Result<Loader, FileError> {
        let progress = RefCell::new(Progress { half_count: 0, on_indexed });
        let count_half = || progress.borrow_mut().count_half();
        let Listing { revisions, next_change, .. } = *listing;
        let mut loader = Loader { revisions, next_change, ..Loader::default() };
        let mut sorter = Sorter::new(PARTITION_BYTES);
        let mut serials = BTreeSet::new();
        for seal in &listing.segments {
            if !serials.insert(seal.serial) {
                return Err(FileError::corrupt(format!("segment {} is listed twice", seal.serial)));
            }
            loader.open_segment(directory, seal, |loader, key, head| {
                loader.add_change(head)?;
                count_half();
                // The version before a compacted one is usually gone.
                let is_update = head.version > 1 && head.main > revisions.compact_revision;
                sorter.push(key, head, is_update || head.is_tombstone(), |old, new| {
                    count_half();
                    loader.add_replacement(old, new);
                });
                Ok(())
            })?;
        }
        loader.check_gaps(next_change)?;
        let mut tree = TreeBuilder::default();
        let on_replaced = |old, new| {
            count_half();
            loader.add_replacement(old, new);
        };
        sorter.finish(on_replaced, |key, head| {
            count_half();
            if !is_compacted_tombstone(head, revisions.compact_revision) {
                tree.push(key, head);
            }
        });
        loader.tree = tree.finish();
        loader.history = loader.links.take().map(|links| links.finish(next_change));
        loader.mark_dead();
        Ok(loader)
    }

    /// Starts with the index and the segments of a state that has no tail, for a listing that continues that state.
    pub fn after(
        state: &State,
        garbage: Garbage,
        leased: HashMap<Bytes, i64>,
        listing: &Listing,
    ) -> Loader {
        let segments: Vec<_> = state.content.segments.iter().cloned().collect();
        Loader {
            tree: state.tree.clone(),
            history: Some(state.history.fork()),
            last: segments.last().map(|last| *last.slots.last()),
            segments,
            garbage,
            leased,
            revisions: listing.revisions,
            next_change: listing.next_change,
            ..Loader::default()
        }
    }

    /// Applies the changes of further segments to the index, as a writer would. They are left for a sweep to mark.
    pub fn apply(
        &mut self,
        directory: &SegmentDirectory,
        seals: &[Seal],
        mut on_indexed: impl FnMut(u64),
    ) -> Result<(), FileError> {
        let mut history = self.history.take().expect("the loader continues a state");
        let mut indexed_count = 0;
        for seal in seals {
            self.open_segment(directory, seal, |loader, key, head| {
                let (replaced, _) = loader.tree.update(key, |_| head);
                history.record(head.change(), head.is_tombstone(), replaced);
                indexed_count += 1;
                on_indexed(indexed_count);
                Ok(())
            })?;
        }
        self.history = Some(history);
        Ok(())
    }

    /// Opens a segment, checks its changes, notes their leases, and visits them.
    fn open_segment(
        &mut self,
        directory: &SegmentDirectory,
        seal: &Seal,
        mut visit: impl FnMut(&mut Loader, &[u8], Head) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let missing = || FileError::corrupt(format!("segment {} is missing", seal.serial));
        let file = directory.file(seal.serial)?.ok_or_else(missing)?;
        let known = self.segments.iter().rev().find_map(|segment| segment.dictionary().cloned());
        let (segment, _) = Segment::load(file, seal, known.as_ref(), |entry| {
            self.check(&entry.slot)?;
            self.note_lease(&entry.fields);
            visit(self, entry.fields.key, head_of(entry))
        })?;
        self.segments.push(Arc::new(segment));
        Ok(())
    }

    /// Notes what follows from a change alone.
    fn add_change(&mut self, head: Head) -> Result<(), FileError> {
        if head.main >= self.revisions.compact_revision {
            self.history_start.get_or_insert(head.change());
            self.check_gaps(head.change())?;
            self.history_count += 1;
            let links = self.links.get_or_insert_with(|| Links::starting_at(head.change()));
            if head.is_tombstone() {
                links.push(head, None);
            }
        } else if head.is_tombstone() {
            self.dead_changes.push(head.change());
        }
        Ok(())
    }

    /// Notes that `new` is the next change of the same key after `old`.
    fn add_replacement(&mut self, old: Head, new: Head) {
        let compacted = self.revisions.compact_revision;
        if new.main <= compacted && !old.is_tombstone() {
            self.dead_changes.push(old.change());
        }
        let is_linked = new.main >= compacted && !is_compacted_tombstone(old, compacted);
        if let Some(links) = self.links.as_mut().filter(|_| is_linked) {
            links.push(new, Some(old));
        }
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

    /// Marks the superfluous changes in their segments.
    fn mark_dead(&mut self) {
        let mut dead = std::mem::take(&mut self.dead_changes);
        dead.sort_unstable();
        let mut dead = dead.into_iter().peekable();
        for segment in &self.segments {
            let mut slots = segment.slots.starting_at(0);
            while let Some(change) = dead.next_if(|change| *change <= segment.slots.last().change) {
                let slot =
                    slots.find(|slot| slot.change == change).expect("it was read from there");
                self.garbage.mark(segment, &slot);
            }
        }
    }
}

/// Counts each record twice: when it is read, and when it is sorted.
struct Progress<F> {
    half_count: u64,
    on_indexed: F,
}

impl<F: FnMut(u64)> Progress<F> {
    fn count_half(&mut self) {
        self.half_count += 1;
        if self.half_count.is_multiple_of(2) {
            (self.on_indexed)(self.half_count / 2);
        }
    }
}

/// True for a deletion that no read or watch can see any more. One at the compaction revision stays for watchers.
fn is_compacted_tombstone(head: Head, compact_revision: i64) -> bool {
    head.is_tombstone() && head.main < compact_revision
}

fn head_of(KeyEntry { slot, fields, .. }: &KeyEntry<'_>) -> Head {
    let main = slot.revision.main;
    if slot.is_tombstone {
        return Head::tombstone(main, slot.change);
    }
    let value_bytes = fields.value_bytes_in(slot.record_bytes);
    let head = Head::live(main, fields.create_revision, fields.version, slot.change, value_bytes);
    head.leased(fields.lease != 0)
}
