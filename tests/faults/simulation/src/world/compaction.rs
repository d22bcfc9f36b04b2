//! Runs the policies that compact in every member, as the server does, and checks that they leave the promised history.
//!
//! The truth is the time at which any member first had a revision. The compactions are part of the clients' history, so the
//! other checkers see them too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_checkers::history::ClockJump;
use kvorum_consensus::Clock;
use kvorum_mvcc::Read;
use kvorum_policy::compaction::near_quota::{self, Action, Gain, NearQuota, Step};
use kvorum_policy::compaction::periodic::{self, Retention, RevisionTimes, Schedule};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::switches::CompactionSwitch;
use crate::workload::client::{Client, Failed};
use crate::workload::connection::ClientWorld;
use crate::workload::record::Recorder;

/// The history that `--compact-near-quota` promises to leave.
const NEAR_QUOTA_RETENTION: Retention = Retention::Age(Duration::from_secs(10));

/// The interval at which the world records the newest revision.
const RECORD_INTERVAL: Duration = Duration::from_millis(20);

/// The error that an age may have, in addition to one [`RECORD_INTERVAL`].
const AGE_ERROR_MAX: Duration = Duration::from_millis(280);

/// Compactions by number are minutes apart, and a seed lasts seconds. So their clock runs this much faster.
const REVISIONS_SPEEDUP: u32 = 100;

/// The task in one run of a member.
struct Compactor {
    world: World,
    machine: MachineId,
    member: SimMember,
    clock: Clock,
    recorder: Recorder,
    /// The newest revision of the cluster, by the world's time.
    revisions: Arc<Mutex<BTreeMap<u64, i64>>>,
}

impl World {
    /// Lets the members compact until the world is over, if the seed has that switch.
    pub fn start_compactions(&self, recorder: &Recorder) {
        let Some(switch) = self.profile().switches.compaction else { return };
        let revisions = Arc::default();
        self.spawn(self.clone().record_revisions(Arc::clone(&revisions)).boxed());
        let world = self.clone();
        let recorder = recorder.clone();
        self.spawn_on_each_run(move |machine, member| {
            let clock = world.state().nodes[&machine].clock();
            let compactor = Compactor {
                world: world.clone(),
                machine,
                member,
                clock,
                recorder: recorder.clone(),
                revisions: revisions.clone(),
            };
            match switch {
                CompactionSwitch::Periodic(retention) => compactor.periodic(retention).boxed(),
                CompactionSwitch::NearQuota(bytes) => compactor.near_quota(bytes).boxed(),
            }
        });
    }

    async fn record_revisions(self, revisions: Arc<Mutex<BTreeMap<u64, i64>>>) {
        let mut newest = 0;
        while !self.is_over() {
            for member in self.machines().into_iter().filter_map(|id| self.member(id)) {
                newest = newest.max(member.reader().store().revision());
            }
            revisions.lock().insert(self.now(), newest);
            self.sleep(RECORD_INTERVAL).await;
        }
    }
}

impl Compactor {
    async fn periodic(self, retention: Retention) {
        let (speedup, sign) = match retention {
            Retention::Age(_) => (1, "compaction: by age"),
            Retention::Revisions(_) => (REVISIONS_SPEEDUP, "compaction: by number"),
        };
        let now = || self.clock.now() * speedup;
        let mut schedule = Schedule::new(retention, now());
        let has_catalog = self.world.random(2) == 0;
        while !self.world.is_over() {
            if let Retention::Age(age) = retention
                && schedule.needs_revision_times(now())
            {
                schedule
                    .record_revision_times(has_catalog.then(|| self.revision_times(age)), now());
            }
            let facts = periodic::Facts {
                revision: self.revision(),
                revision_time: now(),
                may_compact: self.member.status().is_leader,
            };
            if let Some(revision) = schedule.decide(facts, now())
                && self.compact(revision, retention, sign).await
            {
                schedule.record_compaction(revision);
            }
            self.world.sleep(schedule.poll_interval()).await;
        }
    }

    /// Revision times of which one record is true, and the other takes all history for old.
    fn revision_times(&self, age: Duration) -> RevisionTimes {
        let mut records = [self.revision_before(nanos(age)).min(self.revision()), self.revision()];
        records.rotate_left(self.world.random(2) as usize);
        let oldest_revision = self.member.reader().store().compact_revision().max(1);
        RevisionTimes { by_marks: records[0], by_uptime: records[1], oldest_revision }
    }

