//! The objects from the newest full backup on, which an uploader continues.

use crate::changes::Baseline;
use crate::name::{Object, Point, Stamp};
use crate::retention::DAY_SECONDS;
use crate::timeline::Span;

/// Fewer changes never cause a full backup, however small the last one was.
const CHANGES_BYTES_MIN: u64 = 16 << 20;

/// An idle cluster makes a full backup at this age, since a bucket may expire objects by theirs.
const IDLE_SECONDS_MAX: u64 = 7 * DAY_SECONDS;

pub(super) struct Chain {
    pub(super) full: Object,
    /// The size of the changes since.
    pub(super) changes_bytes: u64,
    pub(super) end: Point,
    /// None if the state at the end is not known here, or an upload may have left another object.
    pub(super) baseline: Option<Baseline>,
}

impl Chain {
    pub(super) fn of(span: &Span) -> Chain {
        let changes_bytes = span.bytes() - span.first.bytes;
        Chain { full: span.first, changes_bytes, end: span.end.point, baseline: None }
    }

    /// True if a full backup is due. `recipients_since` is the first generation with the present recipients.
    pub(super) fn needs_full(&self, now: Stamp, recipients_since: u64) -> bool {
        // A full backup that is early costs only space, so either clock may make it due.
        let then = self.full.stamp;
        let age = now.seconds.abs_diff(then.seconds).max(now.uptime.saturating_sub(then.uptime));
        self.full.generation < recipients_since
            || (age >= DAY_SECONDS && self.changes_bytes > 0)
            || age >= IDLE_SECONDS_MAX
            || self.changes_bytes >= CHANGES_BYTES_MIN.max(self.full.bytes / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::tests::full;

    #[test]
    fn a_full_backup_follows_a_week_a_day_with_changes_many_changes_or_new_recipients() {
        let is_due = |changes_bytes, seconds, uptime, recipients_since| {
            let chain = Chain { full: full(0), changes_bytes, end: full(0).to, baseline: None };
            chain.needs_full(Stamp { seconds, uptime }, recipients_since)
        };
        assert!(!is_due(0, 6 * DAY_SECONDS, 6 * DAY_SECONDS, 1));
        assert!(is_due(0, 7 * DAY_SECONDS, 0, 1));
        assert!(!is_due(CHANGES_BYTES_MIN - 1, DAY_SECONDS - 1, DAY_SECONDS - 1, 1));
        assert!(is_due(1, DAY_SECONDS, 0, 1) && is_due(1, 0, DAY_SECONDS, 1));
        assert!(is_due(CHANGES_BYTES_MIN, 0, 0, 1));
        assert!(is_due(0, 0, 0, 2));
    }
}
