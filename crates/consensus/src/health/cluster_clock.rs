//! The cluster clock: a monotonic clock that shows the same time on all members, whatever their wall clocks show.
//!
//! A member uses it to tell the age of something that another member has made, such as a token.
//!
//! - Each reply to a probe tells the peer's cluster clock. A member sets its clock by the leader's, and lets it run on with its own
//!   monotonic clock. So the time continues through elections, and no step of a wall clock moves it.
//! - A starting member takes the time from any peer that has it, so the member has the time before it can be elected.
//! - If no running member has the time, as after a power loss, the first leader's wall clock is the only source. Until then each member
//!   counts from its own wall clock.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;

use crate::environment::{Clock, WallClock};

/// The clock that all members share. Clones are handles to the same clock.
///
/// - Members differ by up to a round trip. The time can go back by as much.
#[derive(Clone)]
pub struct ClusterClock {
    clock: Clock,
    reference: Arc<RwLock<Reference>>,
}

/// A time on the cluster clock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClusterTime {
    /// The time since the Unix epoch, by the wall clock from which the cluster clock was started.
    pub since_epoch: Duration,
    /// False while the time comes from this member's own wall clock, and no leader has confirmed it.
    pub is_agreed: bool,
}

/// The cluster time at one moment of this member's monotonic clock.
#[derive(Clone, Copy, Default)]
struct Reference {
    time: ClusterTime,
    at: Duration,
}

impl ClusterClock {
    /// Creates a clock that runs with `clock`.
    pub fn new(clock: Clock) -> ClusterClock {
        ClusterClock { clock, reference: Arc::default() }
    }

    /// The current time.
    pub fn now(&self) -> ClusterTime {
        let Reference { time, at } = *self.reference.read();
        let elapsed = self.clock.now().saturating_sub(at);
        ClusterTime { since_epoch: time.since_epoch.saturating_add(elapsed), ..time }
    }

    /// Starts from this member's wall clock, unless a peer has told the time already.
    pub fn start(&self, wall_clock: &WallClock) {
        let since_epoch = Duration::from_secs(wall_clock.unix_seconds());
        let mut reference = self.reference.write();
        if !reference.time.is_agreed {
            let time = ClusterTime { since_epoch, is_agreed: false };
            *reference = Reference { time, at: self.clock.now() };
        }
    }

    /// Sets the clock by the time that a peer has just reported.
    pub fn follow(&self, since_epoch: Duration, is_from_leader: bool) {
        let mut reference = self.reference.write();
        if is_from_leader || !reference.time.is_agreed {
            let time = ClusterTime { since_epoch, is_agreed: true };
            *reference = Reference { time, at: self.clock.now() };
        }
    }

    /// Makes this member's time that of the cluster, because the member leads. Does nothing before the clock is started.
    pub(super) fn lead(&self) {
        let time = &mut self.reference.write().time;
        time.is_agreed |= !time.since_epoch.is_zero();
    }

    /// The time for the reply to a probe, in milliseconds. None if it is only this member's.
    pub(super) fn reported_millis(&self) -> Option<u64> {
        let ClusterTime { since_epoch, is_agreed } = self.now();
        u64::try_from(since_epoch.as_millis()).ok().filter(|_| is_agreed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A member whose wall clock shows `unix_seconds` at its start, and the seconds on its monotonic clock.
    fn member(unix_seconds: u32) -> (ClusterClock, Arc<AtomicU64>) {
        let seconds = Arc::new(AtomicU64::new(5));
        let time = seconds.clone();
        let clock = Clock::new(move || Duration::from_secs(time.load(Ordering::Relaxed)));
        let clock = ClusterClock::new(clock);
        clock.start(&WallClock::new(move || unix_seconds * SECOND));
        (clock, seconds)
    }

    #[test]
    fn only_a_time_that_comes_from_a_leader_is_passed_on() {
        let (clock, seconds) = member(1000);
        seconds.fetch_add(3, Ordering::Relaxed);
        assert_eq!(clock.now(), ClusterTime { since_epoch: 1003 * SECOND, is_agreed: false });
        assert_eq!(clock.reported_millis(), None);
        clock.lead();
        assert_eq!(clock.reported_millis(), Some(1_003_000));
    }

    #[test]
    fn a_starting_member_follows_any_peer_and_later_only_the_leader() {
        let (clock, seconds) = member(400);
        clock.follow(1000 * SECOND, false);
        clock.follow(7 * SECOND, false);
        clock.start(&WallClock::new(|| 400 * SECOND));
        seconds.fetch_add(3, Ordering::Relaxed);
        clock.lead();
        assert_eq!(clock.now().since_epoch, 1003 * SECOND, "the time continues after an election");
        clock.follow(1004 * SECOND, true);
        assert_eq!(clock.now().since_epoch, 1004 * SECOND);
    }
}
