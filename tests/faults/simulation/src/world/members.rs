//! Membership changes as an operator makes them: additions, removals and promotions, one after the other.
//!
//! A machine exists from the moment its member is listed until the member knows that it was removed and refuses to
//! start again, or until the operator, who has the answer to the removal, switches it off. Its member has the id of the
//! machine. For clusters with autopilot, see `autopilot`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{MemberChange, MemberChangeError, ProposeError, Reconfiguration};
use kvorum_machine as machine;
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::flags::peer_urls;
use super::node::Node;
use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::runtime::{SimRuntime, scheduler};
use crate::workload::connection::ClientWorld;

/// The largest number of machines.
pub const MACHINES_MAX: usize = 7;

/// The time to wait until a member that may have been added is listed.
const LISTED: Duration = Duration::from_secs(10);

/// The time in which the member list has to match the machines once the faults are over.
const SETTLED: Duration = Duration::from_secs(120);

/// The time limit for replacing a member whose machine is lost.
const REPLACED: Duration = Duration::from_secs(40);

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(100);

/// The number of attempts to promote a learner, and the pause between them.
const PROMOTIONS: (u32, Duration) = (10, Duration::from_millis(500));

/// The number of attempts to add or remove a member.
const ATTEMPTS: u32 = 3;

/// The longest time between the addition of a member and its start with the right flags, in milliseconds.
const INSTALLATION_MILLIS: u64 = 8_000;

/// Rules for removing a lost machine and replacing it, which must not wait for any member's health.
pub(super) const ANY_HEALTH: Reconfiguration = Reconfiguration { strict: false, learners_max: 1 };

/// The outcome of a membership change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Changed {
    Done,
    /// The change was refused and will not happen.
    Refused,
    /// The change may have happened, or may still happen.
    Unknown,
}

fn changed(
    answer: Result<Result<(), MemberChangeError>, oneshot::error::RecvError>,
) -> (Changed, String) {
    use ProposeError::{Stopped, Timeout, TimeoutConnectionLost, TimeoutLeaderFailed};
    match answer {
        Ok(Ok(())) => (Changed::Done, "done".to_owned()),
        // The member that was asked has stopped.
        Err(_) => (Changed::Unknown, "no answer".to_owned()),
        Ok(Err(error)) => {
            let is_unknown = matches!(
                error,
                MemberChangeError::Propose(
                    Timeout | TimeoutLeaderFailed | TimeoutConnectionLost | Stopped
                )
            );
            let changed = if is_unknown { Changed::Unknown } else { Changed::Refused };
            (changed, error.to_string())
        }
    }
}

impl World {
    /// The lock on membership changes, if it is free.
    pub fn try_operate(&self) -> Option<OwnedMutexGuard<()>> {
        self.shared.operator.clone().try_lock_owned().ok()
    }

    /// The member list of the running member that has applied most.
    pub fn roster(&self) -> Vec<machine::Member> {
        let state = self.state();
        let readers = state.own_nodes().filter_map(|node| Some(&node.connection.as_ref()?.reader));
        let newest = readers.max_by_key(|reader| reader.applied());
        newest.map(|reader| reader.members().to_vec()).unwrap_or_default()
    }

    /// Asks a random running member for a change.
    async fn change(&self, change: MemberChange, rules: Reconfiguration) -> Changed {
        self.wait_while_hands_off().await;
        let running: Vec<(MachineId, SimMember)> = {
            let state = self.state();
            let nodes = state.own_nodes();
            nodes.filter_map(|node| Some((node.id, node.member.clone()?))).collect()
        };
        let place = self.random(running.len().max(1) as u64) as usize;
        let Some((via, member)) = running.into_iter().nth(place) else { return Changed::Refused };
        self.record(format_args!("{via} is asked for {change:?}, strict: {}", rules.strict));
        self.state().answered.requested(&change, rules.strict);
        let ((answer, answered), asked) = (oneshot::channel(), change.clone());
        let asking = async move {
            let _ = answer.send(member.change_members(asked, rules).await.map(drop));
        };
        self.spawn_on(via, asking.boxed());
        let (changed, words) = changed(answered.await);
        self.record(format_args!("{via} answers the change: {words}"));
        match changed {
            Changed::Done => self.state().answered.answered(&change),
            Changed::Refused => self.state().answered.refused(&change),
            Changed::Unknown => {}
        }
        changed
    }

    /// Adds a member, and tries again if that fails.
    pub async fn grow(&self, is_learner: bool, rules: Reconfiguration) {
        for _ in 0..ATTEMPTS {
            if self.add(is_learner, rules).await.is_some() {
                return;
            }
            self.sleep(PROMOTIONS.1).await;
        }
    }

