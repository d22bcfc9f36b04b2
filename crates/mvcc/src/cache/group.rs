//! The cached records of neighbouring changes.

use std::ops::Range;

use bytes::Bytes;

use crate::record::Record;

/// The number of changes in a group: one for each bit of its masks.
const GROUP_CHANGES: u64 = u32::BITS as u64;

/// The most bytes of records in a packed group.
pub(super) const PACKED_BYTES_MAX: usize = 16 << 10;
const _: () = assert!(PACKED_BYTES_MAX <= u16::MAX as usize, "offsets have 16 bits");

/// The memory for an allocation beside its bytes: its handle and header, and a group's entries in map and queue.
pub(super) const OVERHEAD_BYTES: usize = 160;

/// The cached records of [`GROUP_CHANGES`] consecutive changes.
///
/// - `records` has one record for each bit of `cached`, in the order of the bits.
#[derive(Debug)]
pub(crate) struct Group {
    records: Records,
    cached: u32,
    /// The records that were read since the last eviction step in this group.
    used: u32,
}

#[derive(Debug)]
enum Records {
    /// Each has its own allocation, and is evicted alone.
    Separate(Vec<Record>),
    /// They share one allocation, and are evicted together. A record ends at the offset of the next.
    Packed { bytes: Bytes, offsets: Box<[u16]> },
}

impl Group {
    /// The number of a change's group.
    pub fn number_of(change: u64) -> u64 {
        change / GROUP_CHANGES
    }

    /// The changes of a group.
    pub fn changes(number: u64) -> Range<u64> {
        number * GROUP_CHANGES..(number + 1) * GROUP_CHANGES
    }

    pub(super) fn empty() -> Group {
        Group { records: Records::Separate(Vec::with_capacity(1)), cached: 0, used: 0 }
    }

    /// Packs the records of one group's changes, which ascend.
    pub fn packed(records: &[(u64, Record)]) -> Group {
        let total_bytes = records.iter().map(|(_, record)| record.bytes().len()).sum();
        let mut bytes = Vec::with_capacity(total_bytes);
        let mut offsets = vec![0];
        let mut cached = 0;
        for (change, record) in records {
            bytes.extend_from_slice(record.bytes());
            offsets.push(u16::try_from(bytes.len()).expect("only short records are packed"));
            cached |= bit_of(*change);
        }
        let records = Records::Packed { bytes: bytes.into(), offsets: offsets.into() };
        Group { records, cached, used: 0 }
    }

    /// Forgets all uses, so that the read that has loaded the group gives it no second chance.
    pub fn unused(self) -> Group {
        Group { used: 0, ..self }
    }

    pub(super) fn record_count(&self) -> usize {
        self.cached.count_ones() as usize
    }

    /// The memory that the group takes.
    pub(super) fn cost(&self) -> usize {
        match &self.records {
            Records::Separate(records) => records.iter().map(cost).sum(),
            Records::Packed { bytes, offsets } => {
                bytes.len() + size_of_val(&**offsets) + OVERHEAD_BYTES
            }
        }
    }

    /// Returns the record of a change in this group, and notes its use.
    #[inline]
    pub fn get(&mut self, change: u64) -> Option<Record> {
        let bit = Some(bit_of(change)).filter(|bit| self.cached & bit != 0)?;
        self.used |= bit;
        let index = self.index_of(bit);
        Some(match &self.records {
            Records::Separate(records) => records[index].clone(),
            Records::Packed { bytes, offsets } => {
                let start = offsets[index];
                let end = offsets[index + 1];
                Record::from_checked(bytes.slice(usize::from(start)..usize::from(end)))
            }
        })
    }

    /// Returns false if the record is cached already, or if the group is packed.
    pub(super) fn insert(&mut self, change: u64, record: &Record) -> bool {
        let bit = bit_of(change);
        let index = self.index_of(bit);
        match &mut self.records {
            Records::Separate(records) if self.cached & bit == 0 => {
                records.insert(index, record.clone());
                self.cached |= bit;
                true
            }
            Records::Separate(_) | Records::Packed { .. } => false,
        }
    }

    /// Evicts what was not used since the last call. Returns false if nothing is left; the group must be dropped then.
    pub(super) fn evict_unused(&mut self) -> bool {
        let used = std::mem::take(&mut self.used);
        if let Records::Separate(records) = &mut self.records {
            let mut unvisited = std::mem::replace(&mut self.cached, used);
            records.retain(|_| {
                let bit = 1 << unvisited.trailing_zeros();
                unvisited ^= bit;
                used & bit != 0
            });
            records.shrink_to_fit();
        }
        used != 0
    }

    fn index_of(&self, bit: u32) -> usize {
        (self.cached & (bit - 1)).count_ones() as usize
    }
}

/// The memory for a record with its own allocation.
pub(super) fn cost(record: &Record) -> usize {
    record.bytes().len() + OVERHEAD_BYTES
}

fn bit_of(change: u64) -> u32 {
    1 << (change % GROUP_CHANGES)
}
