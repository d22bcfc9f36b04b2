//! A compact list of keys in one allocation.

use std::cmp::Ordering;

/// A sorted list of byte strings.
///
/// A clone has spare capacity, since a node is copied in order to be changed.
#[derive(Debug, Default)]
pub(super) struct Packed {
    bytes: Vec<u8>,
    /// The end offset of each string in `bytes`.
    ends: Vec<u32>,
}

/// The number of strings for which a clone has spare capacity.
pub(super) const SPARE: usize = 4;

impl Clone for Packed {
    fn clone(&self) -> Packed {
        let spare_bytes = SPARE * (self.bytes.len() / self.ends.len().max(1));
        Packed { bytes: with_space(&self.bytes, spare_bytes), ends: with_space(&self.ends, SPARE) }
    }
}

/// Copies a slice with capacity for `spare` more elements, where growing a vector would double it.
pub(super) fn with_space<T: Copy>(from: &[T], spare: usize) -> Vec<T> {
    let mut copy = Vec::with_capacity(from.len() + spare);
    copy.extend_from_slice(from);
    copy
}

/// Reserves capacity for `count` more elements without doubling the vector.
pub(super) fn make_space<T>(vec: &mut Vec<T>, count: usize, spare: usize) {
    if vec.capacity() - vec.len() < count {
        vec.reserve_exact(count + spare);
    }
}

impl Packed {
    /// The number of strings.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// The total size of the strings in bytes.
    pub fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// The string at a position.
    pub fn get(&self, place: usize) -> &[u8] {
        &self.bytes[self.start(place)..self.ends[place] as usize]
    }

    fn start(&self, place: usize) -> usize {
        if place == 0 { 0 } else { self.ends[place - 1] as usize }
    }

    /// Finds a string: `Ok` with its position, or `Err` with the position to insert it at.
    pub fn search(&self, wanted: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).cmp(wanted) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Inserts a string at a position.
    pub fn insert(&mut self, place: usize, string: &[u8]) {
        let start = self.start(place);
        let old_len = self.bytes.len();
        let length = u32::try_from(string.len()).expect("keys are shorter than 4 GiB");
        make_space(&mut self.bytes, string.len(), SPARE * string.len());
        self.bytes.resize(old_len + string.len(), 0);
        self.bytes.copy_within(start..old_len, start + string.len());
        self.bytes[start..start + string.len()].copy_from_slice(string);
        make_space(&mut self.ends, 1, SPARE);
        self.ends.insert(place, start as u32 + length);
        for end in &mut self.ends[place + 1..] {
            *end += length;
        }
    }

    /// Removes the string at a position.
    pub fn remove(&mut self, place: usize) {
        let start = self.start(place);
        let end = self.ends[place];
        self.bytes.drain(start..end as usize);
        self.ends.remove(place);
        for later in &mut self.ends[place..] {
            *later -= end - start as u32;
        }
    }

    /// Splits off the strings from a position on.
    pub fn split_off(&mut self, place: usize) -> Packed {
        let start = self.start(place);
        let bytes = with_space(&self.bytes[start..], 0);
        let ends = self.ends[place..].iter().map(|end| end - start as u32).collect();
        self.bytes.truncate(start);
        self.ends.truncate(place);
        self.bytes.shrink_to_fit();
        self.ends.shrink_to_fit();
        Packed { bytes, ends }
    }

    /// Appends strings that sort after all existing ones.
    pub fn append(&mut self, other: &Packed) {
        let start = u32::try_from(self.bytes.len()).expect("a node is shorter than 4 GiB");
        self.bytes.extend_from_slice(&other.bytes);
        self.ends.extend(other.ends.iter().map(|end| start + end));
    }
}
