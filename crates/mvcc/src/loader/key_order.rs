//! Sorts keys that fit into the processor's cache.

/// The bytes of a key that one round of the sort compares. With their number and a position they fill a `u128`.
const CHUNK_BYTES: usize = 11;

/// The positions of the items in the order of their keys. Equal keys stay in their order.
///
/// Comparing integers is several times faster than comparing strings. So the items are sorted by their first few bytes, and each
/// group that is equal in those is sorted by the next few.
pub(super) fn key_order<T>(items: &[T], key_of: impl Fn(&T) -> &[u8]) -> Vec<usize> {
    let position = |sort_key: u128| sort_key as u32 as usize;
    let mut order: Vec<u128> = (0..items.len() as u128).collect();
    let mut unsorted = vec![(0..items.len(), 0)];
    while let Some((group, depth)) = unsorted.pop() {
        let mut start = group.start;
        let group = &mut order[group];
        for sort_key in group.iter_mut() {
            let index = position(*sort_key);
            *sort_key = chunk_of(&key_of(&items[index])[depth..]) | index as u128;
        }
        group.sort_unstable();
        for equal in group.chunk_by(|one, next| one >> u32::BITS == next >> u32::BITS) {
            let has_more_bytes = (equal[0] >> u32::BITS) as u8 as usize > CHUNK_BYTES;
            if equal.len() > 1 && has_more_bytes {
                unsorted.push((start..start + equal.len(), depth + CHUNK_BYTES));
            }
            start += equal.len();
        }
    }
    order.into_iter().map(position).collect()
}

/// The first bytes of a key and then their number, in the upper 96 bits. The number tells the end of a key from zeroes in it.
#[inline]
fn chunk_of(key: &[u8]) -> u128 {
    let mut bytes = [0; size_of::<u128>()];
    match key.first_chunk::<CHUNK_BYTES>() {
        Some(chunk) => bytes[..CHUNK_BYTES].copy_from_slice(chunk),
        None => bytes[..key.len()].copy_from_slice(key),
    }
    bytes[CHUNK_BYTES] = key.len().min(CHUNK_BYTES + 1) as u8;
    u128::from_be_bytes(bytes)
}
