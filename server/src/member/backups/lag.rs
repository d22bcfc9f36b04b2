//! Follows how far the backups lag, and keeps compacted changes that they may still need.
//!
//! Every member holds the changes of the last intervals, for the case that it becomes the uploader. The uploader also holds
//! what it has not saved, unless its location has stalled or its disk is full. Then the chain may get a gap.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kvorum_backup::Event;
use kvorum_consensus::Clock;
use kvorum_peer::CoreMember;
use parking_lot::Mutex;

use crate::api::components::Components;
use crate::telemetry::metrics::Metrics;

/// The number of intervals whose changes every member holds, within these times.
const HELD_INTERVALS: u32 = 3;
const HELD_TIME_MIN: Duration = Duration::from_secs(3);
const HELD_TIME_MAX: Duration = Duration::from_secs(60);

/// The time without progress after which the uploader lets its changes go.
const STALL_TIME_MAX: Duration = Duration::from_secs(10 * 60);

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Lag {
    member: CoreMember,
    metrics: Arc<Metrics>,
    clock: Clock,
    /// None unless this member uploads.
    progress: Mutex<Option<Progress>>,
}

#[derive(Clone, Copy)]
struct Progress {
    needs_after: Option<i64>,
    sent_at: Duration,
    saved_at: Duration,
}

impl Lag {
    pub(super) fn new(components: &Components) -> Lag {
        let Components { member, metrics, clock, .. } = components.clone();
        let store = member.reader().store();
        store.hold_changes_after(Some(store.revision()));
        Lag { member, metrics, clock, progress: Mutex::default() }
    }

    pub(super) fn note(&self, event: &Event<'_>) {
        let now = self.clock.now();
        match (event, &mut *self.progress.lock()) {
            (Event::Leads(leads), progress) => {
                *progress =
                    leads.then_some(Progress { needs_after: None, sent_at: now, saved_at: now });
            }
            (Event::Needs(revision), Some(progress)) => progress.needs_after = Some(*revision),
            (Event::Sent(_), Some(progress)) => progress.sent_at = now,
            (Event::Saved(_), Some(progress)) => (progress.sent_at, progress.saved_at) = (now, now),
            _ => {}
        }
    }

    pub(super) async fn watch(self: Arc<Lag>, interval: Duration) {
        let held_time = interval.saturating_mul(HELD_INTERVALS).clamp(HELD_TIME_MIN, HELD_TIME_MAX);
        let (store, own, mut recent) =
            (self.member.reader().store(), self.member.status().id, VecDeque::new());
        loop {
            let (now, progress) = (self.clock.now(), *self.progress.lock());
            recent.push_back(store.revision());
            let excess =
                recent.len().saturating_sub(held_time.div_duration_f32(LOOK_INTERVAL) as usize);
            recent.drain(..excess);
            let needed = progress
                .filter(|it| now < it.sent_at + STALL_TIME_MAX)
                .and_then(|it| it.needs_after);
            let held = recent.front().copied().into_iter().chain(needed).min();
            store.hold_changes_after(held.filter(|_| !self.member.full_disks().contains(&own)));
            self.metrics
                .backups
                .age_seconds
                .set(progress.map_or(0, |it| now.saturating_sub(it.saved_at).as_secs()));
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
