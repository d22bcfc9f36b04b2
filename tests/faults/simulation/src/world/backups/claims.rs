//! A **claim** is a state that an uploader has called restorable. Whatever happens later, it must restore that cluster's data.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_backup::{Choice, Point, Saved, Selection, Target, TimelineId, fetch};

use crate::backups::{Keys, keys_at, keys_of};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::{SimMember, World, nanos};

/// The number of timelines that a cluster may have begun beside its first. Their histories count up from the first one's.
const BRANCHES_MAX: u64 = 100;

/// The number of random claims that are restored, beside the last ones of each timeline. Two writers meet at those.
const RANDOM_COUNT: usize = 6;
const LAST_COUNT: usize = 2;

/// The time in which a calm cluster has to save its state. An outage of the bucket may still last for a part of it.
const CATCH_UP_ELECTIONS: u32 = 60;

#[derive(Clone)]
pub(super) struct Claim {
    pub(super) timeline: TimelineId,
    pub(super) point: Point,
    /// None if the member had compacted the revision, or could not read it.
    keys: Option<Arc<Keys>>,
}

impl World {
    /// True if the member on a machine runs on a copy of another member's disk.
    pub(super) fn is_copy(&self, id: MachineId) -> bool {
        let is_successor = self.state().backups.predecessor.is_some();
        (self.shared.parent.is_some() && !is_successor) || self.node_is(id, |node| node.is_apart)
    }

    /// Records a claim of a member whose state has this `history`.
    pub(super) fn record_claim(
        &self,
        id: MachineId,
        member: &SimMember,
        history: u64,
        saved: &Saved,
    ) {
        let bucket = self.bucket();
        let name = saved.full.to_string();
        let folder = name.split_once('/').and_then(|(folder, _)| TimelineId::parse(folder));
        let timeline = folder.expect("a full backup is in the folder of a timeline");
        let point = saved.state.point;
        let branch = timeline.history.wrapping_sub(history);
        if branch > BRANCHES_MAX {
            self.record_error(format_args!("a cluster uploads to a former timeline: {timeline}"));
        } else if branch > 0 && !bucket.has_second_writer.load(Ordering::Relaxed) {
            self.record_error(format_args!(
                "a cluster leaves its timeline for nothing: {timeline}"
            ));
        }
        let keys = keys_at(&member.reader().store().view(), point.revision).map(Arc::new);
        let claim = Claim { timeline, point, keys };
        let is_same =
            |it: &Claim| (it.timeline, it.point, &it.keys) == (timeline, point, &claim.keys);
        if !bucket.claims.lock().iter().any(is_same) {
            self.record_fault("backups: saved", format_args!("{id}: {timeline} at {point:?}"));
            bucket.claims.lock().push(claim.clone());
        }
        if self.node_is(id, |node| node.is_apart) {
            return;
        }
        // A leader that was paused may report its claim after its successor.
        let order = |it: &Claim| (it.point.revision, it.point.index);
        let now = self.now();
        let backups = &mut self.state().backups;
        backups.claimed_at = now;
        if backups.newest_claim.as_ref().is_none_or(|newest| order(newest) <= order(&claim)) {
            backups.newest_claim = Some(claim);
        }
    }

    /// Waits until the leader calls its present state restorable. False, and wrong, if it does not.
    pub(super) async fn await_saved(&self) -> bool {
        let since = self.now();
        let deadline = since + nanos(CATCH_UP_ELECTIONS * self.profile().election_timeout);
        while self.now() < deadline {
            self.sleep(Duration::from_millis(100)).await;
            let leader = self.leader().and_then(|id| self.member(id));
            let revision = leader.map(|member| member.reader().store().revision());
            let backups = &self.state().backups;
            let saved = backups.newest_claim.as_ref().map(|claim| claim.point.revision);
            if backups.claimed_at > since && revision.is_some() && saved == revision {
                return true;
            }
        }
        self.record_error("the backups do not catch up");
        false
    }

    pub(super) fn check_claims(&self) {
        let claims = self.bucket().claims.lock().clone();
        let is_near_end = |at: &usize| {
            let later = claims[at + 1..].iter().filter(|it| it.timeline == claims[*at].timeline);
            later.count() < LAST_COUNT
        };
        let is_drawn = || self.random(claims.len() as u64) < RANDOM_COUNT as u64;
        for at in (0..claims.len()).filter(|at| is_near_end(at) || is_drawn()) {
            self.check_claim(&claims[at]);
        }
    }

    fn check_claim(&self, Claim { timeline, point, keys }: &Claim) {
        let selection = Selection {
            timeline: Choice::Named(timeline.to_string()),
            target: Target::Revision(point.revision),
            now: self.unix_seconds(),
            drops_history: self.random(2) == 0,
            ..Selection::default()
        };
        match fetch(&self.calm_bucket(), &selection, Arc::new(|_, _| {})) {
            Ok(state) if keys.as_ref().is_none_or(|keys| **keys == keys_of(&state)) => {
                self.count_fault("backups: claim restored");
            }
            Ok(_) => self.record_error(format_args!(
                "a restorable revision has other data: {timeline} at {point:?}"
            )),
            Err(error) => self.record_error(format_args!(
                "a restorable revision cannot be restored: {timeline} at {point:?}: {error}"
            )),
        }
    }
}
