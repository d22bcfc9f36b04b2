//! An operator who does what the doctor says, and nothing else, while no fault is repaired by itself.
//!
//! The operator may be hasty at first: ask one member only, and take each member for lost whose disk the doctor would give
//! up. The checkers of the history then find any acknowledged write that this has cost.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_checkers::doctor::Event;
use kvorum_consensus::Reconfiguration;
use kvorum_policy::doctor::{Finding, Step, Target, diagnose};
use kvorum_proto::entry::{CommandKind, Quota, QuotaChange, quota_change};
use kvorum_proto::peer::Resource;
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;
use prost::Message;

use super::World;
use super::doctor::describe;
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The number of diagnoses within which the findings have to end, and the pause after each.
const ROUNDS_MAX: u32 = 20;
const PAUSE: Duration = Duration::from_secs(4);

/// The time limit of a step. A command may have gone to a machine that stands still.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

const RULES: Reconfiguration = Reconfiguration { strict: true, learners_max: 2 };

impl World {
    /// Carries out remedies until there is no finding. The caller has the lock on membership changes.
    pub async fn follow_doctor(&self) {
        let mut left = Vec::new();
        for round in 0..ROUNDS_MAX {
            let mut answers = self.survey().await;
            if answers.iter().all(|answer| answer.view().is_none()) {
                // Without a list of members there are no steps to take.
                return;
            }
            let is_hasty = round == 0 && self.random(2) == 0;
            if is_hasty {
                answers = vec![answers.swap_remove(self.random(answers.len() as u64) as usize)];
            }
            let mut findings = diagnose(&answers).findings;
            findings.retain(|finding| !self.follows_from_location(finding));
            left = describe(&findings);
            self.record(format_args!("the doctor finds {left:?}"));
            if findings.is_empty() && !is_hasty {
                break;
            }
            if findings.iter().any(|finding| finding.kind == "cluster-split") {
                self.end_split_brain();
            }
            for member in self.destroyed_sides(&findings) {
                let _ =
                    SimRuntime::timeout(STEP_TIME_MAX, self.give_up(member, false).boxed()).await;
            }
            for step in findings.iter().flat_map(|finding| &finding.remedy) {
                let acting = self.carry_out(step, is_hasty).boxed();
                // After a failure the finding comes again.
                let _ = SimRuntime::timeout(STEP_TIME_MAX, acting).await;
            }
            self.sleep(PAUSE).await;
        }
        self.state().doctor_events.push(Event::Treated(left));
    }

    /// The doctor leaves the choice of a side to the operator, who keeps the side that has removed the other.
    fn end_split_brain(&self) {
        self.count_fault("remedy: choose a side");
        for id in self.machines() {
            let has_lost = self.member_id(id).is_some_and(|member| self.is_removed(member));
            match (has_lost, self.has_autopilot()) {
                (true, false) => self.destroy_machine(id),
                (true, true) => {}
                (false, _) => self.resume_or_start(id),
            }
        }
    }

    /// The members that a split brain has left on a destroyed machine. The remedy for a split brain ends with their replacement.
    fn destroyed_sides(&self, findings: &[Finding]) -> Vec<MemberId> {
        let is_split = |name: &str| {
            findings
                .iter()
                .any(|it| it.kind == "cluster-split" && it.member.as_deref() == Some(name))
        };
        let listed = self.roster().into_iter().filter(|it| is_split(&it.name));
        listed.map(|it| it.id).filter(|id| self.machine_of(*id).is_none()).collect()
    }

