//! The amount of work that may be in flight while several clients call.
//!
//! It is the most at which a request takes hardly longer than at the least, as in TCP Vegas. So a distant quorum gets a large
//! window, and a busy processor a small one. A round ends when one window of work is done. The window starts again from the
//! least now and then, since the quickest round may no longer be possible.

use std::time::{Duration, Instant};

/// The time after which the window starts again.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The window grows while a round takes less than this multiple of the quickest, and shrinks above the second.
const GROWS_BELOW: f64 = 1.2;
const SHRINKS_ABOVE: f64 = 1.4;

/// A window between two sizes, in units of weight.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) size: u64,
    min: u64,
    max: u64,
    since: Instant,
    /// The least mean time of a round's requests.
    quickest: Duration,
    round: Round,
}

#[derive(Debug, Default)]
struct Round {
    weight: u64,
    count: u32,
    time: Duration,
}

impl Window {
    pub(super) fn new(min: u64, max: u64, now: Instant) -> Window {
        Window { size: min, min, max, since: now, quickest: Duration::MAX, round: Round::default() }
    }

    /// Records a request that has ended. `is_limiting` is true if others wait for the window.
    pub(super) fn record(
        &mut self,
        weight: u64,
        (admitted, now): (Instant, Instant),
        is_limiting: bool,
    ) {
        if now.saturating_duration_since(self.since) >= PROBE_INTERVAL {
            *self = Window::new(self.min, self.max, now);
        }
        if admitted < self.since || !is_limiting {
            return;
        }
        self.round.weight += weight;
        self.round.count += 1;
        self.round.time += now.saturating_duration_since(admitted);
        if self.round.weight < self.size {
            return;
        }
        let Round { count, time, .. } = std::mem::take(&mut self.round);
        let mean = time / count;
        self.quickest = self.quickest.min(mean);
        if mean <= self.quickest.mul_f64(GROWS_BELOW) {
            self.size = (self.size + self.size / 4).min(self.max);
        } else if mean > self.quickest.mul_f64(SHRINKS_ABOVE) {
            self.size = (self.size - self.size / 4).max(self.min);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after 50 rounds, in which a request takes a time that follows from the window.
    fn settled(micros: impl Fn(u64) -> u64) -> u64 {
        let mut now = Instant::now();
        let mut window = Window::new(32, 4096, now);
        for _ in 0..50 {
            let admitted = now;
            now += Duration::from_micros(micros(window.size));
            (0..window.size).for_each(|_| window.record(1, (admitted, now), true));
        }
        window.size
    }

    #[test]
    fn the_window_fills_a_long_link_and_no_queue() {
        assert_eq!(settled(|_| 100_000), 4096);
        assert!(settled(|size| 300 + size * 20) <= 64);
        let cloud = settled(|size| 3000.max(size * 10));
        assert!((300..=500).contains(&cloud), "{cloud}");
    }
}
