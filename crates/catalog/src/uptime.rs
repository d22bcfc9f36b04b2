//! The member's uptime, summed over its runs, and the revisions that were current at points of it.
//!
//! Uptime comes from a monotonic clock, so no jump of a wall clock moves it. It misses the time for which the member was
//! down, and what a kill or a discarded catalog lost. So an age by uptime is never more than the true age.

use std::time::Duration;

use crate::database::{Batch, Database};
use crate::error::Failure;
use crate::rows::{Point, Series, Single};

/// Adds `elapsed` to the uptime, and notes that `revision` exists by now. Returns the newest revision that is at least `age`
/// old, and forgets the older ones.
pub(crate) fn record(
    database: &Database,
    elapsed: Duration,
    revision: i64,
    age: Duration,
) -> Result<Option<i64>, Failure> {
    let [before] = Single::Uptime.read(database)?.unwrap_or_default();
    let now = before.saturating_add(millis(elapsed));
    let mut batch = Batch::default();
    Single::Uptime.insert(&mut batch, &[now]);
    let samples = Series::UptimeSamples;
    if samples.at(database, now)?.is_none_or(|last| last.revision < revision) {
        samples.insert(&mut batch, Point { time: now, revision });
    }
    let old = match now.checked_sub(millis(age)) {
        Some(then) => samples.at(database, then)?.map(|sample| sample.revision),
        None => None,
    };
    if let Some(old) = old {
        samples.prune(database, &mut batch, old)?;
    }
    database.apply(batch)?;
    Ok(old)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