    async fn carry_out(&self, step: &Step, is_hasty: bool) {
        let machines = step.targets().iter().filter_map(|target| self.machine_for(target));
        let machines: Vec<MachineId> = machines.collect();
        let on_each = |sign, act: fn(&World, MachineId)| {
            self.count_fault(sign);
            machines.iter().for_each(|id| act(self, *id));
        };
        match step {
            Step::Start(_) => on_each("remedy: start", World::resume_or_start),
            Step::Connect(_) => {
                on_each("remedy: connect", |world, id| world.state().links.heal_at(id))
            }
            Step::CheckWitness(_) => on_each("remedy: check witness", |world, id| {
                world.location().repair(|troubled, _| troubled == id);
            }),
            Step::FreeSpace(_) => on_each("remedy: free space", World::free_space),
            Step::Restart(_) => on_each("remedy: restart", |world, id| {
                world.kill(id);
                world.resume_or_start(id);
            }),
            Step::Replace { member, is_learner, only_if_lost, .. } => {
                let can_start =
                    |id: &MachineId| self.node_is(*id, |node| node.forgot_up_to.is_none());
                if is_hasty || !only_if_lost || !machines.iter().any(can_start) {
                    self.give_up(MemberId(member.id), *is_learner).await;
                }
            }
            Step::AddVoters { has_autopilot } => self.add_voter(*has_autopilot).await,
            Step::SetQuota { prefix, limits } => self.set_quota(prefix.clone(), limits).await,
            Step::AwaitSnapshot(_) | Step::Manual(_) => {}
        }
    }

    /// A machine with autopilot that has lost its disk is known by its name only. A member that is listed and has never run has
    /// no name either, and the finding gives its peer URL.
    fn machine_for(&self, target: &Target) -> Option<MachineId> {
        let by_name = || self.machines().into_iter().find(|id| id.to_string() == target.name);
        let by_url = || {
            let listed = self.roster().into_iter().find(|it| it.id.0 == target.id)?;
            self.machine_at(listed.peer_urls.first().filter(|_| listed.name.is_empty())?)
        };
        self.machine_of(MemberId(target.id)).or_else(by_name).or_else(by_url)
    }

    /// A member that does not start for a full disk says so itself.
    fn resume_or_start(&self, id: MachineId) {
        self.set_halted(id, false);
        if !self.is_running(id) {
            self.free_space(id);
            self.on_disk(id, |disk| disk.clear_faults());
            self.start(id);
        }
    }

    fn free_space(&self, id: MachineId) {
        self.on_disk(id, |disk| disk.set_capacity(None));
        self.member(id).inspect(|member| member.set_disk_full(false));
    }

    async fn give_up(&self, member: MemberId, is_learner: bool) {
        let machine = self.machine_of(member);
        if !self.has_autopilot() {
            if self.remove(member, RULES).await {
                self.record_fault("remedy: replace", member);
                machine.into_iter().for_each(|id| self.destroy_machine(id));
                self.grow(is_learner, RULES).await;
            }
        } else if let Some(id) = machine.filter(|id| self.has_initial_member_besides(*id)) {
            self.record_fault("remedy: replace", member);
            self.empty_disk(id);
            self.start(id);
        }
    }

    /// A cluster with autopilot has its machines already, and the remedy is to run them. The doctor names only those that are members.
    async fn add_voter(&self, has_autopilot: bool) {
        if !has_autopilot {
            self.count_fault("remedy: add voters");
            return self.grow(false, RULES).await;
        }
        let members = self.roster();
        for id in self.machines().into_iter().filter(|id| !self.is_running(*id)) {
            if members.iter().all(|member| self.member_id(id) != Some(member.id)) {
                self.resume_or_start(id);
            }
        }
    }

    async fn set_quota(&self, prefix: Bytes, limits: &[(Resource, u64)]) {
        let Some(leader) = self.leader().and_then(|id| self.member(id)) else { return };
        self.count_fault("remedy: set quota");
        let limit = |resource| limits.iter().find(|it| it.0 == resource).map(|it| it.1);
        let quota = Quota {
            prefix,
            key_count_max: limit(Resource::Keys),
            live_bytes_max: limit(Resource::Bytes),
            history_bytes_max: limit(Resource::HistoryBytes),
        };
        let request = QuotaChange { change: Some(quota_change::Change::Set(quota)) };
        drop(leader.propose(CommandKind::Quota, request.encode_to_vec().into()).await);
    }
}
