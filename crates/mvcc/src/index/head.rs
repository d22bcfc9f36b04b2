//! The index entry of one change of a key.

use super::table::Table;

/// The number of columns that a head takes in a [`Table`].
pub(crate) const HEAD_COLUMNS: usize = 5;

/// A list of heads. It takes about 4 bytes for each head if the changes were made in order, and about 12 otherwise.
pub(super) type Heads = Table<HEAD_COLUMNS>;

/// A change of a key, usually its newest one.
///
/// - A tombstone has create revision 0 and version 0. For any other change both are non-zero, and `create <= main`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Head {
    /// The main revision of the change.
    pub main: i64,
    /// The main revision that created the key's current generation.
    pub create: i64,
    /// The number of puts in the generation, up to this change.
    pub version: i64,
    /// The length of the value.
    pub value_bytes: u32,
    change: u64,
    is_leased: bool,
}

impl Head {
    /// Creates the head for a put.
    pub fn live(main: i64, create: i64, version: i64, change: u64, value_bytes: u32) -> Head {
        debug_assert!((1..=main).contains(&create) && version > 0, "change {change}");
        Head { main, create, version, value_bytes, change, is_leased: false }
    }

    /// Creates the head for a deletion.
    pub fn tombstone(main: i64, change: u64) -> Head {
        Head { main, create: 0, version: 0, value_bytes: 0, change, is_leased: false }
    }

    /// Notes whether the put has a lease. Its id is in the record only, to keep the index small.
    pub fn leased(self, is_leased: bool) -> Head {
        Head { is_leased, ..self }
    }

    pub fn is_leased(&self) -> bool {
        self.is_leased
    }

    /// The number of the change.
    pub fn change(&self) -> u64 {
        self.change
    }

    /// True when the change deleted the key.
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// The head as a row of [`Heads`]. The row has the key's age in place of its create revision, because the age is 0 for
    /// every key that was put only once, and a column of zeroes takes no space.
    #[inline]
    pub fn to_row(self) -> [u64; HEAD_COLUMNS] {
        let age = if self.is_tombstone() { 0 } else { self.main - self.create };
        [
            self.main.cast_unsigned(),
            age.cast_unsigned(),
            self.version.cast_unsigned(),
            u64::from(self.value_bytes),
            self.change << 1 | u64::from(self.is_leased),
        ]
    }

    #[inline]
    pub fn from_row([main, age, version, value_bytes, change]: [u64; HEAD_COLUMNS]) -> Head {
        Head {
            main: main.cast_signed(),
            create: if version == 0 { 0 } else { (main - age).cast_signed() },
            version: version.cast_signed(),
            value_bytes: value_bytes as u32,
            change: change >> 1,
            is_leased: change & 1 == 1,
        }
    }
}
