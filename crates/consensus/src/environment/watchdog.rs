//! Detects workers that hang in a call to the disk, which never returns an error.
//!
//! Each worker records when its step began, and a task of the member checks these times regularly. A step that takes
//! longer than [`Settings::step_time_max`](crate::Settings::step_time_max) is logged once. What follows depends on the
//! worker:
//!
//! | worker | reaction to a hang | reason |
//! |---|---|---|
//! | the store's | stops the member | sled is known to deadlock, for good; a restart rebuilds what it held |
//! | the log's writer | is logged | when the disk comes back, nothing is lost. A leader hands over long before (`elections`); a member that is alone has no other to hand over to |
//! | the applier | is logged | one entry may delete millions of keys, and a snapshot may be as long as the disk: a member stopped in the middle begins anew, and is stopped again |
//! | the log's reader, checkpoints, leases | is logged | others wait longer, and these waits have limits of their own |
//!
//! When a machine or process resumes after a pause, all steps look late at once. So a step must be found late several
//! times in a row before the member is stopped for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::clock::Clock;
use super::errors::FatalError;

/// The name of the worker that writes and syncs the log.
pub(crate) const LOG_WRITER: &str = "kv-wal-write";

/// The name of the worker that writes manifests, and indexes received snapshots.
pub(crate) const CHECKPOINT_WORKER: &str = "kv-checkpoint";

/// The number of checks in a row that must find a step late before the member stops for it.
const LATE_CHECKS_MAX: u32 = 5;

/// The reaction to a hung step, beside logging it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OnHang {
    /// Stops the member.
    Stop,
    /// Lets the member continue.
    Report,
}

/// Records the start of a worker's current step.
pub(crate) struct StepTimer {
    clock: Arc<Clock>,
    /// The start in microseconds of the clock, plus one; 0 between two steps.
    began: AtomicU64,
}

impl StepTimer {
    pub(crate) fn begin(&self) {
        self.began.store(self.encoded_now(), Ordering::Relaxed);
    }

    fn encoded_now(&self) -> u64 {
        u64::try_from(self.clock.now().as_micros()).unwrap_or(u64::MAX - 1) + 1
    }

    pub(crate) fn end(&self) {
        self.began.store(0, Ordering::Relaxed);
    }

    /// The time that the current step has taken so far.
    pub(crate) fn time_in_step(&self) -> Option<Duration> {
        Some(self.clock.now().saturating_sub(self.began()?))
    }

