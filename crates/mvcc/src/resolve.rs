//! Finds the records of changes that the index names: in the tail, in the cache, or in segments.

use bytes::Bytes;

use crate::cache::Group;
use crate::change::StoredChange;
use crate::error::{FileError, ReadError};
use crate::record::Record;
use crate::segment::{Slot, Wait};
use crate::state::Content;

/// Limits what a view's reads may take.
pub trait Meter: Send + Sync {
    /// Returns true if the read may take `bytes` more bytes of memory, for records that it is about to read from a
    /// segment. It may block, and is called again for each further part of the read.
    fn admits(&self, bytes: usize) -> bool;

    /// False if reads must fail with [`ReadError::WouldBlock`] instead of waiting for the disk.
    fn may_wait(&self) -> bool {
        true
    }

    /// Reports that a read has visited this many more keys or subtrees of the index. If it returns false, the read fails
    /// with [`ReadError::WouldBlock`].
    fn admits_steps(&self, _count: u64) -> bool {
        true
    }
}

/// A change that is neither in the tail nor cached, and its index among those requested.
struct Miss {
    index: usize,
    change: u64,
}

impl Miss {
    fn group_number(&self) -> u64 {
        Group::number_of(self.change)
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
        let mut cached = self.source.cache.cursor();
        let mut missed = Vec::new();
        for (index, change) in changes.enumerate() {
            match self.tail.record(change).or_else(|| cached.get(change)) {
                Some(record) => visit(index, record),
                None => missed.push(Miss { index, change }),
            }
        }
        drop(cached);
        if missed.is_empty() { Ok(()) } else { self.resolve_missed(&missed, meter, visit) }
    }

    /// Reads records from the segments, and caches them if the cache admits this read.
    fn resolve_missed(
        &self,
        missed: &[Miss],
        meter: Option<&dyn Meter>,
        mut visit: impl FnMut(usize, Record),
    ) -> Result<(), ReadError> {
        let cache = &self.source.cache;
        let is_admitted = cache.admits_read();
        let mut changes = Vec::new();
        let mut indexes = Vec::new();
        for misses in missed.chunk_by(|one, next| one.group_number() == next.group_number()) {
            let number = misses[0].group_number();
            let is_packed = is_admitted && cache.is_worth_packing(number, misses.len());
            let mut group = if is_packed { self.read_group(number, meter)? } else { None };
            for miss in misses {
                match group.as_mut().and_then(|group| group.get(miss.change)) {
                    Some(record) => visit(miss.index, record),
                    None => {
                        changes.push(miss.change);
                        indexes.push(miss.index);
                    }
                }
            }
            if let Some(group) = group {
                cache.insert_group(number, group.unused());
            }
        }
        let is_alone = changes.len() == 1;
        let mut indexes = indexes.into_iter();
        self.read_sealed(&changes, meter, |slot, mut record| {
            if !is_alone {
                // A record must not keep its neighbours in memory.
                record = Record::from_checked(Bytes::copy_from_slice(record.bytes()));
            }
            if is_admitted {
                cache.insert(slot.change, &record);
            }
            if let Some(index) = indexes.next() {
                visit(index, record);
            }
        })
    }

    /// Reads and packs all records of a group. None unless they are short, in one segment, and readable.
    fn read_group(
        &self,
        number: u64,
        meter: Option<&dyn Meter>,
    ) -> Result<Option<Group>, ReadError> {
        let changes = Group::changes(number);
        let segment = self.segments.reaching(changes.start);
        let segment = segment.filter(|segment| segment.slots.last().change + 1 >= changes.end);
        let Some(segment) = segment else { return Ok(None) };
        let slots = segment.slots.starting_at(changes.start);
        let slots: Vec<Slot> = slots.take_while(|slot| slot.change < changes.end).collect();
        let bytes = record_bytes(&slots);
        if bytes > self.source.cache.packed_bytes_max() {
            return Ok(None);
        }
        admit(meter, bytes)?;
        let mut records = Vec::with_capacity(slots.len());
        let visit = |slot: &Slot, record| records.push((slot.change, record));
        match self.source.read(segment, &slots, wait_of(meter), visit) {
            Ok(()) => Ok(Some(Group::packed(&records))),
            // The read may not need the corrupt record.
            Err(ReadError::Corrupt { .. } | ReadError::Compacted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Visits changes in their ascending order, past the cache.
    pub fn read_each(
        &self,
        changes: &[u64],
        mut visit: impl FnMut(StoredChange),
    ) -> Result<(), ReadError> {
        let (old, new) = changes.split_at(changes.partition_point(|c| *c < self.tail.start()));
        self.read_sealed(old, None, |slot, record| visit(slot.with(record)))?;
        let slots = new.iter().map(|change| self.tail.slot(*change).ok_or_else(|| lost(*change)));
        self.tail.read(&slots.collect::<Result<Vec<Slot>, ReadError>>()?).for_each(visit);
        Ok(())
    }

    /// Reads changes that are in segments, in their ascending order. After an error some were left out.
    fn read_sealed(
        &self,
        mut changes: &[u64],
        meter: Option<&dyn Meter>,
        mut visit: impl FnMut(&Slot, Record),
    ) -> Result<(), ReadError> {
        let mut slots = Vec::new();
        let mut outcome = Ok(());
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
            admit(meter, record_bytes(&slots))?;
            match self.source.read(segment, &slots, wait_of(meter), &mut visit) {
                Err(corrupt @ ReadError::Corrupt { .. }) => outcome = outcome.and(Err(corrupt)),
                read => read?,
            }
        }
        outcome
    }
}

fn record_bytes(slots: &[Slot]) -> usize {
    slots.iter().map(|slot| slot.record_bytes as usize).sum()
}

fn admit(meter: Option<&dyn Meter>, bytes: usize) -> Result<(), ReadError> {
    if meter.is_none_or(|meter| meter.admits(bytes)) { Ok(()) } else { Err(ReadError::MemoryLimit) }
}

fn wait_of(meter: Option<&dyn Meter>) -> Wait {
    if meter.is_none_or(Meter::may_wait) { Wait::Allowed } else { Wait::Forbidden }
}

/// The error for a change that the index names and the store lacks.
pub(crate) fn lost(change: u64) -> ReadError {
    FileError::corrupt(format!("no segment holds change {change}, which the index names")).into()
}
