//! Finds the records of changes that the index names: in the tail, in the cache, or in segments.

use bytes::Bytes;

use crate::change::StoredChange;
use crate::content::Content;
use crate::error::{FileError, ReadError};
use crate::record::Record;
use crate::segment::{Slot, Wait};

/// Limits what a view's reads may take.
pub trait Meter: Send + Sync {
    /// Returns true if the read may take `bytes` more bytes of memory, for records that it is about to read from a
    /// segment. It may block, and is called again for each further segment.
    fn admits(&self, bytes: usize) -> bool;

    /// False if reads must fail with [`ReadError::WouldBlock`] instead of waiting for the disk.
    fn may_wait(&self) -> bool {
        true
    }
}

impl Content {
    /// Calls `visit` with the index in `changes` and the record of each of them, in any order. `changes` ascend.
    pub fn resolve(
        &self,
        changes: impl Iterator<Item = u64>,
        meter: Option<&dyn Meter>,
        mut visit: impl FnMut(usize, Record),
    ) -> Result<(), ReadError> {
        let (mut missed, mut indexes) = (Vec::new(), Vec::new());
        for (index, change) in changes.enumerate() {
            let in_tail = self.tail.get(change).map(|new| Record::from_checked(new.record.clone()));
            match in_tail.or_else(|| self.source.cache.get(change)) {
                Some(record) => visit(index, record),
                None => {
                    missed.push(change);
                    indexes.push(index);
                }
            }
        }
        let (is_alone, mut indexes) = (missed.len() == 1, indexes.into_iter());
        self.read_sealed(&missed, meter, |slot, mut record| {
            if !is_alone {
                // A record must not keep its neighbours in memory.
                record = Record::from_checked(Bytes::copy_from_slice(record.bytes()));
            }
            self.source.cache.insert(slot.change, &record);
            indexes.next().into_iter().for_each(|index| visit(index, record.clone()));
        })
    }

    /// Visits changes in their ascending order, past the cache.
    pub fn read_each(
        &self,
        changes: &[u64],
        mut visit: impl FnMut(StoredChange),
    ) -> Result<(), ReadError> {
        let (old, new) = changes.split_at(changes.partition_point(|c| *c < self.tail.start()));
        self.read_sealed(old, None, |slot, record| visit(slot.with(record)))?;
        for change in new {
            visit(self.tail.stored(*change).ok_or_else(|| lost(*change))?);
        }
        Ok(())
    }

    /// Reads changes that are in segments, in their ascending order. After an error some were left out.
    fn read_sealed(
        &self,
        mut changes: &[u64],
        meter: Option<&dyn Meter>,
        mut visit: impl FnMut(&Slot, Record),
    ) -> Result<(), ReadError> {
        let may_wait = meter.is_none_or(Meter::may_wait);
        let wait = if may_wait { Wait::Allowed } else { Wait::Forbidden };
        let (mut slots, mut outcome) = (Vec::new(), Ok(()));
        while let Some(&first) = changes.first() {
            let segment = self.segments.reaching(first).ok_or_else(|| lost(first))?;
            let last = segment.slots.last().change;
            let mut next = segment.slots.starting_at(first);
            slots.clear();
            while let Some(&change) = changes.first().filter(|change| **change <= last) {
                let slot = next.skip_to(change).or_else(|| {
                    next = segment.slots.starting_at(change);
                    next.skip_to(change)
                });
                slots.push(slot.ok_or_else(|| lost(change))?);
                changes = &changes[1..];
            }
            let bytes = slots.iter().map(|slot| slot.record_bytes as usize).sum();
            if meter.is_some_and(|meter| !meter.admits(bytes)) {
                return Err(ReadError::MemoryLimit);
            }
            match self.source.read(segment, &slots, wait, &mut visit) {
                Err(damaged @ ReadError::Damaged { .. }) => outcome = outcome.and(Err(damaged)),
                read => read?,
            }
        }
        outcome
    }
}

fn lost(change: u64) -> ReadError {
    FileError::corrupt(format!("no segment holds change {change}, which the index names")).into()
}
