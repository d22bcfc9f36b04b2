//! Sorts the changes of a store by their keys.
//!
//! The segments have the changes in the order of their revisions. Inserting them into the tree in that order misses the
//! processor's cache several times for each, and takes over a microsecond in a large store. So they are first appended to
//! partitions, each for a range of keys and small enough for the cache. A partition that grows too large is split.
//!
//! ```text
//!   bounds              /pods/b          /pods/k
//!   partitions   [ a, a, /pods/a ] [ /pods/f, /pods/b ] [ /secrets/x, /pods/k ]     each in the order of its changes
//! ```
//!
//! Sorting takes about as much memory as the index that it is for. A partition omits the prefix that its two bounds have in
//! common, and is freed as soon as it is sorted. And a partition that has many changes of the same keys is sorted early, and
//! keeps only the newest change of each.

use super::buffer::{Buffer, NUMBERS_BYTES_MAX, put_head, take_head, take_number};
use crate::index::{Head, Key, Keys};
use crate::varint;

/// The size at which a partition is split.
pub(super) const PARTITION_BYTES: usize = 1 << 20;

/// A partition drops its older changes when it has received its size divided by this number in changes that replace one.
const REPLACING_PART: usize = 4;

/// The most parts of a split, and the number of keys that are sampled for each.
const SPLIT_PARTS: usize = 8;
const SAMPLES_PER_PART: usize = 8;

/// The bytes of a key that one round of the sort compares. With their number and a position they fill a `u128`.
const CHUNK_BYTES: usize = 11;

/// Changes, partitioned by key.
///
/// - There is one more partition than there are bounds. Bound `i` is the lowest key that belongs to partition `i + 1`.
#[derive(Debug)]
pub(super) struct Sorter {
    bounds: Keys,
    partitions: Vec<Partition>,
    partition_bytes: usize,
}

#[derive(Debug, Default)]
struct Partition {
    /// All keys begin with this, and are stored without it.
    prefix: Box<[u8]>,
    items: Buffer,
    /// The size just after the last split. The changes of one key cannot be split, so a partition may stay large.
    bytes_after_split: usize,
    /// The size of the changes that were expected to replace another one.
    replacing_bytes: usize,
}

/// One change in a partition.
#[derive(Clone, Copy)]
struct Item<'a> {
    /// The key without the prefix of the partition.
    rest: &'a [u8],
    encoded_head: &'a [u8],
}

impl Sorter {
    pub fn new(partition_bytes: usize) -> Sorter {
        Sorter { bounds: Keys::default(), partitions: vec![Partition::default()], partition_bytes }
    }

    /// Adds a change. The changes of one key must come in their order. `is_replacing` is a hint that the key has an earlier one.
    ///
    /// This and [`Sorter::finish`] together call `on_replaced` once for each change that has an earlier one of the same key, with
    /// both of them.
    pub fn push(
        &mut self,
        key: &[u8],
        head: Head,
        is_replacing: bool,
        on_replaced: impl FnMut(Head, Head),
    ) {
        let place = self.bounds.count_up_to(key);
        let partition = &mut self.partitions[place];
        let bytes_before = partition.items.bytes();
        partition.push(key, head);
        let bytes = partition.items.bytes();
        if is_replacing {
            partition.replacing_bytes += bytes - bytes_before;
        }
        if partition.replacing_bytes * REPLACING_PART
            > bytes.max(self.partition_bytes / SPLIT_PARTS)
        {
            partition.keep_newest(on_replaced);
        } else if bytes > self.partition_bytes.max(2 * partition.bytes_after_split) {
            self.split(place);
        }
    }

