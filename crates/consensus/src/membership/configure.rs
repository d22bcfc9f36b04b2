//! The leader's task that keeps openraft's configuration in line with the members: it takes the steps of `config_diff`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_machine as machine;
use kvorum_proto::entry::{CommandKind, MemberPromote};
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use openraft::entry::RaftPayload;
use openraft::{ChangeMembers, Precondition};
use prost::Message;
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::ChangeContext;
use super::config_diff::{ConfigDiff, Step};
use crate::elections::transfer;
use crate::environment::Environment;
use crate::health::peer_health;
use crate::peers::messages::{Membership, Node, Payload, StoredMembership};
use crate::raft::progress;

/// Wakes the task that changes the configuration, and serializes membership changes.
#[derive(Default)]
pub(crate) struct Configure {
    wake: Notify,
    one_at_a_time: Mutex<()>,
    /// Number of membership changes that were requested from this member and are not answered yet.
    unanswered: AtomicUsize,
    /// True once this member is removed, and the others can do without it.
    is_released: AtomicBool,
}

/// Guard for a requested membership change. Held until the change is answered.
pub(crate) struct PendingChange<'a>(&'a Configure);

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        self.0.unanswered.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Configure {
    /// Reports that the members have changed.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Locks out other membership changes. Held while a change is checked and appended to the log, so that the next one
    /// is checked against its result; and during a step, so that no step follows members that are outdated.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.one_at_a_time.lock().await
    }

    /// Registers a requested membership change. The guard is to be held until the change is answered.
    pub(crate) fn register_change(&self) -> PendingChange<'_> {
        self.unanswered.fetch_add(1, Ordering::AcqRel);
        PendingChange(self)
    }

    /// Records that this member is removed, and that the others can do without it.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Release);
    }

    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    /// True if every membership change requested from this member is answered.
    pub(crate) fn has_answered_all(&self) -> bool {
        self.unanswered.load(Ordering::Acquire) == 0
    }
}

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<ChangeContext<E>>) {
    let mut kept_up = BTreeMap::new();
    let following = async {
        loop {
            let called = Box::pin(shared.configure.wake.notified());
            drop(E::timeout(shared.interval(shared.settings.heartbeat_interval), called).await);
            while take_next_step(&shared).await {}
            if shared.settings.auto_promote && shared.settings.autopilot.is_none() {
                promote(&shared, &mut kept_up).await;
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(following)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// openraft's configuration, if this member leads and may change it now.
pub(crate) fn committed_config<E: Environment>(
    shared: &ChangeContext<E>,
) -> Option<Arc<StoredMembership>> {
    let term = shared.view.leading_term()?;
    let applied = shared.reader.applied()?;
    shared.view.settled_membership().filter(|_| applied.term == term)
}

/// Takes the next step. False if there is none, or if it is not possible now.
async fn take_next_step<E: Environment>(shared: &ChangeContext<E>) -> bool {
    let _turn = shared.configure.lock().await;
    let Some((stored, step)) = next(shared) else { return false };
    take_step(shared, &stored, step).await
}

fn next<E: Environment>(shared: &ChangeContext<E>) -> Option<(Arc<StoredMembership>, Step)> {
    let stored = committed_config(shared)?;
    let members = shared.reader.members();
    let membership = stored.membership();
    let diff = ConfigDiff { me: shared.settings.id.0, membership, members: &members };
    let step = diff.step(is_heard(shared), keeps_up(shared))?;
    Some((stored, step))
}

fn is_heard<E: Environment>(shared: &ChangeContext<E>) -> impl Fn(u64) -> bool + '_ {
    |id| progress::is_heard(shared, MemberId(id), shared.settings.election_timeout)
}

/// True for a member that can be counted on for a majority: it has all entries from an election timeout ago.
fn keeps_up<E: Environment>(shared: &ChangeContext<E>) -> impl Fn(u64) -> bool + '_ {
    |id| progress::keeps_up(shared, MemberId(id), shared.settings.election_timeout)
}

/// Asks the other voters now, and returns true if those that respond are a majority after the step. A voter that responded
/// a moment ago may be gone.
async fn keeps_quorum<E: Environment>(
    shared: &ChangeContext<E>,
    stored: &StoredMembership,
    step: &Step,
) -> bool {
    let (members, membership) = (shared.reader.members(), stored.membership());
    let diff = ConfigDiff { me: shared.settings.id.0, membership, members: &members };
    let changed = match *step {
        Step::Remove(id) if diff.is_voter(id) => id,
        Step::Promote(id) if !keeps_up(shared)(id) => id,
        _ => return true,
    };
    let others = membership.voter_ids().filter(|other| ![changed, diff.me].contains(other));
    let answers = peer_health::ask(shared, &others.map(MemberId).collect::<Vec<_>>()).await;
    let responds = |other| other == diff.me || answers.contains_key(&MemberId(other));
    if diff.is_voter(changed) { diff.can_lose(changed, responds) } else { diff.can_gain(responds) }
}

/// Takes a step. False if that is not possible now.
async fn take_step<E: Environment>(
    shared: &ChangeContext<E>,
    stored: &StoredMembership,
    step: Step,
) -> bool {
    tracing::info!("{step}");
    let taking = async {
        match &step {
            Step::TransferLeadership => {
                transfer(shared, None).await.map_err(|error| error.to_string())
            }
            Step::Finish => {
                let none = ChangeMembers::AddVoterIds(BTreeSet::new());
                let finished = shared.engine.change_membership(none, false).await;
                finished.map(drop).map_err(|error| error.to_string())
            }
            Step::UpdateUrls(id, node) => {
                let moved = ChangeMembers::SetNodes(BTreeMap::from([(*id, node.clone())]));
                let moved = shared.engine.change_membership(moved, false).await;
                moved.map(drop).map_err(|error| error.to_string())
            }
            _ if !keeps_quorum(shared, stored, &step).await => {
                Err("too few of the other voters respond".to_owned())
            }
            Step::Remove(_) | Step::Add(..) | Step::Promote(_) => {
                append(shared, stored, &step).await
            }
        }
    };
    let time_limit = 2 * shared.settings.election_timeout;
    match E::timeout(time_limit, Box::pin(taking)).await {
        // The change is committed. The metrics may show it a moment later.
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::debug!(error, "cannot change the Raft configuration now, will retry");
            false
        }
        Err(_) => false,
    }
}

async fn append<E: Environment>(
    shared: &ChangeContext<E>,
    stored: &StoredMembership,
    step: &Step,
) -> Result<(), String> {
    let membership = stored.membership();
    let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
    let mut nodes: BTreeMap<u64, Node> =
        membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
    match step {
        Step::Remove(id) => {
            voters.remove(id);
            nodes.remove(id);
        }
        Step::Add(id, node) => {
            nodes.insert(*id, node.clone());
        }
        Step::Promote(id) => {
            voters.insert(*id);
        }
        Step::Finish | Step::UpdateUrls(..) | Step::TransferLeadership => {}
    }
    check_step(membership, &voters, step);
    let membership = Membership::new(vec![voters], nodes).map_err(|error| error.to_string())?;
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
    let appended = shared.engine.append_membership(membership, Payload::blank(), [unchanged]).await;
    appended.map(drop).map_err(|error| error.to_string())
}

/// Checks that every quorum of `voters` overlaps every quorum of the configuration before the step (Raft thesis 4.1).
fn check_step(before: &Membership, voters: &BTreeSet<u64>, step: &Step) {
    assert!(before.get_joint_config().len() <= 1, "{step:?} from the joint configuration {before}");
    let changed_count = voters.symmetric_difference(&before.voter_ids().collect()).count();
    assert!(changed_count <= 1 && !voters.is_empty(), "{step:?} turns {before} into {voters:?}");
}

/// Promotes learners that have kept up with the leader for an election timeout.
async fn promote<E: Environment>(
    shared: &ChangeContext<E>,
    kept_up: &mut BTreeMap<MemberId, Duration>,
) {
    let Some(leader) = shared.voted_leader().filter(|leader| shared.is_me(leader.id)) else {
        return kept_up.clear();
    };
    let now = shared.leadership.now();
    let members = shared.reader.members();
    let keeping_up = |member: &&machine::Member| {
        member.is_learner && !member.is_observer && keeps_up(shared)(member.id.0)
    };
    let since = |member: &machine::Member| kept_up.get(&member.id).copied().unwrap_or(now);
    *kept_up = members.iter().filter(keeping_up).map(|m| (m.id, since(m))).collect();
    let ready = kept_up.iter().find(|(_, since)| now - **since >= shared.settings.election_timeout);
    let Some((id, _)) = ready else { return };
    tracing::info!(member = %id, "promoting a learner that keeps up with the leader");
    let request = MemberPromote { member_id: id.0 }.encode_to_vec().into();
    let kind = CommandKind::MemberPromote;
    let proposed = shared.proposals.propose_as_leader(leader.term, kind, request).await;
    if let Err(error) = proposed {
        tracing::debug!(%error, "the learner was not promoted, will retry");
    }
    kept_up.clear();
}