    /// The start of the current step.
    fn began(&self) -> Option<Duration> {
        self.began.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// All workers of a member, and the steps that were found late.
///
/// - No two workers have the same name.
pub(crate) struct Watchdog {
    clock: Arc<Clock>,
    watched: Mutex<Vec<Watched>>,
}

struct Watched {
    worker: &'static str,
    timer: Arc<StepTimer>,
    on_hang: OnHang,
    late: Option<Late>,
}

/// A step that was found late.
#[derive(Clone, Copy)]
struct Late {
    /// The start of the step, which tells it apart from the steps after it.
    began: Duration,
    late_checks: u32,
}

impl Watchdog {
    pub(crate) fn new(clock: Arc<Clock>) -> Watchdog {
        Watchdog { clock, watched: Mutex::default() }
    }

    /// Adds a worker, which has to record its steps on the returned timer.
    pub(crate) fn watch(&self, worker: &'static str, on_hang: OnHang) -> Arc<StepTimer> {
        let timer = Arc::new(StepTimer { clock: self.clock.clone(), began: AtomicU64::new(0) });
        let watched = Watched { worker, timer: timer.clone(), on_hang, late: None };
        let mut all = self.watched.lock();
        assert!(all.iter().all(|other| other.worker != worker), "two workers are called {worker}");
        all.push(watched);
        timer
    }

    /// The time that the current step of this worker has taken so far.
    pub(crate) fn time_in_step(&self, worker: &str) -> Option<Duration> {
        let watched = self.watched.lock();
        watched.iter().find(|watched| watched.worker == worker)?.timer.time_in_step()
    }

    /// Counts the time of this worker's current step from now, because the step has made progress.
    pub(crate) fn record_progress(&self, worker: &str) {
        let watched = self.watched.lock();
        let Some(Watched { timer, .. }) = watched.iter().find(|it| it.worker == worker) else {
            return;
        };
        let restart = |began| (began != 0).then(|| timer.encoded_now());
        let _ = timer.began.fetch_update(Ordering::Relaxed, Ordering::Relaxed, restart);
    }

    /// True if the last check found a step late.
    pub(crate) fn has_late(&self) -> bool {
        self.watched.lock().iter().any(|watched| watched.late.is_some())
    }

    /// Checks every worker: logs those whose step takes longer than `time_max`, and returns the error for which the
    /// member has to stop. Must be called regularly.
    pub(crate) fn check(&self, time_max: Duration) -> Option<FatalError> {
        let now = self.clock.now();
        let mut watched = self.watched.lock();
        watched.iter_mut().filter_map(|watched| watched.check(now, time_max)).next()
    }
}

impl Watched {
    fn check(&mut self, now: Duration, time_max: Duration) -> Option<FatalError> {
        let worker = self.worker;
        let late = self.timer.began().filter(|began| now.saturating_sub(*began) >= time_max);
        let before = self.late.take();
        if let Some(before) = before
            && late != Some(before.began)
        {
            let seconds = now.saturating_sub(before.began).as_secs();
            tracing::info!(worker, seconds, "a hung worker runs again");
        }
        let began = late?;
        let time = now.saturating_sub(began);
        let late_checks =
            before.filter(|before| before.began == began).map_or(0, |b| b.late_checks) + 1;
        self.late = Some(Late { began, late_checks });
        if late_checks == 1 {
            let seconds = time.as_secs();
            tracing::warn!(
                worker,
                seconds,
                on_hang = ?self.on_hang,
                "a worker hangs, most likely in a call to the disk: check this member's disk"
            );
        }
        let must_stop = self.on_hang == OnHang::Stop && late_checks >= LATE_CHECKS_MAX;
        must_stop.then_some(FatalError::Hung { worker, time })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    fn clock() -> (Arc<AtomicU64>, Arc<Clock>) {
        let seconds = Arc::new(AtomicU64::new(0));
        let reported = seconds.clone();
        let clock = Clock::new(move || Duration::from_secs(reported.load(Ordering::Relaxed)));
        (seconds, Arc::new(clock))
    }

    #[test]
    fn a_hung_step_stops_the_member_after_several_checks() {
        let (seconds, clock) = clock();
        let watchdog = Watchdog::new(clock);
        let timer = watchdog.watch("store", OnHang::Stop);
        timer.begin();
        seconds.store(59, Ordering::Relaxed);
        assert!((0..100).all(|_| watchdog.check(LIMIT).is_none()), "it is not late yet");
        seconds.store(61, Ordering::Relaxed);
        assert!((1..LATE_CHECKS_MAX).all(|_| watchdog.check(LIMIT).is_none()));
        let error = watchdog.check(LIMIT).expect("it hangs");
        assert_eq!(error.to_string(), "the worker `store` has not come back for 61 s");
    }

    #[test]
    fn a_step_that_makes_progress_is_not_late() {
        let (seconds, clock) = clock();
        let watchdog = Watchdog::new(clock);
        let timer = watchdog.watch("index", OnHang::Report);
        watchdog.record_progress("index");
        assert_eq!(timer.time_in_step(), None);
        timer.begin();
        seconds.store(600, Ordering::Relaxed);
        watchdog.record_progress("index");
        assert!(watchdog.check(LIMIT).is_none() && !watchdog.has_late());
    }

    #[test]
    fn a_process_that_was_paused_has_time_to_end_its_steps() {
        let (seconds, clock) = clock();
        let watchdog = Watchdog::new(clock);
        let timer = watchdog.watch("store", OnHang::Stop);
        for round in 1..10 {
            timer.begin();
            seconds.fetch_add(600, Ordering::Relaxed);
            assert!((1..LATE_CHECKS_MAX).all(|_| watchdog.check(LIMIT).is_none()), "round {round}");
            if round % 2 == 0 {
                timer.end();
                assert!(watchdog.check(LIMIT).is_none(), "round {round}");
            }
        }
    }

    #[test]
    fn a_worker_that_is_only_reported_does_not_stop_the_member() {
        let (seconds, clock) = clock();
        let watchdog = Watchdog::new(clock);
        let (log, store) =
            (watchdog.watch("log", OnHang::Report), watchdog.watch("store", OnHang::Stop));
        log.begin();
        store.begin();
        store.end();
        seconds.store(6000, Ordering::Relaxed);
        assert!((0..100).all(|_| watchdog.check(LIMIT).is_none()));
    }
}