    /// Visits all keys in order, each with its newest change.
    pub fn finish(
        self,
        mut on_replaced: impl FnMut(Head, Head),
        mut visit: impl FnMut(Key<'_>, Head),
    ) {
        for partition in self.partitions {
            partition.visit_newest(&mut on_replaced, &mut visit);
        }
    }

    /// Replaces a partition by several of about equal size.
    fn split(&mut self, place: usize) {
        let old = std::mem::take(&mut self.partitions[place]);
        let items = old.items();
        let new_bounds = choose_bounds(&items);
        for (index, rest) in new_bounds.iter().enumerate() {
            self.bounds.insert(place + index, &[&old.prefix, *rest].concat());
        }
        let places = place..=place + new_bounds.len();
        let parts: Vec<_> = places.clone().map(|place| self.empty_partition(place)).collect();
        self.partitions.splice(place..=place, parts);
        let parts = &mut self.partitions[places];
        let mut buffer = Vec::new();
        for Item { rest, encoded_head } in &items {
            let part = &mut parts[new_bounds.partition_point(|bound| bound <= rest)];
            let block = part.begin_item(Key::new(&old.prefix, rest).join_in(&mut buffer));
            varint::put_bytes(block, encoded_head);
        }
        for part in parts {
            part.bytes_after_split = part.items.bytes();
            part.replacing_bytes = old.replacing_bytes / (new_bounds.len() + 1);
        }
    }

    /// A key between two bounds begins with their common prefix.
    fn empty_partition(&self, place: usize) -> Partition {
        if place == 0 || place == self.bounds.len() {
            return Partition::default();
        }
        let lower = self.bounds.get(place - 1);
        let mut prefix = lower.to_vec();
        prefix.truncate(lower.common_bytes(self.bounds.get(place)));
        Partition { prefix: prefix.into(), ..Partition::default() }
    }
}

impl Partition {
    #[inline]
    fn push(&mut self, key: &[u8], head: Head) {
        let block = self.begin_item(key);
        // The length of the head lets a sort pass over it.
        let length_at = block.len();
        block.push(0);
        put_head(block, head);
        block[length_at] = (block.len() - length_at - 1) as u8;
    }

    /// Drops all changes but the newest of each key.
    fn keep_newest(&mut self, on_replaced: impl FnMut(Head, Head)) {
        let empty = Partition { prefix: self.prefix.clone(), ..Partition::default() };
        let mut buffer = Vec::new();
        let all = std::mem::replace(self, empty);
        all.visit_newest(on_replaced, |key, head| self.push(key.join_in(&mut buffer), head));
    }

    fn visit_newest(
        &self,
        mut on_replaced: impl FnMut(Head, Head),
        mut visit: impl FnMut(Key<'_>, Head),
    ) {
        let items = self.items();
        let mut sorted = sort(&items).map(|index| items[index]).peekable();
        while let Some(Item { rest, mut encoded_head }) = sorted.next() {
            let mut newest = take_head(&mut encoded_head);
            while let Some(mut next) = sorted.next_if(|next| next.rest == rest) {
                let newer = take_head(&mut next.encoded_head);
                on_replaced(newest, newer);
                newest = newer;
            }
            visit(Key::new(&self.prefix, rest), newest);
        }
    }

    /// Appends a key, and returns the block to which the caller appends the head.
    #[inline]
    fn begin_item(&mut self, key: &[u8]) -> &mut Vec<u8> {
        let rest = &key[self.prefix.len()..];
        let block = self.items.block_for(rest.len() + NUMBERS_BYTES_MAX);
        varint::put_bytes(block, rest);
        block
    }

    fn items(&self) -> Vec<Item<'_>> {
        let mut items = Vec::new();
        for mut block in self.items.blocks() {
            while !block.is_empty() {
                let rest = take_bytes(&mut block);
                items.push(Item { rest, encoded_head: take_bytes(&mut block) });
            }
        }
        items
    }
}

#[inline]
fn take_bytes<'a>(from: &mut &'a [u8]) -> &'a [u8] {
    let length = take_number(from) as usize;
    from.split_off(..length).expect("a buffer has whole items")
}

