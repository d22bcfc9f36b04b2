//! The keys that one step of a delete has removed from one leaf.
//!
//! A delete can have a hundred million keys, and a copy of each key and of its last version would double a member's memory.
//! But the leaf as it was before the delete has both. So the tail shares that leaf's keys until the tombstones are
//! written, and the history shares its heads until the next compaction.

use std::sync::Arc;

use super::Head;
use super::keys::{Key, Keys};
use super::leaf::{Leaf, Places};

/// A leaf is shared only if at least one in this many of its keys was deleted, because sharing keeps all of them in memory.
const SHARED_PART: usize = 4;

/// The deleted keys of one leaf, with the changes that their tombstones replace.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub(super) before: Leaf,
    pub(super) places: Places,
}

/// The keys of a [`Deletion`].
#[derive(Clone, Debug)]
pub(crate) struct DeletedKeys {
    keys: Arc<Keys>,
    places: Places,
}

impl Deletion {
    /// True if sharing the leaf takes less memory than a copy of each deleted key would.
    pub fn is_worth_sharing(&self) -> bool {
        self.places.len() > 1 && self.places.len() * SHARED_PART >= self.before.len()
    }

    /// The deleted keys in order, each with its last change before the delete.
    pub fn iter(&self) -> impl Iterator<Item = (Key<'_>, Head)> {
        self.places.map(|place| (self.before.keys.get(place), self.before.head(place)))
    }

    pub fn into_keys(self) -> DeletedKeys {
        DeletedKeys { keys: self.before.keys, places: self.places }
    }
}

impl DeletedKeys {
    /// The number of keys.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// The key at a position among the deleted ones.
    pub fn get(&self, index: usize) -> Key<'_> {
        let mut places = self.places;
        self.keys.get(places.nth(index).expect("the index is below the number of keys"))
    }
}
