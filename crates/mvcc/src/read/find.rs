//! Finds the keys of a [`Selection`] in the index, and then reads only their records.

use kvorum_types::KeyRange;

use super::lookup::{IndexAt, Lookup};
use super::selection::{Order, Selection};
use crate::arena::Arena;
use crate::error::ReadError;
use crate::index::{Direction, Head, Key, Step, Summary};
use crate::record::{Fields, Record};
use crate::resolve::Meter;

/// A read that sorts collects at least this many keys beyond its limit before it drops those that cannot be in the result.
const SORTED_SLACK: usize = 1024;

/// A meter is asked for the memory of this many keys at a time. The few keys of a small read are not worth asking for.
const CHARGED_KEYS: usize = 1024;

/// The versions that a read returns, in its order.
#[derive(Default)]
pub(super) struct Found<'a> {
    versions: Vec<(Key<'a>, Head)>,
    /// The number of versions for whose memory the meter was asked.
    charged_count: usize,
    /// True if a limit has left out keys.
    pub has_more: bool,
}

impl<'a> IndexAt<'a> {
    pub(super) fn find(
        &mut self,
        range: &KeyRange,
        selection: &Selection,
    ) -> Result<Found<'a>, ReadError> {
        let is_key_order = selection.order == Order::Key;
        let direction = match is_key_order && selection.is_descending {
            true => Direction::Descending,
            false => Direction::Ascending,
        };
        let unsorted_max = selection.key_count_max.saturating_mul(2).saturating_add(SORTED_SLACK);
        let mut found = Found::default();
        let mut bytes = 0;
        let mut walk = self.tree.walk(range, direction);
        while let Some(step) = walk.next() {
            self.steps.add(1)?;
            let (key, head) = match step {
                Step::Key(key, head) => (key, self.live_version(head)),
                Step::Subtree(subtree) => {
                    if self.may_have_selected(&subtree.summary, selection) {
                        walk.enter(subtree);
                    }
                    continue;
                }
            };
            let Some(head) = head.filter(|head| selection.admits(head.create, head.main)) else {
                continue;
            };
            bytes += returned_bytes(key, head, selection);
            if is_key_order && !selection.fits(found.versions.len() + 1, bytes) {
                found.has_more = true;
                break;
            }
            found.versions.push((key, head));
            found.charge(self.meter, selection)?;
            if found.versions.len() >= unsorted_max {
                found.sort(selection);
                found.cut(selection.key_count_max);
            }
        }
        if !is_key_order {
            found.sort(selection);
            let lengths =
                found.versions.iter().map(|(key, head)| returned_bytes(*key, *head, selection));
            found.cut(selection.count_within_limits(lengths));
        }
        Ok(found)
    }

    /// False if the summary of a subtree proves that it has no live key that passes the filters.
    fn may_have_selected(&self, summary: &Summary, selection: &Selection) -> bool {
        // A key's create revision is never above its mod revision, so each bound of the summary holds for both.
        let Selection { mod_revisions, create_revisions, .. } = selection;
        let is_too_old =
            summary.revision_max < *mod_revisions.start().max(create_revisions.start());
        let is_too_new = summary.create_min > *mod_revisions.end().min(create_revisions.end());
        // At an older revision the subtree may have had other live keys than its summary describes.
        let has_none = self.is_unchanged(summary) && (summary.live_count == 0 || is_too_new);
        !is_too_old && !has_none
    }
}

impl Found<'_> {
    /// Reads the stored records. They are read in the order of the files, so that neighbours are read together.
    pub fn read_records(&self, lookup: &impl Lookup) -> Result<Vec<Record>, ReadError> {
        let changes = self.versions.iter().map(|(_, head)| head.change());
        let mut order: Vec<(u64, usize)> = changes.zip(0..).collect();
        order.sort_unstable();
        let mut records = vec![Record::default(); order.len()];
        lookup.resolve(order.iter().map(|(change, _)| *change), |index, record| {
            records[order[index].1] = record;
        })?;
        Ok(records)
    }

    /// Builds records from the index alone.
    pub fn records_of_index(&self) -> Vec<Record> {
        let mut arena = Arena::default();
        let encode = |(key, head): &(Key<'_>, Head)| {
            let fields = Fields {
                create_revision: head.create,
                mod_revision: head.main,
                version: head.version,
                ..Fields::default()
            };
            Record::from_checked(arena.encode_with_key(*key, fields))
        };
        self.versions.iter().map(encode).collect()
    }

    /// Asks the meter for the memory of the last versions. A caller's estimate cannot replace this, because it knows only the keys
    /// of the newest revision, and an older one may have millions more.
    #[inline]
    fn charge(
        &mut self,
        meter: Option<&dyn Meter>,
        selection: &Selection,
    ) -> Result<(), ReadError> {
        let Some(meter) =
            meter.filter(|_| self.versions.len() >= self.charged_count + CHARGED_KEYS)
        else {
            return Ok(());
        };
        let new = &self.versions[self.charged_count..];
        self.charged_count = self.versions.len();
        // Stored records are charged when they are read.
        let key_bytes =
            if selection.keys_only { new.iter().map(|(key, _)| key.len()).sum() } else { 0 };
        if meter.admits(size_of_val(new) + key_bytes) {
            Ok(())
        } else {
            Err(ReadError::MemoryLimit)
        }
    }

    /// The sort is stable, so keys of equal rank stay in key order.
    fn sort(&mut self, selection: &Selection) {
        self.versions.sort_by_key(|(_, head)| selection.rank(head.create, head.main, head.version));
    }

    fn cut(&mut self, count: usize) {
        self.has_more |= count < self.versions.len();
        self.versions.truncate(count);
    }
}

fn returned_bytes(key: Key<'_>, head: Head, selection: &Selection) -> u64 {
    key.len() as u64 + if selection.keys_only { 0 } else { u64::from(head.value_bytes) }
}