    /// Removes a member, and tries again if that fails. Its machine may be switched off as soon as the answer is there.
    pub async fn retire(&self, id: MachineId, rules: Reconfiguration) {
        for _ in 0..ATTEMPTS {
            if self.remove(id.assigned_member(), rules).await {
                if self.random(2) == 0 {
                    self.destroy_machine(id);
                }
                return;
            }
            self.sleep(PROMOTIONS.1).await;
        }
    }

    /// Starts a new member: at once, after a while, or with the wrong flags first.
    fn install(&self, id: MachineId) {
        self.state().nodes.insert(id, Node::new(id, self.profile()));
        let (world, way) = (self.clone(), self.random(4));
        let time = Duration::from_millis(self.random(INSTALLATION_MILLIS));
        let starting = async move {
            match way {
                0 => world.start_with_wrong_flags(id, time).await,
                1 | 2 => world.sleep(time).await,
                _ => {}
            }
            world.start(id);
        };
        self.spawn(starting.boxed());
    }

    pub(super) fn new_machine_id(&self) -> MachineId {
        let mut state = self.state();
        state.last_id += 1;
        MachineId(state.last_id)
    }

    /// The machine of a member.
    pub(super) fn machine_of(&self, id: MemberId) -> Option<MachineId> {
        self.machines().into_iter().find(|machine| self.member_id(*machine) == Some(id))
    }

    /// Adds a member and gives it a machine. None if the member was not listed.
    pub async fn add(&self, is_learner: bool, rules: Reconfiguration) -> Option<MachineId> {
        let id = self.new_machine_id();
        let change =
            MemberChange::Add { id: id.assigned_member(), peer_urls: peer_urls(id), is_learner };
        if self.change(change, rules).await == Changed::Refused {
            return None;
        }
        let deadline = self.now() + nanos(LISTED);
        while self.now() < deadline {
            if self.roster().iter().any(|member| member.id == id.assigned_member()) {
                self.install(id);
                return Some(id);
            }
            self.sleep(LOOK).await;
        }
        self.record(format_args!("{id} is not listed, so it gets no machine"));
        None
    }

    /// Promotes a learner, if there is one that is ready soon.
    pub async fn promote(&self, rules: Reconfiguration) {
        let (times, pause) = PROMOTIONS;
        for _ in 0..times {
            let learner = self.roster().into_iter().find(|it| it.is_learner && !it.is_observer);
            let Some(id) = learner.map(|member| member.id) else { return };
            if self.change(MemberChange::Promote { id }, rules).await == Changed::Done {
                return;
            }
            self.sleep(pause).await;
        }
    }

    /// Removes a member, and returns true if that was answered. Its machine is removed once the member knows.
    pub async fn remove(&self, id: MemberId, rules: Reconfiguration) -> bool {
        let is_news = self.state().removals.insert(id);
        let changed = self.change(MemberChange::Remove { id }, rules).await;
        if is_news && changed == Changed::Refused {
            self.state().removals.remove(&id);
        }
        changed == Changed::Done
    }

    /// True if a voter other than `id` has started and stays. Without one, a removal leaves no member to join.
    pub fn has_started_voter_besides(&self, id: MachineId) -> bool {
        let roster = self.roster();
        let mut voters = roster.iter().filter(|it| !it.is_learner && !it.client_urls.is_empty());
        voters.any(|voter| {
            self.machine_of(voter.id).is_some_and(|other| other != id) && !self.is_removal(voter.id)
        })
    }

    /// True if any one machine can be lost with its data: other members hold everything that it helped to commit, and
    /// will proceed to. A removal that nobody has refused may still take effect, so its member does not count.
    pub fn can_spare_one(&self) -> bool {
        let (machines, roster) = (self.machines(), self.roster());
        machines.iter().for_each(|id| self.see_log(*id));
        let configs = self.known_voters();
        let removals = self.state().removals.clone();
        let has_machine = |id: &MemberId| self.machine_of(*id).is_some();
        let count_min = 3 + usize::from(self.state().may_have_witness());
        let is_large =
            |voters: &BTreeSet<MemberId>| voters.difference(&removals).count() >= count_min;
        !configs.is_empty()
            && configs.iter().all(|voters| is_large(voters) && voters.iter().all(has_machine))
            && roster.iter().all(|member| has_machine(&member.id))
    }

    /// Destroys a member's machine and puts a new member in its place. A member with autopilot is left to help itself.
    pub async fn replace(&self, lost: MachineId, rules: Reconfiguration) {
        if self.has_autopilot() {
            return self.start(lost);
        }
        self.destroy_machine(lost);
        self.state().replacement_count += 1;
        self.replace_member(lost.assigned_member(), rules).await;
    }

