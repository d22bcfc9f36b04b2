//! The in-memory index of all keys and their versions.
//!
//! It consists of two structures that are both cheap to pin:
//!
//! - The [`Tree`] maps each key to its [`Head`], the key's newest change. It is a copy-on-write B+tree.
//! - The [`History`] maps each change to the previous change of the same key. It is a table by change number, whose
//!   start is cut off by compactions.
//!
//! ```text
//!   put a (change 0), put b (1), put a (2), delete a (3), put a (4)
//!
//!   tree       a -> 4          b -> 1
//!   history    4 -> 3 (tombstone) -> 2 -> 0
//! ```
//!
//! To find a key at an old revision, a reader follows the history back from the key's head. The history has shortcuts,
//! so a key with n changes takes O(log n) steps. A compaction need not visit keys: each change up to the compaction
//! revision names the change that it made superfluous.

mod history;
mod leaf;
mod packed;
mod tree;

pub(crate) use history::History;
pub(crate) use tree::Tree;

/// A change of a key, usually its newest one.
///
/// - A tombstone has create revision 0 and version 0. For any other change both are non-zero.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(Rust, packed(4))]
pub(crate) struct Head {
    /// The main revision of the change.
    pub main: i64,
    /// The main revision that created the key's current generation.
    pub create: i64,
    /// The number of puts in the generation, up to this change.
    pub version: i64,
    /// The number of the change, with the tombstone bit and the lease bit.
    place: u64,
    /// The length of the value.
    pub value_bytes: u32,
}

const _: () = assert!(size_of::<Head>() == 36, "there is one for each key");

impl Head {
    const TOMBSTONE_BIT: u64 = 1 << 63;
    const LEASE_BIT: u64 = 1 << 62;

    /// Creates the head for a put.
    pub fn live(main: i64, create: i64, version: i64, change: u64, value_bytes: u32) -> Head {
        debug_assert!(change < Head::LEASE_BIT && create != 0 && version != 0, "{change}");
        Head { main, create, version, place: change, value_bytes }
    }

    /// Creates the head for a deletion.
    pub fn tombstone(main: i64, change: u64) -> Head {
        debug_assert!(change < Head::LEASE_BIT, "{change}");
        Head { main, create: 0, version: 0, place: change | Head::TOMBSTONE_BIT, value_bytes: 0 }
    }

    /// Notes whether the put has a lease. Its id is in the record only, to keep the index small.
    pub fn leased(self, is_leased: bool) -> Head {
        Head { place: self.place | if is_leased { Head::LEASE_BIT } else { 0 }, ..self }
    }

    pub fn is_leased(&self) -> bool {
        self.place & Head::LEASE_BIT != 0
    }

    /// The number of the change.
    pub fn change(&self) -> u64 {
        self.place & !(Head::TOMBSTONE_BIT | Head::LEASE_BIT)
    }

    /// True when the change deleted the key.
    pub fn is_tombstone(&self) -> bool {
        self.place & Head::TOMBSTONE_BIT != 0
    }

    /// The number of live keys that this head counts for: 0 or 1.
    pub fn live_count(&self) -> u64 {
        u64::from(!self.is_tombstone())
    }
}
