//! The filters, the order and the limits of a read.

use std::ops::RangeInclusive;

use crate::record::Record;

/// The most bytes that revisions, version, lease and lengths add to a key and its value in a response.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// The keys that [`Read::select`](crate::Read::select) returns. The default is all keys, in ascending order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Selection {
    /// Only keys whose mod revision is in this range are returned.
    pub mod_revisions: RangeInclusive<i64>,
    /// Only keys whose create revision is in this range are returned.
    pub create_revisions: RangeInclusive<i64>,
    /// The field by which keys are sorted. Keys that are equal in this are in ascending key order, also if `is_descending`.
    pub order: Order,
    /// True to return the highest first.
    pub is_descending: bool,
    /// The most keys to return.
    pub key_count_max: usize,
    /// The most bytes to return. A record counts with its key, its value, and 64 bytes for its other fields. The first record is
    /// returned even if it has more.
    pub bytes_max: u64,
    /// True to build records from the index alone: key, revisions and version, without value and lease.
    pub keys_only: bool,
}

/// The field by which a [`Selection`] is sorted. Any order but that of the keys has to visit all keys that pass the filters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Order {
    /// The key.
    Key,
    /// The number of puts since the key was created.
    Version,
    /// The revision that created the key.
    CreateRevision,
    /// The revision of the key's last put.
    ModRevision,
}

/// The result of [`Read::select`](crate::Read::select).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Selected {
    /// The records, in the order of the selection.
    pub records: Vec<Record>,
    /// True if a limit has left out keys that pass the filters.
    pub has_more: bool,
}

impl Default for Selection {
    fn default() -> Selection {
        Selection {
            mod_revisions: i64::MIN..=i64::MAX,
            create_revisions: i64::MIN..=i64::MAX,
            order: Order::Key,
            is_descending: false,
            key_count_max: usize::MAX,
            bytes_max: u64::MAX,
            keys_only: false,
        }
    }
}

impl Selection {
    /// Selects from all records of a range, which are in key order. This defines what a selection means. Views and
    /// transactions get the same result from their index, without reading the other records.
    pub fn apply(&self, mut records: Vec<Record>) -> Selected {
        records.retain(|record| self.admits(record.create_revision(), record.mod_revision()));
        if self.order == Order::Key && self.is_descending {
            records.reverse();
        }
        records.sort_by_key(|it| self.rank(it.create_revision(), it.mod_revision(), it.version()));
        let lengths = records.iter().map(|it| (it.key().len() + it.value().len()) as u64);
        let count = self.count_within_limits(lengths);
        let has_more = count < records.len();
        records.truncate(count);
        Selected { records, has_more }
    }

    /// True if a key with these revisions passes the filters.
    pub(super) fn admits(&self, create_revision: i64, mod_revision: i64) -> bool {
        self.create_revisions.contains(&create_revision)
            && self.mod_revisions.contains(&mod_revision)
    }

    /// The number by which a key is sorted, the lowest first.
    pub(super) fn rank(&self, create_revision: i64, mod_revision: i64, version: i64) -> i64 {
        let rank = match self.order {
            Order::Key => 0,
            Order::Version => version,
            Order::CreateRevision => create_revision,
            Order::ModRevision => mod_revision,
        };
        if self.is_descending { -rank } else { rank }
    }

    /// True if the limits allow this many records, whose keys and values have this many bytes.
    pub(super) fn fits(&self, key_count: usize, bytes: u64) -> bool {
        let bytes = bytes + key_count as u64 * RECORD_OVERHEAD_BYTES;
        key_count <= self.key_count_max && (bytes <= self.bytes_max || key_count == 1)
    }

    /// The number of sorted records that the limits allow, given the length of each.
    pub(super) fn count_within_limits(&self, lengths: impl Iterator<Item = u64>) -> usize {
        let mut bytes = 0;
        let fits = |(length, key_count): &(u64, usize)| {
            bytes += length;
            self.fits(*key_count, bytes)
        };
        lengths.zip(1..).take_while(fits).count()
    }
}
