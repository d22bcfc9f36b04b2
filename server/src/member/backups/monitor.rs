//! Tracks the uploader, here or on the leader: publishes what can be restored, and retains changes that are not saved yet.

use std::sync::Arc;
use std::time::Duration;

use kvorum_backup::{
    Conflict, Event, Executor, FreeSpace, Health, Hold, Landmark, Saved, Span, Timeline,
};
use kvorum_consensus::{Clock, RepeatLimit, WallClock};
use kvorum_peer::CoreMember;
use kvorum_proto::peer::{BackupAnswer, LocationState, ReportRequest, SavedSpan, TimelineConflict};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::api::components::Telemetry;
use crate::config::MemberConfig;
use crate::doctor::Doctor;
use crate::limits::space::Space;
use crate::tasks::backup_status::BackupStatus;
use crate::telemetry::metrics::Metrics;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two questions to the leader while a defragmentation waits for its upload.
const HURRIED_INTERVAL: Duration = Duration::from_millis(100);

/// The longest time between two questions to the leader.
const ASK_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// An answer of the leader that took longer is dropped: the age in it may be too low by that time.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of spans in a report. The newest ones count.
const SPANS_MAX: usize = 100;

/// The components of this member that all threads of the backups use.
pub(super) struct LocalMember {
    pub(super) member: CoreMember,
    pub(super) config: Arc<MemberConfig>,
    pub(super) status: Arc<BackupStatus>,
    pub(super) clock: Clock,
    pub(super) wall_clock: WallClock,
    pub(super) executor: Executor,
}

pub(super) struct Monitor {
    pub(super) local: Arc<LocalMember>,
    metrics: Arc<Metrics>,
    warnings: Arc<RepeatLimit>,
    url: String,
    health: Mutex<Health>,
    hold: Mutex<Hold>,
    /// The latest landmark from another member's uploader, until it is checked.
    landmark: Mutex<Option<Landmark>>,
}

impl Monitor {
    pub(super) fn new(local: Arc<LocalMember>, telemetry: &Telemetry, url: &str) -> Monitor {
        let store = local.member.reader().store();
        store.hold_changes_after(Some(store.revision()));
        telemetry.metrics.backups.is_configured.set(1);
        local.status.update(|state| url.clone_into(&mut state.url));
        Monitor {
            metrics: telemetry.metrics.clone(),
            warnings: telemetry.warnings.clone(),
            url: url.to_owned(),
            health: Mutex::new(Health::new(local.clock.now())),
            hold: Mutex::new(Hold::new(local.config.backup.interval)),
            landmark: Mutex::default(),
            local,
        }
    }

    /// Takes an event of this member's uploader.
    pub(super) fn record(&self, event: &Event<'_>) {
        let LocalMember { status, clock, .. } = &*self.local;
        self.hold.lock().observe(event, clock.now());
        self.health.lock().observe(event, clock.now(), self.local.wall_clock.unix_seconds());
        self.publish_health();
        match event {
            Event::Needs(_) => {}
            Event::Leads(leads) => {
                status.forget_requests();
                status.update(forget_landmark);
                self.metrics.backups.is_uploader.set(*leads);
                self.metrics.backups.has_conflict.set(false);
            }
            Event::Listed { timeline, .. } => status.update(|state| show_listing(state, timeline)),
            Event::Compared(conflict) => self.record_conflict(*conflict),
            Event::Sent(bytes) => self.metrics.backups.sent_bytes.add(*bytes),
            Event::SavedFull => self.metrics.backups.fulls.increment(),
            Event::Saved(saved) => {
                status.update(|state| show_saved(state, saved));
                self.metrics.backups.saved_revision.set(saved.state.point.revision);
                self.metrics.operations.backed_up.set(self.local.wall_clock.unix_seconds());
            }
            Event::Gap(revision) => self.record_gap(*revision),
            Event::Lost => status.update(|state| state.spans.clear()),
            Event::RefusesDeletes(refuses) => status.update(|it| it.refuses_deletes = *refuses),
            Event::Answered(request, result) => status.answer(BackupAnswer {
                request: *request,
                error: result.err().map(ToString::to_string).unwrap_or_default(),
                revision: result.map_or(0, |full| full.to.revision),
                bytes: result.map_or(0, |full| full.bytes),
            }),
            Event::Failed(error) => self.record_failure(error),
        }
    }

