//! The leaves of the B+tree.

use std::sync::Arc;

use super::Head;
use super::packed::{Packed, SPARE, make_space, with_space};

/// The most keys in a leaf. Copying a leaf costs its size, while smaller leaves would need more nodes.
pub(super) const LEAF_KEYS_MAX: usize = 64;
const LEAF_KEYS_MIN: usize = LEAF_KEYS_MAX / 4;
const LEAF_KEY_BYTES_MAX: usize = 4 << 10;

/// A sorted list of keys, each with its newest change.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    /// Shared with the copies of this leaf in which only heads have changed.
    pub keys: Arc<Packed>,
    pub heads: Vec<Head>,
}

impl Clone for Leaf {
    fn clone(&self) -> Leaf {
        Leaf { keys: self.keys.clone(), heads: with_space(&self.heads, SPARE) }
    }
}

impl Leaf {
    pub fn len(&self) -> usize {
        self.heads.len()
    }

    pub fn live_count(&self) -> u64 {
        self.heads.iter().map(Head::live_count).sum()
    }

    pub fn is_full(&self) -> bool {
        let is_heavy = self.keys.bytes_len() >= LEAF_KEY_BYTES_MAX && self.len() >= 2;
        self.len() >= LEAF_KEYS_MAX || is_heavy
    }

    pub fn is_small(&self) -> bool {
        self.len() < LEAF_KEYS_MIN && self.keys.bytes_len() < LEAF_KEY_BYTES_MAX / 4
    }

    pub fn set(&mut self, key: &[u8], head: Head) {
        match self.keys.search(key) {
            Ok(place) => self.heads[place] = head,
            Err(place) => {
                Arc::make_mut(&mut self.keys).insert(place, key);
                make_space(&mut self.heads, 1, SPARE);
                self.heads.insert(place, head);
            }
        }
    }

    pub fn remove(&mut self, key: &[u8]) {
        if let Ok(place) = self.keys.search(key) {
            Arc::make_mut(&mut self.keys).remove(place);
            self.heads.remove(place);
        }
    }

    /// Splits off the upper part, and returns it with the separator between the two parts. If `key` sorts after all
    /// others, this leaf stays nearly full, since keys often arrive in order.
    pub fn split(&mut self, key: &[u8]) -> (Leaf, Vec<u8>) {
        let last = self.len() - 1;
        let place = if key > self.keys.get(last) { last } else { self.len() / 2 };
        self.split_at(place)
    }

    pub fn split_at(&mut self, place: usize) -> (Leaf, Vec<u8>) {
        let separator = separator(self.keys.get(place - 1), self.keys.get(place)).to_vec();
        let keys = Arc::new(Arc::make_mut(&mut self.keys).split_off(place));
        let upper = Leaf { keys, heads: self.heads.split_off(place) };
        self.heads.shrink_to_fit();
        (upper, separator)
    }

    pub fn append(&mut self, other: &Leaf) {
        Arc::make_mut(&mut self.keys).append(&other.keys);
        self.heads.extend_from_slice(&other.heads);
    }
}

/// The shortest string `s` with `low < s <= high`, given `low < high`.
fn separator<'a>(low: &[u8], high: &'a [u8]) -> &'a [u8] {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    &high[..=shared]
}
