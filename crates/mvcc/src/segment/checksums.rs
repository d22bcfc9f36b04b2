//! The checksums of a segment's records, from its key table. They extend a hash without a read of the records.

use super::Segment;
use super::key_table::{KeyEntry, KeyTable};
use super::slot::Slot;

static ZEROES: [u8; 8 << 10] = [0; _];

/// The CRC-32C of each record of one segment, in their order.
pub(crate) struct Checksums(Vec<u32>);

impl Checksums {
    /// None if the segment is open, if its key table is damaged, or if it has a record of the empty key, which a hash omits.
    pub fn read(segment: &Segment) -> Option<Checksums> {
        let seal = segment.seal?;
        let table = KeyTable::read(&segment.file, &seal)?;
        let checksum = |it: KeyEntry<'_>| (!it.fields.key.is_empty()).then_some(it.checksum);
        let checksums: Vec<u32> = table.entries().map_while(checksum).collect();
        (checksums.len() == seal.record_count as usize).then_some(Checksums(checksums))
    }

    /// Extends a CRC-32C by the record in a slot of this segment.
    pub fn append(&self, hash: u32, slot: &Slot) -> u32 {
        combine(hash, self.0[slot.ordinal as usize - 1], slot.record_bytes as usize)
    }
}

/// The CRC-32C of two strings in a row, given that of each.
///
/// A CRC is linear, so the first is advanced over zeroes, and the second is added. `crc32c_combine` squares matrices for
/// that, which takes longer than reading a usual record.
fn combine(first: u32, second: u32, mut second_bytes: usize) -> u32 {
    // `crc32c_append` inverts the register before and after.
    let mut advanced = !first;
    while second_bytes > 0 {
        let zeroes = ZEROES.get(..second_bytes).unwrap_or(&ZEROES);
        advanced = crc32c::crc32c_append(advanced, zeroes);
        second_bytes -= zeroes.len();
    }
    !advanced ^ second
}

#[cfg(test)]
mod tests {
    use crc32c::crc32c;

    use super::*;

    #[test]
    fn two_checksums_combine_to_that_of_both_strings() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(3 * ZEROES.len()).collect();
        for length in [0, 1, 777, ZEROES.len(), ZEROES.len() + 1, bytes.len()] {
            let (first, second) = bytes.split_at(bytes.len() - length);
            assert_eq!(combine(crc32c(first), crc32c(second), length), crc32c(&bytes), "{length}");
        }
    }
}
