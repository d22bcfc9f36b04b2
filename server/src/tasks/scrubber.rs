//! The scrubber: reads all segments and manifests from the disk, so that corruption is found while a peer still has a copy.
//!
//! | pass | begins | reads |
//! |---|---|---|
//! | regular | five days after the last one ended, and ten minutes after the start at the earliest | 1 MiB a second, or all in a day |
//! | requested | at once, by `kvorumctl check disk`, in place of a regular one | half of the time |
//!
//! So every record is read within a week. The catalog keeps the position and the end of the last pass across restarts.
//! The scrubber only reads: the store records the corruption, and consensus repairs it.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use kvorum_catalog::{Catalog, ScrubRecord, Unavailable};
use kvorum_consensus::{Clock, WallClock};
use kvorum_mvcc::{MissingRecord, Scrub};
use kvorum_peer::CoreMember;
use kvorum_types::Revision;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The time from the start of the member to the first regular pass, at least.
const START_DELAY: Duration = Duration::from_secs(10 * 60);
/// The time from the end of a pass to the next regular one.
const REST: Duration = DAY.saturating_mul(5);
/// The rate of a regular pass, in bytes a second, unless it would then take longer than [`PASS_TIME_MAX`].
const RATE_MIN: u64 = 1 << 20;
const PASS_TIME_MAX: Duration = DAY;

/// A regular pass saves its position whenever it has checked this many bytes.
const SAVE_INTERVAL_BYTES: u64 = 64 << 20;

/// The interval at which the scrubber looks at the member's clock between passes.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// A requested pass waits for its repairs until none has ended for this time.
const REPAIR_STALL_TIME_MAX: Duration = Duration::from_secs(10);
const REPAIR_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of unrepaired records that a report lists.
const LISTED_MAX: usize = 100;

/// The scrubber of one member.
pub(crate) struct Scrubber {
    member: CoreMember,
    catalog: Option<Catalog>,
    clock: Clock,
    wall_clock: WallClock,
    /// The last requested pass. `None` if there was none since the start.
    requested: Mutex<Option<Report>>,
    has_request: Notify,
    stats: Mutex<ScrubStats>,
}

/// The progress or the result of a pass.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) is_done: bool,
    pub(crate) checked_bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) corrupt_count: u64,
    pub(crate) damaged_manifest_count: u64,
    pub(crate) unmended_count: u64,
    /// The first unmended records, each with true if it is lost.
    pub(crate) unmended: Vec<(MissingRecord, bool)>,
}

/// The counters of all passes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScrubStats {
    pub(crate) checked_bytes: u64,
    /// The end of the last whole pass, in seconds since the Unix epoch; 0 if none is known.
    pub(crate) ended_at: u64,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Kind {
    Regular,
    Requested,
}

impl Scrubber {
    pub(crate) fn new(
        member: &CoreMember,
        catalog: Option<Catalog>,
        clock: Clock,
        wall_clock: WallClock,
    ) -> Arc<Scrubber> {
        let member = member.clone();
        Arc::new(Scrubber {
            member,
            catalog,
            clock,
            wall_clock,
            requested: Mutex::default(),
            has_request: Notify::default(),
            stats: Mutex::default(),
        })
    }

    /// Begins a pass at full speed, unless one is running.
    pub(crate) fn request(&self) {
        let mut requested = self.requested.lock();
        if requested.as_ref().is_none_or(|report| report.is_done) {
            *requested = Some(Report::default());
            self.has_request.notify_one();
        }
    }

    /// The last requested pass. `None` if there was none since the start.
    pub(crate) fn report(&self) -> Option<Report> {
        self.requested.lock().clone()
    }

    pub(crate) fn stats(&self) -> ScrubStats {
        *self.stats.lock()
    }

    /// Runs the passes until the member stops.
    pub(crate) async fn run(self: Arc<Scrubber>) {
        loop {
            tokio::select! {
                () = self.has_request.notified() => {}
                () = self.run_regular() => return,
            }
            let Some(report) = self.pass(0, Kind::Requested).await else { return };
            let report = self.with_repairs(report).await;
            *self.requested.lock() = Some(Report { is_done: true, ..report });
        }
    }

    async fn run_regular(&self) {
        self.wait(START_DELAY).await;
        let mut position = self.resume().await;
        if position == 0 {
            let ended_at = self.stats().ended_at;
            self.wait(rest_left(ended_at, self.wall_clock.unix_seconds())).await;
        }
        while self.pass(std::mem::take(&mut position), Kind::Regular).await.is_some() {
            self.wait(REST).await;
        }
    }

    /// Loads the end of the last pass. Returns the position of an interrupted one, or 0.
    async fn resume(&self) -> i64 {
        let saved =
            self.in_catalog(|catalog| Ok((catalog.scrub_position()?, catalog.last_scrub()?)));
        let (position, last) = saved.await.unwrap_or_default();
        if let Some(last) = last {
            self.stats.lock().ended_at = last.ended_at;
        }
        position.and_then(|position| i64::try_from(position).ok()).unwrap_or(0)
    }

