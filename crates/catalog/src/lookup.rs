//! Finds the revision that was current at a time, from the store's time marks.
//!
//! A mark begins a **run** of revisions that were written in one second. The answer is the last revision of the newest
//! run that is marked at or before the time:
//!
//! ```text
//! revision   2  3  4     5  6     7        8  9     10
//! mark       10:00:00    10:00:07 10:00:05 none     10:00:30
//!
//! 09:00:00 -> 1    10:00:03 -> 4    10:00:05 -> 7    10:00:20 -> unknown    11:00:00 -> 10
//! ```
//!
//! Marks may go back, as at revision 7: a new leader has another clock, or a clock was corrected. The newer mark wins, unless
//! it goes so far back that it begins a new [stretch](crate::stretches).

use kvorum_mvcc::TimeMark;

use crate::error::TimeError;
use crate::mark_source::{EMPTY_REVISION, MarkSource, marks_from};
use crate::stretches::check_stretches;

/// The revision that was current at the end of a second since the Unix epoch, of which `now` is the present one. Scans all
/// marks since the last compaction; [`Catalog::revision_at`](crate::Catalog::revision_at) gives the same answer without that.
pub fn revision_at(source: &impl MarkSource, second: u64, now: u64) -> Result<i64, TimeError> {
    let revision = newest_marked(source, second)?;
    check_stretches(source, revision, second, now).map(|()| revision)
}

/// The last revision of the newest run that is marked at or before `second`.
pub(crate) fn newest_marked(source: &impl MarkSource, second: u64) -> Result<i64, TimeError> {
    let oldest = source.oldest_revision();
    if let Some((run, next)) = newest_run(source, oldest - 1, second) {
        return end_of_run(source, run, next, second);
    }
    match source.marks_after(oldest - 1, 1).first() {
        Some(&TimeMark { revision, seconds: 0 }) => Err(TimeError::Unmarked { revision }),
        _ if oldest == EMPTY_REVISION => Ok(EMPTY_REVISION),
        Some(_) => Err(TimeError::Compacted),
        // A restore has raised the revision, and nothing was written since.
        None => Err(TimeError::Unmarked { revision: oldest }),
    }
}

/// Answers as [`newest_marked`] does, given the `hint` that the newest run up to the revision `indexed` that is marked at or
/// before `second` includes this revision. `None` if the marks do not confirm the hint.
pub(crate) fn revision_near(
    source: &impl MarkSource,
    second: u64,
    indexed: i64,
    hint: i64,
) -> Option<i64> {
    let oldest = source.oldest_revision();
    if let Some((run, next)) = newest_run(source, indexed.max(oldest - 1), second) {
        return end_of_run(source, run, next, second).ok();
    }
    let mut marks = source.marks_after(hint.max(oldest) - 1, 2).into_iter();
    let run = marks.next()?;
    let next = marks.next();
    let is_confirmed = is_by(run, second) && !next.is_some_and(|next| is_by(next, second));
    is_confirmed.then(|| end_of_run(source, run, next, second).ok())?
}

/// The newest mark after a revision that is at or before `second`, and the mark that follows it.
fn newest_run(
    source: &impl MarkSource,
    after: i64,
    second: u64,
) -> Option<(TimeMark, Option<TimeMark>)> {
    let mut found = None;
    for mark in marks_from(source, after + 1) {
        match &mut found {
            _ if is_by(mark, second) => found = Some((mark, None)),
            Some((_, next @ None)) => *next = Some(mark),
            Some(_) | None => {}
        }
    }
    found
}

/// The last revision of a run, if it is known to have been current at `second`.
fn end_of_run(
    source: &impl MarkSource,
    run: TimeMark,
    next: Option<TimeMark>,
    second: u64,
) -> Result<i64, TimeError> {
    match next {
        None => Ok(source.newest_revision()),
        Some(TimeMark { revision, seconds: 0 }) if run.seconds < second => {
            Err(TimeError::Unmarked { revision })
        }
        Some(next) => Ok(next.revision - 1),
    }
}

/// True if a mark has a time, at or before `second`.
fn is_by(mark: TimeMark, second: u64) -> bool {
    (1..=second).contains(&mark.seconds)
}
