//! The keys and values of the catalog's rows, as `docs/formats/catalog.md` lists them.

use std::ops::RangeInclusive;

use crate::database::{Batch, Database, Key};
use crate::error::Failure;

/// The version of the rows' format. A catalog of another one is discarded.
const FORMAT_VERSION: u64 = 1;

/// The most rows that one batch inserts, and the most that it removes for one reason.
pub(crate) const BATCH_ROWS_MAX: usize = 1024;

/// A kind of row that exists once. These are rewritten often, so they sort before all series.
#[derive(Clone, Copy)]
pub(crate) enum Single {
    Format = 0x00,
    IndexPosition = 0x01,
    Uptime = 0x02,
    ScrubPosition = 0x03,
    LastScrub = 0x04,
    LastErasure = 0x05,
}

/// A kind of row that maps a time to a revision. Both ascend together.
#[derive(Clone, Copy)]
pub(crate) enum Series {
    /// By seconds since the Unix epoch.
    Marks = 0x10,
    /// By milliseconds of uptime.
    UptimeSamples = 0x11,
}

/// A row of a [`Series`].
#[derive(Clone, Copy)]
pub(crate) struct Point {
    pub(crate) time: u64,
    pub(crate) revision: i64,
}

impl Point {
    fn from_row((key, value): (Key, Vec<u8>)) -> Result<Point, Failure> {
        let [revision] = decode(&value)?;
        Ok(Point { time: number(key), revision: revision.cast_signed() })
    }
}

impl Single {
    pub(crate) fn read<const COUNT: usize>(
        self,
        database: &Database,
    ) -> Result<Option<[u64; COUNT]>, Failure> {
        database.get(key(self as u8, 0))?.map(|value| decode(&value)).transpose()
    }

    pub(crate) fn insert(self, batch: &mut Batch, fields: &[u64]) {
        batch.insert(key(self as u8, 0), encode(fields));
    }

    /// Writes the row in a batch of its own.
    pub(crate) fn write(self, database: &Database, fields: &[u64]) -> Result<(), Failure> {
        let mut batch = Batch::default();
        self.insert(&mut batch, fields);
        database.apply(batch)
    }
}

impl Series {
    /// The rows in a range of times, in ascending order.
    pub(crate) fn range(
        self,
        database: &Database,
        times: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Result<Point, Failure>> {
        let keys = key(self as u8, *times.start())..=key(self as u8, *times.end());
        database.range(keys).map(|row| Point::from_row(row?))
    }

    /// The last row at or before `time`.
    pub(crate) fn at(self, database: &Database, time: u64) -> Result<Option<Point>, Failure> {
        last_row(database, self as u8, time)?.map(Point::from_row).transpose()
    }

    pub(crate) fn insert(self, batch: &mut Batch, point: Point) {
        batch.insert(key(self as u8, point.time), encode(&[point.revision.cast_unsigned()]));
    }

    pub(crate) fn remove(self, batch: &mut Batch, point: Point) {
        batch.remove(key(self as u8, point.time));
    }

    /// Removes rows of revisions below `revision`, up to [`BATCH_ROWS_MAX`]. True if none is left then.
    pub(crate) fn prune(
        self,
        database: &Database,
        batch: &mut Batch,
        revision: i64,
    ) -> Result<bool, Failure> {
        for (removed_count, point) in self.range(database, 0..=u64::MAX).enumerate() {
            let point = point?;
            if point.revision >= revision {
                break;
            }
            if removed_count == BATCH_ROWS_MAX {
                return Ok(false);
            }
            self.remove(batch, point);
        }
        Ok(true)
    }
}

/// Checks the format version of a database, or writes it into a new one.
pub(crate) fn check_format(database: &Database) -> Result<(), Failure> {
    match Single::Format.read(database)? {
        Some([FORMAT_VERSION]) => Ok(()),
        Some(_) => Err(Failure::UnknownFormat),
        None => Single::Format.write(database, &[FORMAT_VERSION]),
    }
}

pub(crate) fn key(kind: u8, number: u64) -> Key {
    let [a, b, c, d, e, f, g, h] = number.to_be_bytes();
    [kind, a, b, c, d, e, f, g, h]
}

pub(crate) fn number([_, number @ ..]: Key) -> u64 {
    u64::from_be_bytes(number)
}

/// The last row of a kind with a number up to `number_max`, by binary search.
pub(crate) fn last_row(
    database: &Database,
    kind: u8,
    number_max: u64,
) -> Result<Option<(Key, Vec<u8>)>, Failure> {
    let first_row = |from, to| database.range(key(kind, from)..=key(kind, to)).next().transpose();
    let Some(mut last) = first_row(0, number_max)? else { return Ok(None) };
    let mut high = number_max;
    while number(last.0) < high {
        let middle = number(last.0).midpoint(high) + 1;
        match first_row(middle, high)? {
            Some(row) => last = row,
            None => high = middle - 1,
        }
    }
    Ok(Some(last))
}

pub(crate) fn encode(fields: &[u64]) -> Vec<u8> {
    fields.iter().flat_map(|field| field.to_le_bytes()).collect()
}

fn decode<const COUNT: usize>(value: &[u8]) -> Result<[u64; COUNT], Failure> {
    let (fields, []) = value.as_chunks() else { return Err(Failure::UnknownFormat) };
    let fields = <[[u8; 8]; COUNT]>::try_from(fields).map_err(|_| Failure::UnknownFormat)?;
    Ok(fields.map(u64::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_format_page_is_pinned() {
        assert_eq!(key(Series::Marks as u8, 1_798_279_500), *b"\x10\0\0\0\0\x6b\x2f\x91\x4c");
        assert_eq!(encode(&[17]), *b"\x11\0\0\0\0\0\0\0");
    }

    #[test]
    fn a_value_of_another_length_is_refused() {
        let value = encode(&[1, 2, 3]);
        for end in 0..=value.len() {
            assert_eq!(decode::<2>(&value[..end]).ok(), (end == 16).then_some([1, 2]), "{end}");
        }
    }

    #[test]
    fn the_last_row_is_found_in_every_set_of_rows() {
        const KIND: u8 = 5;
        let numbers = [0, 1, 2, 1_800_000_000, u64::MAX - 1, u64::MAX];
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path()).unwrap();
        for set in 0..1_u32 << numbers.len() {
            let stored = numbers.into_iter().enumerate().filter(|(bit, _)| set >> bit & 1 == 1);
            let stored: Vec<u64> = stored.map(|(_, number)| number).collect();
            let mut batch = Batch::default();
            batch.insert(key(KIND - 1, u64::MAX), Vec::new());
            batch.insert(key(KIND + 1, 0), Vec::new());
            numbers.iter().for_each(|number| batch.remove(key(KIND, *number)));
            stored.iter().for_each(|number| batch.insert(key(KIND, *number), encode(&[*number])));
            database.apply(batch).unwrap();

            for number_max in numbers.into_iter().chain([3, 1_799_999_999, 1_800_000_001]) {
                let expected = stored.iter().rfind(|number| **number <= number_max);
                let expected = expected.map(|number| (key(KIND, *number), encode(&[*number])));
                let found = last_row(&database, KIND, number_max).unwrap();
                assert_eq!(found, expected, "up to {number_max} in {stored:?}");
            }
        }
    }
}
