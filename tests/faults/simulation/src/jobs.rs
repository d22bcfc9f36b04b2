//! Runs many seeds on several threads. Each run stays in one thread, so its result does not depend on their number.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};
use std::sync::mpsc;
use std::thread;

use parking_lot::Mutex;

/// Calls `run` for each seed on `jobs` threads, and gives the results to `report` in the order of the seeds, until it breaks.
pub fn run<T: Send>(
    seeds: Range<u64>,
    jobs: NonZeroUsize,
    run: impl Fn(u64) -> T + Sync,
    mut report: impl FnMut(T) -> ControlFlow<()>,
) {
    let mut next = seeds.start;
    let seeds = Mutex::new(seeds);
    let take_seed = || seeds.lock().next();
    thread::scope(|scope| {
        // Without a buffer a thread runs at most one more seed after `report` has broken.
        let (sender, results) = mpsc::sync_channel(0);
        for _ in 0..jobs.get() {
            let sender = sender.clone();
            let run = &run;
            scope.spawn(move || {
                while let Some(seed) = take_seed() {
                    if sender.send((seed, run(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut early = BTreeMap::new();
        for (seed, result) in results {
            early.insert(seed, result);
            while let Some(result) = early.remove(&next) {
                next += 1;
                if report(result).is_break() {
                    return;
                }
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn results_come_in_the_order_of_their_seeds_until_the_report_breaks() {
        // Seed 1 ends only after seed 2 was handed in, since the other thread has to take seed 3.
        let meeting = Barrier::new(2);
        let meet = |seed| {
            if seed == 1 || seed == 3 {
                meeting.wait();
            }
            seed
        };
        let mut reported = Vec::new();
        run(1..u64::MAX, NonZeroUsize::new(2).unwrap(), meet, |seed| {
            reported.push(seed);
            if seed == 4 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        assert_eq!(reported, [1, 2, 3, 4]);
    }
}
