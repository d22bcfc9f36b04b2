//! Variable-length integers, as protobuf encodes them: seven bits a byte, the lowest first.

use bytes::BufMut;

/// The longest varint: 64 bits take ten bytes.
const BYTES_MAX: u32 = u64::BITS.div_ceil(7);

/// The number of bytes that [`put`] writes.
pub(crate) fn len(value: u64) -> usize {
    // Setting the lowest bit makes zero take one byte.
    (u64::BITS - (value | 1).leading_zeros()).div_ceil(7) as usize
}

pub(crate) fn put(into: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        into.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    into.put_u8(value as u8);
}

/// Appends a length and the bytes.
pub(crate) fn put_bytes(into: &mut impl BufMut, bytes: &[u8]) {
    put(into, bytes.len() as u64);
    into.put_slice(bytes);
}

/// Takes a varint from the front of `from`. None if it is truncated or too large.
#[inline(always)]
pub(crate) fn take(from: &mut &[u8]) -> Option<u64> {
    // Most are lengths of records, with one or two bytes.
    let (value, rest) = match *from {
        [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
        [low, high @ ..0x80, rest @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, rest),
        _ => return take_long(from),
    };
    *from = rest;
    Some(value)
}

fn take_long(from: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..BYTES_MAX).map(|index| 7 * index) {
        let byte = *from.split_off_first()?;
        let bits = u64::from(byte & 0x7f);
        if (bits << shift) >> shift != bits {
            return None;
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Takes a varint that must fit into a `T`.
#[inline]
pub(crate) fn take_as<T: TryFrom<u64>>(from: &mut &[u8]) -> Option<T> {
    T::try_from(take(from)?).ok()
}

/// Takes what [`put_bytes`] wrote.
pub(crate) fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length: usize = take_as(from)?;
    from.split_off(..length)
}

/// Takes a little-endian number of four bytes.
pub(crate) fn take_fixed(from: &mut &[u8]) -> Option<u32> {
    Some(u32::from_le_bytes(from.split_off(..size_of::<u32>())?.try_into().ok()?))
}
