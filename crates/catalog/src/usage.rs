//! Samples of the usage by folder: all of the last two hours, and the first of each hour for eight days.

use std::collections::BTreeSet;

use kvorum_types::{ByteCursor, NamedUsage, UnexpectedEnd, Usage};

use crate::database::{Batch, Database, Key};
use crate::error::Failure;
use crate::rows::{BATCH_ROWS_MAX, encode, key, last_row, number};

const HOUR: u64 = 60 * 60;

/// For each kind of row: its byte, the time in which it has at most one row, and the time for which that stays.
const KINDS: [(u8, u64, u64); 2] = [(0x12, 1, 2 * HOUR), (0x13, HOUR, 8 * 24 * HOUR)];

/// The usage of a store at one time.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct UsageSample {
    /// The time, in seconds since the Unix epoch.
    pub unix_seconds: u64,
    /// No folder that is left out had more [bytes](Usage::rank_bytes).
    pub omitted_bytes_max: u64,
    /// The largest folders. That with the empty name is the whole store.
    pub folders: Vec<NamedUsage>,
}

pub(crate) fn record(database: &Database, sample: &UsageSample) -> Result<(), Failure> {
    let now = sample.unix_seconds;
    let mut batch = Batch::default();
    for (kind, interval, retention) in KINDS {
        if database.range(key(kind, now - now % interval)..=key(kind, now)).next().is_none() {
            batch.insert(key(kind, now), to_row(sample));
        }
        // The newest of the old ones stays: an idle member takes no samples, so it may still be the right one.
        let old = database.range(key(kind, 0)..=key(kind, now.saturating_sub(retention)));
        let keys = old.take(BATCH_ROWS_MAX + 1).map(|row| Ok(row?.0));
        let mut keys = keys.collect::<Result<Vec<Key>, Failure>>()?;
        keys.pop();
        keys.into_iter().for_each(|key| batch.remove(key));
    }
    database.apply(batch)
}

pub(crate) fn at(database: &Database, second: u64) -> Result<Option<UsageSample>, Failure> {
    let mut before = Vec::new();
    let mut after = Vec::new();
    for (kind, ..) in KINDS {
        before.extend(last_row(database, kind, second)?);
        after.extend(database.range(key(kind, second)..=key(kind, u64::MAX)).next().transpose()?);
    }
    let time = |(key, _): &(Key, Vec<u8>)| number(*key);
    let row = before.into_iter().max_by_key(time).or_else(|| after.into_iter().min_by_key(time));
    row.map(|row| from_row(time(&row), &row.1).map_err(|_| Failure::UnknownFormat)).transpose()
}

/// The names of the folders in all samples.
pub(crate) fn folder_names(database: &Database) -> Result<BTreeSet<Vec<u8>>, Failure> {
    let mut names = BTreeSet::new();
    for (kind, ..) in KINDS {
        for row in database.range(key(kind, 0)..=key(kind, u64::MAX)) {
            let sample = from_row(0, &row?.1).map_err(|_| Failure::UnknownFormat)?;
            names.extend(sample.folders.into_iter().map(|folder| folder.name.to_vec()));
        }
    }
    Ok(names)
}

/// Returns a row of any kind. If it is a sample, then without the folders with these names.
pub(crate) fn without_folders(
    ([kind, ..], row): (Key, Vec<u8>),
    names: &BTreeSet<Vec<u8>>,
) -> Result<Vec<u8>, Failure> {
    if !KINDS.iter().any(|(of_samples, ..)| *of_samples == kind) {
        return Ok(row);
    }
    let mut sample = from_row(0, &row).map_err(|_| Failure::UnknownFormat)?;
    sample.folders.retain(|folder| !names.contains(&*folder.name));
    Ok(to_row(&sample))
}

fn to_row(sample: &UsageSample) -> Vec<u8> {
    let mut row = encode(&[sample.omitted_bytes_max]);
    for NamedUsage { name, usage } in &sample.folders {
        row.extend(encode(&[
            usage.key_count,
            usage.live_bytes,
            usage.history_bytes,
            name.len() as u64,
        ]));
        row.extend_from_slice(name);
    }
    row
}

fn from_row(unix_seconds: u64, row: &[u8]) -> Result<UsageSample, UnexpectedEnd> {
    let mut cursor = ByteCursor::new(row);
    let omitted_bytes_max = cursor.take_u64()?;
    let mut folders = Vec::new();
    while !cursor.is_at_end() {
        let mut number = || cursor.take_u64();
        let usage = Usage { key_count: number()?, live_bytes: number()?, history_bytes: number()? };
        let name_bytes = usize::try_from(number()?).unwrap_or(usize::MAX);
        folders.push(NamedUsage { name: cursor.take(name_bytes)?.to_vec().into(), usage });
    }
    Ok(UsageSample { unix_seconds, omitted_bytes_max, folders })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_thin_out_with_their_age_and_the_last_before_a_pause_stays() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path()).unwrap();
        let sample = |unix_seconds| {
            let usage = Usage { key_count: 1, live_bytes: unix_seconds, history_bytes: 3 };
            let folders = vec![NamedUsage { name: "a/".into(), usage }];
            UsageSample { unix_seconds, omitted_bytes_max: 7, folders }
        };
        let found = |second| at(&database, second).unwrap();
        assert_eq!(found(HOUR), None);
        (4..=40).for_each(|quarter| record(&database, &sample(quarter * HOUR / 4)).unwrap());
        assert_eq!(found(1), Some(sample(HOUR)));
        assert_eq!(found(4 * HOUR - 1), Some(sample(3 * HOUR)));
        assert_eq!(found(10 * HOUR - 1), Some(sample(10 * HOUR - HOUR / 4)));
        record(&database, &sample(1000 * HOUR)).unwrap();
        assert_eq!(found(999 * HOUR), Some(sample(10 * HOUR)));
        assert_eq!(database.range([0; 9]..=[0xff; 9]).count(), 4);
    }
}