    /// The landmark that the uploader has named since the last call.
    pub(super) fn take_landmark(&self) -> Option<Landmark> {
        self.landmark.lock().take()
    }

    /// True if a stopping follower can skip the last upload: all is saved, or a leader with a quorum remains.
    pub(super) async fn can_leave_the_rest(&self) -> bool {
        let LocalMember { member, config, .. } = &*self.local;
        let is_saved = self.health.lock().revision() >= Some(member.reader().store().revision());
        let has_leader = async {
            let confirmed = timeout(config.raft.election_timeout, member.read_barrier()).await;
            matches!(confirmed, Ok(Ok(()))) && !member.status().is_leader
        };
        is_saved || has_leader.await
    }

    /// Keeps the store from dropping changes that are not saved yet. Runs until the member stops.
    pub(super) async fn hold_changes(self: Arc<Self>, space: Arc<Space>) {
        let LocalMember { member, executor, clock, .. } = &*self.local;
        let store = member.reader().store();
        loop {
            let is_full = member.full_disks().contains(&member.status().id);
            let space = space.last_check().map(|check| FreeSpace {
                available_bytes: if is_full { 0 } else { check.available_bytes },
                reserve_bytes: check.needed_bytes,
            });
            let revisions = store.compact_revision()..=store.revision();
            let holding = self.hold.lock().decide(revisions, space, clock.now());
            store.hold_changes_after(holding.after);
            if holding.aborts_requests {
                executor.interrupt();
            }
            self.publish_health();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the leader what can be restored. Runs until the member stops.
    pub(super) async fn follow_leader(self: Arc<Self>, doctor: Arc<Doctor>) {
        let interval = self.local.config.backup.interval.clamp(POLL_INTERVAL, ASK_INTERVAL_MAX);
        loop {
            sleep(interval).await;
            if !self.local.member.status().is_leader {
                self.ask_uploader(&doctor, ReportRequest::default()).await;
            }
        }
    }

    /// Ends the hold on compacted changes when a defragmentation asks for that. Runs until the member stops.
    ///
    /// The leader uploads those changes first. If that fails, they go all the same: a defragmentation is the remedy for a full
    /// disk, and for a secret that has to be erased.
    pub(super) async fn release_for_erasures(self: Arc<Self>, doctor: Arc<Doctor>) {
        loop {
            let revision = self.local.status.next_erasure().await;
            let time_max = self.hold.lock().held_time();
            if timeout(time_max, self.upload_now(&doctor, revision)).await != Ok(true) {
                warn!(
                    url = self.url,
                    revision,
                    "defragmenting although the compacted changes are not uploaded: the backups may get a gap; check the location"
                );
            }
            self.hold.lock().release(revision);
            self.local.status.set_released(revision);
        }
    }

    /// True once the changes up to a revision are saved, and false if the upload fails.
    async fn upload_now(&self, doctor: &Doctor, revision: i64) -> bool {
        let mut first_failure_count = None;
        while self.health.lock().revision() < Some(revision) {
            let uploads_now = first_failure_count.is_none();
            let request = ReportRequest { uploads_now, ..ReportRequest::default() };
            if let Some(count) = self.ask_uploader(doctor, request).await
                && count > *first_failure_count.get_or_insert(count)
            {
                return false;
            }
            sleep(HURRIED_INTERVAL).await;
        }
        true
    }

    /// Takes over what the uploader knows, if that is another member. Returns its number of failures; None if no member uploads.
    async fn ask_uploader(&self, doctor: &Doctor, request: ReportRequest) -> Option<u64> {
        let LocalMember { member, config, clock, status, .. } = &*self.local;
        let asked_at = clock.now();
        let (_, report) = doctor.leader_report(request).await?;
        let answered_at = clock.now();
        let uploader = report.backups.filter(|it| it.is_uploader)?;
        let location = report.location?;
        let is_news = !member.status().is_leader && answered_at <= asked_at + ANSWER_TIME_MAX;
        if let Some(revision) = location.restorable_revision.filter(|_| is_news) {
            let age = Duration::from_secs(uploader.age_seconds);
            self.health.lock().adopt(revision, age, answered_at);
            self.publish_health();
            // An uploader that fails proves nothing about the location.
            let is_fresh = age <= config.backup.interval.saturating_mul(2) + POLL_INTERVAL;
            let landmark =
                Landmark { full_name: location.full_name, seen_name: location.seen_name };
            *self.landmark.lock() = is_fresh.then_some(landmark);
            status.update(|state| {
                state.folder = location.folder;
                state.spans = location.spans;
                state.damaged_count = location.damaged_count;
                state.conflict = location.conflict;
            });
        }
        Some(uploader.failure_count)
    }

    fn record_conflict(&self, conflict: Option<&Conflict>) {
        let reported = conflict.map(|it| TimelineConflict {
            current: it.current.clone(),
            lacking_revision: it.lacking_revision,
            rivals: it.rivals.iter().map(ToString::to_string).collect(),
            is_shared: it.is_shared,
            record_error: it.record_error.clone(),
        });
        let mut is_new = false;
        self.local
            .status
            .update(|state| is_new = std::mem::replace(&mut state.conflict, reported).is_none());
        let is_unsettled = conflict.is_some_and(|it| !it.is_shared);
        self.metrics.backups.has_conflict.set(is_unsettled);
        if is_new && is_unsettled {
            warn!(
                url = self.url,
                "a restore from this location would not take this cluster's timeline; `kvorumctl doctor` prints the command that \
                 settles it"
            );
        }
    }

    fn publish_health(&self) {
        let LocalMember { status, clock, .. } = &*self.local;
        let health = self.health.lock();
        status.update(|state| state.restorable_revision = health.revision());
        self.metrics.backups.restorable_revision.set(health.revision().unwrap_or(0));
        let now = clock.now();
        status.set_age(health.age(now), now);
        self.metrics.backups.age_seconds.set(health.age(now).as_secs());
    }

    fn record_gap(&self, revision: i64) {
        self.local.status.update(forget_landmark);
        self.metrics.backups.gaps.increment();
        warn!(
            url = self.url,
            revision,
            "the chain of backups is broken: uploading a full backup; see what is left with `kvorum snapshot list`"
        );
    }

    fn record_failure(&self, error: &kvorum_backup::Error) {
        let LocalMember { member, status, clock, .. } = &*self.local;
        if member.is_stopped() {
            return;
        }
        status.record_error(error.to_string(), clock.now());
        self.metrics.backups.failures.increment();
        if let Some(suppressed) = self.warnings.pass("backup location") {
            warn!(
                url = self.url,
                %error,
                suppressed,
                "cannot save backups, retrying; check the location and its credentials"
            );
        }
    }
}

fn forget_landmark(state: &mut LocationState) {
    state.full_name.clear();
    state.seen_name.clear();
}

fn show_listing(state: &mut LocationState, timeline: &Timeline) {
    let spans = timeline.spans();
    let saved = |span: &Span| SavedSpan {
        from_revision: span.first.to.revision,
        to_revision: span.end.point.revision,
        from_unix_seconds: span.first.stamp.seconds,
        to_unix_seconds: span.end.stamp.seconds,
        bytes: span.bytes(),
    };
    state.folder = timeline.id.to_string();
    state.spans = spans[spans.len().saturating_sub(SPANS_MAX)..].iter().map(saved).collect();
    state.damaged_count = timeline.corrupt().len() as u64;
}

fn show_saved(state: &mut LocationState, saved: &Saved) {
    let landmark = Landmark::of(saved);
    state.full_name = landmark.full_name;
    state.seen_name = landmark.seen_name;
    if let Some(span) = state.spans.last_mut() {
        span.to_revision = saved.state.point.revision;
        span.to_unix_seconds = saved.covered_seconds;
    }
}