    async fn near_quota(self, quota_bytes: u64) {
        let store = self.member.reader().store();
        let mut policy = NearQuota::new(quota_bytes);
        while !self.world.is_over() {
            let facts = near_quota::Facts {
                revision: self.revision(),
                is_swept: store.is_swept(store.compact_revision()),
                in_use_bytes: self.member.reader().in_use_bytes(),
                may_compact: self.member.status().is_leader,
            };
            let step = policy.poll(facts, self.clock.now());
            let _hurry = (step == Step::HurrySweep).then(|| store.unpause());
            if let Step::Measure(question) = step {
                let view = store.view();
                let measure = move |bytes, revision_max: i64| {
                    let gain = view.compaction_freeing(bytes, revision_max.min(view.revision()));
                    Gain { revision: gain.revision, bytes: gain.bytes }
                };
                let action = question.decide(measure);
                policy.finish(action, self.clock.now());
                if let Action::Compact(revision) = action {
                    self.compact(revision, NEAR_QUOTA_RETENTION, "compaction: near the quota")
                        .await;
                }
            }
            self.world.sleep(near_quota::POLL_INTERVAL).await;
        }
    }

    /// Checks a compaction, and proposes it. True if the revision is compacted now.
    async fn compact(&self, revision: i64, retention: Retention, sign: &'static str) -> bool {
        let allowed = self.revision_max(retention);
        if revision > allowed {
            let what =
                format!("{} compacts {revision}, {retention:?} allows {allowed}", self.machine);
            self.world.record_error(format_args!("history is compacted early: {what}"));
        }
        // The request is a client of its own, outside the process, so that a kill leaves its outcome in the history as unknown.
        let mut client = Client::new(self.world.clone(), self.world.now(), self.recorder.clone());
        client.stay_at(self.machine);
        let (sender, answer) = oneshot::channel();
        self.world.spawn(async move { drop(sender.send(client.compact(revision).await)) }.boxed());
        let answer = answer.await;
        if answer == Ok(Ok(())) {
            self.world.record_fault(sign, revision);
        }
        matches!(answer, Ok(Ok(()) | Err(Failed::Rejected(_))))
    }

    /// The newest revision that may be compacted now.
    fn revision_max(&self, retention: Retention) -> i64 {
        let age = match retention {
            Retention::Revisions(count) => return self.revision() - count,
            Retention::Age(age) => nanos(age) * 1000 / self.world.clock_rates().1,
        };
        let now = self.world.now() + nanos(AGE_ERROR_MAX);
        let old_until = newest_time_with_age(age, now, &self.world.state().leaps);
        // The world records at intervals, so a record from before `old_until` may miss old writes. The next record has them all.
        let recorded =
            self.revisions.lock().range(old_until + 1..).next().map(|(_, revision)| *revision);
        recorded.unwrap_or_else(|| self.revision())
    }

    /// The newest revision of the cluster so many nanoseconds ago.
    fn revision_before(&self, age: u64) -> i64 {
        let then = self.world.now().saturating_sub(age);
        self.revisions.lock().range(..=then).next_back().map_or(0, |(_, revision)| *revision)
    }

    fn revision(&self) -> i64 {
        self.member.reader().store().revision()
    }
}

/// The newest time of the world at which a write can have been made that now has this age, or 0 if the run is too young.
///
/// A jump of a monotonic clock adds to the age of what was written before the jump, and of nothing else.
fn newest_time_with_age(age: u64, now: u64, jumps: &[ClockJump]) -> u64 {
    let mut time = now;
    let mut missing_age = age;
    for jump in jumps.iter().rev() {
        let since_jump = time - jump.at;
        if since_jump >= missing_age {
            break;
        }
        time = jump.at;
        missing_age = (missing_age - since_jump).saturating_sub(jump.by);
    }
    time.saturating_sub(missing_age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_ages_only_the_writes_before_it() {
        let jumps = [ClockJump { at: 90, by: 20 }];
        assert_eq!(newest_time_with_age(5, 100, &jumps), 95);
        assert_eq!(newest_time_with_age(25, 100, &jumps), 90);
        assert_eq!(newest_time_with_age(60, 100, &jumps), 60);
    }

    #[test]
    fn a_jump_in_a_young_run_does_not_make_writes_older_than_the_run_and_the_jump() {
        assert_eq!(newest_time_with_age(60, 20, &[ClockJump { at: 19, by: 20 }]), 0);
    }
}