    /// Calls the catalog. `None` if there is none, or it is unavailable: a pass then comes earlier than it had to.
    async fn in_catalog<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Catalog) -> Result<T, Unavailable> + Send + 'static,
    ) -> Option<T> {
        let catalog = self.catalog.clone()?;
        spawn_blocking(move || call(&catalog)).await.ok()?.ok()
    }

    /// Waits for a time by the member's clock.
    async fn wait(&self, time: Duration) {
        let end = self.clock.now() + time;
        while self.clock.now() < end {
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Reads the segments from a revision on, and the manifests. `None` if the member stops.
    async fn pass(&self, position: i64, kind: Kind) -> Option<Report> {
        let mut scrub = Scrub::new(self.member.reader().store().clone(), position);
        let mut report = Report::default();
        let mut saved_bytes = 0;
        loop {
            let began = Instant::now();
            let (step, progress);
            let stepping = spawn_blocking(move || (scrub.step(), scrub.progress(), scrub));
            (step, progress, scrub) = stepping.await.ok().filter(|_| !self.member.is_stopped())?;
            self.stats.lock().checked_bytes += step.checked_bytes;
            report.checked_bytes += step.checked_bytes;
            report.corrupt_count += step.corrupt_count;
            if step.is_done {
                return Some(self.end_pass(report).await);
            }
            let (done_bytes, total_bytes) = progress;
            report.total_bytes = report.checked_bytes + (total_bytes - done_bytes);
            if kind == Kind::Requested {
                *self.requested.lock() = Some(report.clone());
                sleep(began.elapsed()).await;
                continue;
            }
            if report.checked_bytes - saved_bytes >= SAVE_INTERVAL_BYTES {
                saved_bytes = report.checked_bytes;
                let position = scrub.position().unsigned_abs();
                self.in_catalog(move |catalog| catalog.set_scrub_position(position)).await;
            }
            sleep(step_time(step.checked_bytes, total_bytes).saturating_sub(began.elapsed())).await;
        }
    }

    /// Verifies the manifests, and records the pass.
    async fn end_pass(&self, report: Report) -> Report {
        let errors = self.member.verify_manifests().await;
        for error in &errors {
            warn!(%error, "a manifest is corrupt: writing a new checkpoint; check this member's disk");
        }
        let Report { checked_bytes, corrupt_count, .. } = report;
        match corrupt_count {
            0 => info!(checked_bytes, "scrub done: no segment is corrupt"),
            _ => warn!(
                checked_bytes,
                damaged_count = corrupt_count,
                "a scrub has found corrupt records: they are repaired from peers if possible; check this member's disk"
            ),
        }
        let ended_at = self.wall_clock.unix_seconds();
        self.in_catalog(move |catalog| {
            catalog.add_scrub(ScrubRecord { ended_at, checked_bytes, corrupt_count })?;
            catalog.set_scrub_position(0)
        })
        .await;
        self.stats.lock().ended_at = ended_at;
        Report { total_bytes: checked_bytes, damaged_manifest_count: errors.len() as u64, ..report }
    }

    /// Waits until the corrupt records are repaired and rewritten, or lost, and adds those that are left to the report.
    async fn with_repairs(&self, mut report: Report) -> Report {
        let store = self.member.reader().store();
        let repairs = self.member.repairs();
        let _unpaused = store.unpause();
        let mut last = None;
        let mut changed_at = Instant::now();
        loop {
            let counts =
                (store.corruption_counts(), repairs.lost_count(), store.corrupt_segment_count());
            let (corruption, lost_count, segment_count) = counts;
            let with_outcome = |record: MissingRecord| {
                let is_lost = matches!(repairs.outcome(record.revision), Poll::Ready(Err(_)));
                (record, is_lost)
            };
            let missing = store.missing_records(Revision::default(), LISTED_MAX);
            report.unmended = missing.into_iter().map(with_outcome).collect();
            report.unmended_count = corruption.unrepaired;
            if last.replace(counts) != Some(counts) {
                changed_at = Instant::now();
            }
            let is_over =
                corruption.unrepaired == lost_count && (lost_count > 0 || segment_count == 0);
            if is_over || changed_at.elapsed() >= REPAIR_STALL_TIME_MAX {
                return report;
            }
            sleep(REPAIR_INTERVAL).await;
        }
    }
}

/// The time until the next regular pass, from seconds since the Unix epoch. An end in the future is not believed.
fn rest_left(ended_at: u64, now: u64) -> Duration {
    let rested = now.checked_sub(ended_at).map_or(REST, Duration::from_secs);
    REST.saturating_sub(rested)
}

/// The time that a regular pass over `total_bytes` spends on `bytes` of them.
fn step_time(bytes: u64, total_bytes: u64) -> Duration {
    let rate = RATE_MIN.max(total_bytes.div_ceil(PASS_TIME_MAX.as_secs()));
    Duration::from_micros(bytes.saturating_mul(1_000_000) / rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_neither_repeats_nor_postpones_a_pass() {
        let now = 1_800_000_000;
        assert_eq!(rest_left(now - DAY.as_secs(), now), 4 * DAY);
        for ended_at in [0, now - REST.as_secs(), now + 1] {
            assert_eq!(rest_left(ended_at, now), Duration::ZERO, "ended at {ended_at}");
        }
    }

    #[test]
    fn a_store_of_any_size_is_read_within_a_week() {
        assert_eq!(step_time(1 << 19, 1 << 30), Duration::from_millis(500));
        for total_bytes in [1 << 20, 1 << 30, 1 << 37, 1 << 42] {
            let pass_time = step_time(total_bytes, total_bytes);
            assert!(REST + 2 * pass_time <= 7 * DAY, "{total_bytes} bytes take {pass_time:?}");
        }
    }
}
