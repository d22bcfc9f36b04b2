//! Finds times that several stretches of history claim, because a clock went far back between them.
//!
//! ```text
//! revision   2         3         4                   5
//! mark       10:00:00  10:00:30  09:00:00            10:01:00
//! stretch    |-------------------|------------------------------->
//! ```
//!
//! Either the clock of revision 4 was behind, or that of revisions 2 and 3 was ahead. At 10:00:10 the newest revision was 2 in
//! one case and 4 in the other, so the marks give no answer. Revision 4 may also have been written at 10:00:50,
//! so no time is known until revision 5. Only marks that still lie in the future are known to be wrong.

use kvorum_mvcc::TimeMark;

use crate::error::TimeError;
use crate::mark_source::{MarkSource, marks_from};

/// A mark begins a new stretch if it goes back by more than this. The clocks of two leaders may differ by as much.
pub const SETBACK_SECONDS_MAX: u64 = 60;

/// The last setback of a history, as far as that was scanned.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Setbacks {
    /// The last mark with a time that was scanned, and the revision up to which the scan has come.
    last: Option<TimeMark>,
    scanned_revision: i64,
    /// The first revision of the newest stretch. None if there is only one.
    newest: Option<i64>,
}

impl Setbacks {
    /// Scans the marks that are new. True if the history has several stretches.
    pub(crate) fn update(&mut self, source: &impl MarkSource) -> bool {
        let oldest = source.oldest_revision();
        let first = (self.scanned_revision + 1).max(oldest);
        for mark in marks_from(source, first).filter(|mark| mark.seconds != 0) {
            if self.last.replace(mark).is_some_and(|last| is_setback(last, mark)) {
                self.newest = Some(mark.revision);
            }
        }
        self.scanned_revision = self.scanned_revision.max(source.newest_revision());
        // A view that is older than the last scan may hold setbacks that were compacted before it.
        self.newest.is_some_and(|first| first > oldest)
            || source.newest_revision() < self.scanned_revision
    }
}

/// Fails if a stretch before that of `revision` has gone on beyond `second`, or far beyond the time of that revision. Times are
/// seconds since the Unix epoch.
pub fn check_stretches(
    source: &impl MarkSource,
    revision: i64,
    second: u64,
    now: u64,
) -> Result<(), TimeError> {
    // If the time itself is in the future, it may be the present clock that is wrong.
    let future = Some(now.saturating_add(SETBACK_SECONDS_MAX)).filter(|future| second <= *future);
    // Whenever the revision was written, that was before the present.
    let written = source.marks_after(revision - 1, 1).pop().filter(|_| second != now);
    let latest = written.map_or(second, |it| second.min(it.seconds + SETBACK_SECONDS_MAX));
    let is_beyond =
        |mark: TimeMark| mark.seconds > latest && future.is_none_or(|it| mark.seconds <= it);
    // The stretch that is being scanned.
    let mut first = source.oldest_revision();
    let mut end = source.newest_revision();
    let mut goes_beyond = false;
    let mut last = None;
    let mut other = None;
    for mark in marks_from(source, first).filter(|mark| mark.seconds != 0) {
        if last.replace(mark).is_some_and(|last| is_setback(last, mark)) {
            if mark.revision > revision {
                end = mark.revision - 1;
                break;
            }
            if std::mem::take(&mut goes_beyond) {
                other = Some([first, mark.revision - 1]);
            }
            first = mark.revision;
        }
        goes_beyond |= is_beyond(mark);
    }
    other.map_or(Ok(()), |earlier| Err(TimeError::Ambiguous { earlier, later: [first, end] }))
}

fn is_setback(last: TimeMark, mark: TimeMark) -> bool {
    last.seconds.saturating_sub(mark.seconds) > SETBACK_SECONDS_MAX
}