    /// Destroys a machine while the operator replaces another one. Its replacement waits for that.
    pub fn lose_second(&self, lost: MachineId, rules: Reconfiguration) {
        self.destroy_machine(lost);
        self.state().replacement_count += 1;
        let world = self.clone();
        let replacing = async move {
            let _operator = world.shared.operator.lock().await;
            world.replace_member(lost.assigned_member(), rules).await;
        };
        self.spawn(replacing.boxed());
    }

    async fn replace_member(&self, lost: MemberId, rules: Reconfiguration) {
        let deadline = self.now() + nanos(REPLACED);
        let may_be_listed = || {
            let roster = self.roster();
            roster.is_empty() || roster.iter().any(|member| member.id == lost)
        };
        while may_be_listed() && self.now() < deadline {
            self.remove(lost, rules).await;
            self.sleep(LOOK).await;
        }
        let mut new = None;
        while new.is_none() && self.now() < deadline {
            new = self.add(false, rules).await;
            self.sleep(LOOK).await;
        }
        let has_vote = |id: MachineId| {
            let id = id.assigned_member();
            let leader = self.leader().and_then(|leader| self.member(leader));
            leader.is_some_and(|leader| leader.voters().iter().all(|voters| voters.contains(&id)))
        };
        while !new.is_some_and(has_vote) && self.now() < deadline {
            self.sleep(LOOK).await;
        }
        self.state().replacement_count -= 1;
    }

    /// True if a member may report that it was removed.
    pub(super) fn is_removal(&self, id: MemberId) -> bool {
        self.state().removals.contains(&id)
    }

    /// True if any member has applied the removal of a member.
    pub(super) fn is_removed(&self, id: MemberId) -> bool {
        self.state().logs.removed.contains(&id)
    }

    /// Destroys a member's machine with its data.
    pub fn destroy_machine(&self, id: MachineId) {
        self.kill(id);
        let node = self.state().nodes.remove(&id);
        self.record(format_args!("{id} and its machine are destroyed"));
        node.filter(|node| !node.is_apart)
            .and_then(|node| node.member_id)
            .into_iter()
            .for_each(|id| self.record_gone(id));
    }

    /// Waits until the member list matches the machines, every voter votes, and one with the highest priority leads.
    /// Without autopilot, removes members without a machine. To be called once the faults are over.
    pub async fn settle(&self) -> Result<(), String> {
        let settling = async {
            let _operator = self.shared.operator.lock().await;
            while !self.is_settled().await {
                self.sleep(LOOK).await;
            }
        };
        let settled = SimRuntime::timeout(SETTLED, settling.boxed()).await;
        settled.map_err(|_| {
            let roster: Vec<String> = self.roster().iter().map(machine_member).collect();
            let leader = self.leader();
            let describe = |id| (id, self.member_id(id), self.member(id).is_some());
            let machines: Vec<_> = self.machines().into_iter().map(describe).collect();
            let voters = leader.and_then(|id| self.member(id)).map(|member| member.voters());
            format!("listed: {roster:?}, machines: {machines:?}, led by {leader:?}: {voters:?}")
        })
    }

    async fn is_settled(&self) -> bool {
        let Some((id, leader)) = self.leader().and_then(|id| Some((id, self.member(id)?))) else {
            return false;
        };
        let (passed, has_passed) = oneshot::channel();
        let (asked, group) = (leader.clone(), self.group(id));
        let asking = async move {
            let _ = passed.send(asked.read_barrier().await.is_ok());
        };
        scheduler::spawn_in(group, asking.boxed());
        if !matches!(has_passed.await, Ok(true)) {
            return false;
        }
        let roster = leader.reader().members();
        let machines = self.machines();
        if let Some(gone) = roster.iter().find(|member| self.machine_of(member.id).is_none()) {
            if !self.has_autopilot() {
                self.remove(gone.id, ANY_HEALTH).await;
            }
            return false;
        }
        let voting = roster.iter().filter(|member| !member.is_learner);
        let voting: BTreeSet<MemberId> = voting.map(|member| member.id).collect();
        let priority = |id: MachineId| self.profile().switches.priority_of(id);
        let will_vote = |member: &&machine::Member| {
            !member.is_learner || (self.profile().auto_promote && !member.is_observer)
        };
        let mut candidates =
            roster.iter().filter(will_vote).filter_map(|member| self.machine_of(member.id));
        candidates.all(|other| priority(other) <= priority(id))
            && machines.len() == roster.len()
            && self.is_witness_settled(&voting)
            && leader.voters() == [voting]
            && self.has_autopilot_finished(&roster)
            && self.are_voters_spread(&roster)
    }
}

fn machine_member(member: &machine::Member) -> String {
    let kind = if member.is_learner { "learner" } else { "voter" };
    format!("{} ({kind}, {:?}, {:?})", member.id, member.name, member.peer_urls)
}
