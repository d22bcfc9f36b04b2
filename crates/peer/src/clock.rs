//! The default clocks of a member, a limit on repeated warnings, and wall-clock time as a number.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_consensus::{Clock, RepeatLimit, WallClock};
use rustix::time::clock_gettime;

use crate::platform::LEASE_CLOCK;

/// Time since the machine booted, including time spent suspended: leases expire during that time too.
pub fn machine() -> Clock {
    Clock::new(|| {
        let now = clock_gettime(LEASE_CLOCK);
        let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
        Duration::from_secs(seconds) + Duration::from_nanos(u64::try_from(now.tv_nsec).unwrap_or(0))
    })
}

/// A wall clock that shows the times of `now`, and 0 for those before 1970.
pub fn wall(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> WallClock {
    WallClock::new(move || now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A limit on repeated warnings, for code that has no member's clock at hand.
pub fn repeat_limit() -> RepeatLimit {
    RepeatLimit::new(machine())
}

/// Nanoseconds since 1970, never negative: 0 for an earlier time, and the largest number for one after 2262.
pub fn unix_nanos(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_out_of_range_is_the_nearest_one_in_range() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(unix_nanos(at(7)), 7_000_000_000);
        assert_eq!(unix_nanos(UNIX_EPOCH - Duration::from_secs(7)), 0);
        assert_eq!(unix_nanos(at(10_000_000_000)), i64::MAX);
    }
}
