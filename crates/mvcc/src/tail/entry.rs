//! Changes in memory, before and after they are published.

use bytes::Bytes;
use kvorum_types::Revision;

use crate::arena::Arena;
use crate::change::CHANGE_OVERHEAD_BYTES;
use crate::index::DeletedKeys;
use crate::record::{Fields, Record};
use crate::segment::Slot;

/// One change, or consecutive tombstones of one transaction.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The number and the revision of the first change.
    pub first_change: u64,
    pub first_revision: Revision,
    /// Seconds since the Unix epoch; 0 if the time is unknown.
    pub second: u64,
    pub body: Body,
}

/// The records of an [`Entry`].
#[derive(Clone, Debug)]
pub(crate) enum Body {
    Put(Bytes),
    Tombstone(Bytes),
    /// The records of these tombstones are encoded only when they are read, because the keys are in memory anyway.
    Tombstones(DeletedKeys),
}

impl Entry {
    /// The number after the last change.
    pub fn end(&self) -> u64 {
        match &self.body {
            Body::Put(_) | Body::Tombstone(_) => self.first_change + 1,
            Body::Tombstones(keys) => self.first_change + keys.len() as u64,
        }
    }

    /// The logical size of the changes, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        let of_change = |change| self.record_bytes(change) as u64 + CHANGE_OVERHEAD_BYTES;
        (self.first_change..self.end()).map(of_change).sum()
    }

    /// The slot of one of the changes. It has no position in a file.
    pub fn slot(&self, change: u64) -> Slot {
        let Revision { main, sub } = self.first_revision;
        Slot {
            change,
            revision: Revision::new(main, sub + self.index_of(change) as i64),
            second: self.second,
            record_bytes: u32::try_from(self.record_bytes(change)).expect("records are shorter"),
            is_tombstone: !matches!(self.body, Body::Put(_)),
            ..Slot::default()
        }
    }

    /// The record of one of the changes.
    pub fn record(&self, change: u64, arena: &mut Arena) -> Record {
        Record::from_checked(match &self.body {
            Body::Put(record) | Body::Tombstone(record) => record.clone(),
            Body::Tombstones(keys) => arena.encode_tombstone(keys.get(self.index_of(change))),
        })
    }

    fn record_bytes(&self, change: u64) -> usize {
        match &self.body {
            Body::Put(record) | Body::Tombstone(record) => record.len(),
            Body::Tombstones(keys) => Fields::tombstone_len(keys.get(self.index_of(change)).len()),
        }
    }

    fn index_of(&self, change: u64) -> usize {
        debug_assert!((self.first_change..self.end()).contains(&change), "{change} in {self:?}");
        (change - self.first_change) as usize
    }
}
