//! One segment's part of the hashes of compactions.
//!
//! ```text
//!   level 2                  [ root ]                     The root is the digest of all puts that are still live. When
//!   level 1          [    ]            [    ]             a put becomes superfluous, only its group and the nodes above
//!   level 0      [  ]    [  ]      [  ]    [  ]           the group are computed again.
//!   records      1..32   33..64    65..96  97..
//! ```
//!
//! This takes about 4.5 bytes of memory for each record, from the first compaction after a start on.

use std::collections::BTreeSet;

use crate::digest::{Digest, DigestBuilder};
use crate::hash::etcd_key;
use crate::segment::{KeyTable, Segment, Slot};

/// The number of consecutive records that one digest of level 0 covers.
pub(super) const GROUP_RECORDS: u32 = 32;

/// The checksums of a segment's records, and the digest of its live puts up to some record.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentDigest {
    /// The CRC-32C of each record, from the key table.
    checksums: Vec<u32>,
    /// The ordinals of the records of the empty key, of which a hash has only the revision.
    empty_key_ordinals: BTreeSet<u32>,
    /// The number of records that the tree covers.
    covered_count: u32,
    levels: Vec<Vec<Digest>>,
    /// The groups whose digests are outdated.
    stale_groups: BTreeSet<u32>,
}

impl SegmentDigest {
    /// True if the checksums of all records of the segment are known.
    pub fn is_loaded(&self, segment: &Segment) -> bool {
        self.checksums.len() >= segment.slots.last().ordinal as usize
    }

    /// Takes the checksums that are not known yet from the segment's key table.
    pub fn load(&mut self, table: &KeyTable) {
        for entry in table.entries().skip(self.checksums.len()) {
            self.checksums.push(entry.checksum);
            if entry.fields.key.is_empty() {
                self.empty_key_ordinals.insert(entry.slot.ordinal);
            }
        }
        self.checksums.shrink_to_fit();
    }

    /// Appends a change of this segment as a hash has it.
    pub fn append(&self, slot: &Slot, builder: &mut DigestBuilder) {
        let (key, key_bytes) = etcd_key(slot.revision, slot.is_tombstone);
        builder.append(&key[..key_bytes]);
        if !self.empty_key_ordinals.contains(&slot.ordinal) {
            builder
                .append_by_checksum(self.checksums[slot.ordinal as usize - 1], slot.record_bytes);
        }
    }

    /// Extends the tree to the first `count` records.
    pub fn cover(&mut self, count: u32) {
        assert!(count >= self.covered_count, "compactions only advance: {count} records");
        if count > self.covered_count {
            self.stale_groups
                .extend(self.covered_count / GROUP_RECORDS..count.div_ceil(GROUP_RECORDS));
            self.covered_count = count;
        }
    }

    /// Notes that a put has become superfluous.
    pub fn set_dead(&mut self, slot: &Slot) {
        if slot.ordinal <= self.covered_count {
            self.stale_groups.insert((slot.ordinal - 1) / GROUP_RECORDS);
        }
    }

    /// The digest of the live puts among the first `count` records. None until the tree covers them, and all stale groups are
    /// [refreshed](SegmentDigest::refresh).
    pub fn root(&self, count: u32) -> Option<Digest> {
        let root = self.levels.last().map_or(Digest::default(), |top| top[0]);
        (self.covered_count == count && self.stale_groups.is_empty()).then_some(root)
    }

    /// Computes at most `group_count_max` stale groups, and the nodes above them. Returns the number of these groups.
    pub fn refresh(
        &mut self,
        segment: &Segment,
        is_dead: impl Fn(&Slot) -> bool,
        group_count_max: usize,
    ) -> usize {
        let stale = std::iter::from_fn(|| self.stale_groups.pop_first()).take(group_count_max);
        let stale: Vec<u32> = stale.collect();
        let mut changed: Vec<(usize, Digest)> = Vec::with_capacity(stale.len());
        for group in &stale {
            let before = group * GROUP_RECORDS;
            let count = GROUP_RECORDS.min(self.covered_count - before);
            let slots = segment.slots.seek(|slot| slot.ordinal <= before).take(count as usize);
            let mut builder = DigestBuilder::default();
            let live = slots.filter(|slot| !slot.is_tombstone && !is_dead(slot));
            live.for_each(|slot| self.append(&slot, &mut builder));
            changed.push((*group as usize, builder.finish()));
        }
        self.update_levels(changed);
        stale.len()
    }

    /// Stores new digests of level 0, which are in ascending order, and computes the nodes above them.
    fn update_levels(&mut self, mut changed: Vec<(usize, Digest)>) {
        for height in 0.. {
            if height == self.levels.len() {
                // The old root is the first node of the level below. If it has not changed, nothing else brings it up.
                let below = height.checked_sub(1).map(|below| &self.levels[below]);
                self.levels.push(below.map(|below| parent_of(below, 0)).into_iter().collect());
            }
            let level = &mut self.levels[height];
            for (index, digest) in &changed {
                level.resize(level.len().max(index + 1), Digest::default());
                level[*index] = *digest;
            }
            if level.len() <= 1 {
                return;
            }
            changed.dedup_by_key(|(index, _)| *index / 2);
            for (index, digest) in &mut changed {
                *index /= 2;
                *digest = parent_of(level, *index);
            }
        }
    }
}

/// The digest of the two nodes of a level that are below node `index` of the next level.
fn parent_of(level: &[Digest], index: usize) -> Digest {
    let first = level[2 * index];
    level.get(2 * index + 1).map_or(first, |second| first.then(*second))
}
