//! The member's clocks: the time since it started, and the time of day.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft_rt::Instant;

use super::runtime::Runtime;

/// A monotonic clock. A member measures with it how long requests have waited, how long ago a quorum last answered, and
/// how old views are. Elections and heartbeats use the runtime's own timers.
///
/// - The time never goes back.
#[derive(Clone)]
pub struct Clock {
    elapsed: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl Clock {
    /// Creates a clock from a function that returns the time since some fixed moment.
    pub fn new(elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Clock {
        Clock { elapsed: Arc::new(elapsed) }
    }

    /// Creates a clock that starts now and uses the runtime's time.
    pub(crate) fn start<R: Runtime>() -> Clock {
        let start = R::Instant::now();
        Clock::new(move || start.elapsed())
    }

    /// The time since the clock's fixed moment.
    pub fn now(&self) -> Duration {
        (self.elapsed)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Clock").field(&self.now()).finish()
    }
}

/// A wall clock. It may be wrong and may jump, so it only labels history.
#[derive(Clone)]
pub struct WallClock {
    since_epoch: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl WallClock {
    /// Creates a clock from a function that returns the time since the Unix epoch.
    pub fn new(since_epoch: impl Fn() -> Duration + Send + Sync + 'static) -> WallClock {
        WallClock { since_epoch: Arc::new(since_epoch) }
    }

    /// The current time, in whole seconds since the Unix epoch.
    pub fn unix_seconds(&self) -> u64 {
        (self.since_epoch)().as_secs()
    }
}