/// Chooses keys that split these items into parts of about equal size. They are distinct, ascend, and are above the lowest key.
fn choose_bounds<'a>(items: &[Item<'a>]) -> Vec<&'a [u8]> {
    let stride = items.len().div_ceil(SPLIT_PARTS * SAMPLES_PER_PART);
    let mut sample: Vec<&[u8]> = items.iter().step_by(stride).map(|item| item.rest).collect();
    sample.sort_unstable();
    let mut bounds: Vec<&[u8]> = sample.into_iter().step_by(SAMPLES_PER_PART).collect();
    bounds.dedup();
    bounds.split_off(1)
}

/// The positions of the items in the order of their keys. Equal keys stay in their order.
///
/// Comparing integers is several times faster than comparing strings. So the items are sorted by their first few bytes, and each
/// group that is equal in those is sorted by the next few.
fn sort(items: &[Item<'_>]) -> impl Iterator<Item = usize> + use<> {
    let position = |sort_key: u128| sort_key as u32 as usize;
    let mut order: Vec<u128> = (0..items.len() as u128).collect();
    let mut unsorted = vec![(0..items.len(), 0)];
    while let Some((group, depth)) = unsorted.pop() {
        let mut start = group.start;
        let group = &mut order[group];
        for sort_key in group.iter_mut() {
            let index = position(*sort_key);
            *sort_key = chunk_of(&items[index].rest[depth..]) | index as u128;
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
    order.into_iter().map(position)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kvorum_random::Random;

    use super::*;

    fn random_key(random: &mut Random) -> Vec<u8> {
        // One key is very frequent. Others differ only in their number of zeroes, or after a long prefix.
        match random.below(10) {
            0..3 => b"/registry/leases/hot".to_vec(),
            3 => vec![0; random.below(30) as usize],
            4 => [vec![b'l'; 20_000], vec![random.below(3) as u8]].concat(),
            _ => format!("/registry/pods/{}/{}", random.below(9), random.below(300)).into_bytes(),
        }
    }

    #[test]
    fn keys_come_out_in_order_and_each_change_meets_the_one_that_it_replaces() {
        for (seed, partition_bytes) in [(1, 1), (2, 300), (3, 5000), (4, PARTITION_BYTES)] {
            let mut random = Random::new(seed);
            let mut keys: Vec<Vec<u8>> = (0..3000).map(|_| random_key(&mut random)).collect();
            keys[..1000].sort();
            let mut sorter = Sorter::new(partition_bytes);
            let mut model = BTreeMap::new();
            let mut expected = Vec::new();
            let mut replaced = Vec::new();
            for (key, change) in keys.into_iter().zip(0..) {
                let head = Head::live(change as i64 + 2, 2, 1, change, 7);
                sorter.push(&key, head, random.chance(15), |old, new| replaced.push((old, new)));
                expected.extend(model.insert(key, head).map(|old| (old, head)));
            }
            assert!(sorter.partitions.len() > 1, "no partition was split");
            let mut found = Vec::new();
            sorter.finish(
                |old, new| replaced.push((old, new)),
                |key, head| found.push((key.to_vec(), head)),
            );
            assert!(found.into_iter().eq(model), "seed {seed}");
            replaced.sort_by_key(|(_, new)| new.change());
            assert_eq!(replaced, expected);
        }
    }

    #[test]
    fn ten_times_the_changes_of_the_same_keys_take_as_much_memory() {
        let [few, many] = [2, 20].map(|version_count| {
            let mut sorter = Sorter::new(10_000);
            for change in 0..version_count * 5000 {
                let key = format!("/registry/pods/{}", change * 7919 % 5000);
                sorter.push(
                    key.as_bytes(),
                    Head::live(2, 2, 1, change, 7),
                    change >= 5000,
                    |_, _| {},
                );
            }
            sorter.partitions.iter().map(|partition| partition.items.bytes()).sum::<usize>()
        });
        assert!(2 * many < 3 * few, "{few} bytes, then {many}");
    }
}
