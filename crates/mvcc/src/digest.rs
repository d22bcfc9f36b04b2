//! CRC-32C checksums of parts, which combine to the checksum of the whole without another look at the bytes.
//!
//! A CRC is the remainder of a division of polynomials, so it is linear. Appending n bytes multiplies the remainder so far by
//! x^(8n), and adds the checksum of the new bytes:
//!
//! ```text
//!   crc(A B) = crc(A) * x^(8 * len(B)) + crc(B)
//! ```
//!
//! `crc32c::crc32c_combine` computes the same by squaring matrices, which takes longer than reading a usual record.

/// The polynomial of CRC-32C, and the polynomial 1. The highest bit stands for x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// `SHIFTS[k]` is the factor for appending 2^k bytes.
const SHIFTS: [u32; u64::BITS as usize] = {
    let mut shifts = [ONE >> 8; u64::BITS as usize];
    let mut k = 1;
    while k < shifts.len() {
        shifts[k] = multiply(shifts[k - 1], shifts[k - 1]);
        k += 1;
    }
    shifts
};

/// Up to this length, feeding zeroes to the processor's CRC instruction is faster than multiplying.
static ZEROES: [u8; 1024] = [0; _];

/// The checksum of some bytes, with the factor for appending them. The default is that of no bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Digest {
    checksum: u32,
    shift: u32,
}

/// Computes a [`Digest`] from many short parts.
#[derive(Debug, Default)]
pub(crate) struct DigestBuilder {
    checksum: u32,
    bytes: u64,
}

impl Default for Digest {
    fn default() -> Digest {
        Digest { checksum: 0, shift: ONE }
    }
}

impl Digest {
    pub fn checksum(self) -> u32 {
        self.checksum
    }

    /// The digest of these bytes followed by those of `next`.
    pub fn then(self, next: Digest) -> Digest {
        Digest {
            checksum: multiply(self.checksum, next.shift) ^ next.checksum,
            shift: multiply(self.shift, next.shift),
        }
    }
}

impl DigestBuilder {
    pub fn append(&mut self, bytes: &[u8]) {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.bytes += bytes.len() as u64;
    }

    /// Appends bytes of which only the checksum and the length are known.
    pub fn append_by_checksum(&mut self, checksum: u32, bytes: u32) {
        let shifted = match ZEROES.get(..bytes as usize) {
            // `crc32c_append` inverts the register before and after.
            Some(zeroes) => !crc32c::crc32c_append(!self.checksum, zeroes),
            None => multiply(self.checksum, shift_for(u64::from(bytes))),
        };
        self.checksum = shifted ^ checksum;
        self.bytes += u64::from(bytes);
    }

    pub fn finish(self) -> Digest {
        Digest { checksum: self.checksum, shift: shift_for(self.bytes) }
    }
}

/// The factor for appending this many bytes.
fn shift_for(bytes: u64) -> u32 {
    let factors = SHIFTS.iter().zip(0..u64::BITS - bytes.leading_zeros());
    let factors = factors.filter(|(_, k)| bytes >> k & 1 == 1).map(|(factor, _)| *factor);
    factors.reduce(multiply).unwrap_or(ONE)
}

/// The product of two polynomials, modulo [`POLYNOMIAL`].
const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
        one <<= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use crc32c::crc32c;

    use super::*;

    fn digest_of(bytes: &[u8]) -> Digest {
        let mut builder = DigestBuilder::default();
        builder.append(bytes);
        builder.finish()
    }

    #[test]
    fn two_checksums_combine_to_that_of_both_strings() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(100_000).collect();
        for length in [0, 1, 777, ZEROES.len(), ZEROES.len() + 1, bytes.len()] {
            let (first, second) = bytes.split_at(bytes.len() - length);
            assert_eq!(digest_of(first).then(digest_of(second)), digest_of(&bytes), "{length}");
            let mut builder = DigestBuilder::default();
            builder.append(first);
            builder.append_by_checksum(crc32c(second), length as u32);
            assert_eq!(builder.finish(), digest_of(&bytes), "{length}");
        }
        assert_eq!(digest_of(&bytes).checksum(), crc32c(&bytes));
        assert_eq!(digest_of(&[]), Digest::default());
    }
}
