//! A member's clock that a test controls.
//!
//! Tests need not wait for timeouts: they make the clock jump ahead. Between jumps it runs or stands still.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_server::Builder;
use kvorum_tests::{Closed, Gate, eventually};
use tokio::task::JoinHandle;

/// The name prefix of threads that answer clients.
const CLIENT_THREADS: &str = "kvorum-client";

/// A little more than the longest timeout of a member: 5 s and two election timeouts.
const LEAP: Duration = Duration::from_secs(8);

/// The time to wait for a response after a jump, before the next one: far longer than the interval at which members
/// check the clock.
const LOOK_TIME_MAX: Duration = Duration::from_secs(2);

/// The clock of a member.
#[derive(Debug, Default)]
pub struct HandClock {
    /// None if the clock stands still between jumps.
    begun: Option<Instant>,
    ahead_micros: AtomicU64,
    behind_micros: AtomicU64,
    requests: AtomicU64,
    gate: Arc<Gate>,
}

impl HandClock {
    /// A clock that runs.
    pub fn running() -> Arc<HandClock> {
        Arc::new(HandClock { begun: Some(Instant::now()), ..HandClock::default() })
    }

    /// A clock that stands still.
    pub fn standing() -> Arc<HandClock> {
        Arc::default()
    }

    /// Gives this clock to a member.
    pub fn given_to(self: &Arc<HandClock>, builder: Builder) -> Builder {
        let clock = self.clone();
        builder.clock(move || clock.now())
    }

    fn now(&self) -> Duration {
        self.gate.pass();
        if thread::current().name().is_some_and(|name| name.starts_with(CLIENT_THREADS)) {
            self.requests.fetch_add(1, Ordering::SeqCst);
        }
        let ran = self.begun.map_or(Duration::ZERO, |begun| begun.elapsed());
        let micros = |counted: &AtomicU64| Duration::from_micros(counted.load(Ordering::SeqCst));
        (ran + micros(&self.ahead_micros)).saturating_sub(micros(&self.behind_micros))
    }

    /// Makes the clock jump ahead.
    pub fn leap(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).expect("tests do not last that long");
        self.ahead_micros.fetch_add(micros, Ordering::SeqCst);
    }

    /// The number of requests that need a proposal or a read barrier. Each reads the clock on arrival, on the thread
    /// that answers it.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }

    /// Waits until this many such requests have arrived.
    pub async fn has_seen(&self, requests: u64) {
        eventually("requests on their way", async || match self.requests() {
            seen if seen >= requests => Ok(()),
            seen => Err(seen),
        })
        .await;
    }

    /// Makes the clock jump ahead until the call has ended.
    pub async fn outwait<T>(&self, mut call: JoinHandle<T>) -> T {
        loop {
            self.leap(LEAP);
            if let Ok(ended) = tokio::time::timeout(LOOK_TIME_MAX, &mut call).await {
                return ended.expect("the call does not panic");
            }
        }
    }

    /// Freezes the member and its clock, as if its process were stopped: every thread that reads the clock blocks until
    /// the returned value is dropped.
    pub fn stop_time(self: &Arc<HandClock>) -> Stopped {
        Stopped { _closed: self.gate.close(), at: Instant::now(), clock: self.clone() }
    }

    /// The number of the member's threads that are blocked.
    pub fn held(&self) -> usize {
        self.gate.held()
    }
}

/// Keeps a member frozen.
pub struct Stopped {
    at: Instant,
    clock: Arc<HandClock>,
    _closed: Closed,
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let micros = u64::try_from(self.at.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.clock.behind_micros.fetch_add(micros, Ordering::SeqCst);
    }
}
