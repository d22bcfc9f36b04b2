//! A clock for members that a test controls.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A clock that runs, and that a test can move forward. Clones are the same clock.
#[derive(Clone, Debug)]
pub struct LeapingClock {
    hand: Arc<Mutex<Hand>>,
}

#[derive(Debug)]
struct Hand {
    /// The time that the clock showed at `since`, or the time that it always shows if it is stopped.
    shown: Duration,
    /// `None` if the clock is stopped.
    since: Option<Instant>,
}

impl Hand {
    fn now(&self) -> Duration {
        self.shown + self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl LeapingClock {
    pub(crate) fn start() -> LeapingClock {
        let hand = Hand { shown: Duration::ZERO, since: Some(Instant::now()) };
        LeapingClock { hand: Arc::new(Mutex::new(hand)) }
    }

    /// Creates a clock that is stopped at `shown`. Only leaps move it.
    pub fn standing(shown: Duration) -> LeapingClock {
        LeapingClock { hand: Arc::new(Mutex::new(Hand { shown, since: None })) }
    }

    /// Returns the time since the clock's start, including leaps.
    pub fn now(&self) -> Duration {
        self.hand().now()
    }

    /// Moves the clock forward.
    pub fn leap(&self, time: Duration) {
        self.hand().shown += time;
    }

    /// Stops the clock at `shown`. From then on only leaps move it, so that the test determines the time, however slow
    /// the machine is. Timers of the runtime, such as those of elections, continue.
    pub fn stand_at(&self, shown: Duration) {
        *self.hand() = Hand { shown, since: None };
    }

    /// Moves the clock back, which a real member's clock never does.
    pub fn step_back(&self, time: Duration) {
        let mut hand = self.hand();
        let since = hand.since.map(|_| Instant::now());
        *hand = Hand { shown: hand.now().saturating_sub(time), since };
    }

    fn hand(&self) -> MutexGuard<'_, Hand> {
        self.hand.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_clock_moves_only_by_leaps_and_steps() {
        let seconds = Duration::from_secs;
        let stopped = LeapingClock::start();
        stopped.stand_at(seconds(10));
        for clock in [stopped, LeapingClock::standing(seconds(10))] {
            clock.leap(seconds(5));
            clock.step_back(seconds(2));
            assert_eq!(clock.now(), seconds(13));
            clock.step_back(seconds(99));
            assert_eq!(clock.now(), Duration::ZERO);
        }
    }
}
