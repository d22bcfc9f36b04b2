//! Clock for lease deadlines.

use std::time::Duration;

use rustix::time::clock_gettime;

use crate::platform::LEASE_CLOCK;

/// A point in time, as the time since the machine was started.
pub(crate) type Moment = Duration;

pub(crate) fn now() -> Moment {
    let time = clock_gettime(LEASE_CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}
