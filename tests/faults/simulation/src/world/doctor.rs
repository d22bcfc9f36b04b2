//! Runs the doctor as `kvorumctl` does, and records its findings for the checker, each with the truth.
//!
//! The truth comes from writes through every member before, during and after the examination.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use kvorum_checkers::doctor::{Event, Statements, Truth};
use kvorum_consensus::PROGRESS_CHECK_TIME_MAX;
use kvorum_machine as machine;
use kvorum_policy::doctor::{Answer, Diagnosis, Finding, Reply, State, Step, Writes, diagnose};
use kvorum_proto::admin::Severity;
use kvorum_proto::peer::ClusterView;
use openraft_rt::AsyncRuntime;

use super::handshake::Endpoint;
use super::network::Blocked;
use super::node::Node;
use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::profile::SILENCE_MAX;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The time limit of a view, as in `kvorumctl`.
const VIEW_TIME_MAX: Duration = Duration::from_secs(8);

/// A write without an answer in this time has failed. One that takes longer than the doctor waits is no clear success.
const WRITE_TIME_MAX: Duration = Duration::from_secs(4);

impl World {
    /// Has each member examine the cluster, and all of them together.
    pub async fn examine(&self) {
        let term = self.leaders_term();
        let running: Vec<_> =
            self.machines().into_iter().filter(|id| self.is_running(*id)).collect();
        let before = self.observe().await;
        let (during, answers) = join(self.observe(), self.survey()).await;
        let after = self.observe().await;
        let first = Truth { members_with_data: self.members_with_data(), ..before };
        let mut truth = [during, after].into_iter().fold(first, |one, other| Truth {
            writing: &one.writing & &other.writing,
            failing: &one.failing & &other.failing,
            faulty: &one.faulty | &other.faulty,
            ..one
        });
        // An election may lie between two of the writes. Writes have failed meanwhile, so the doctor may rightly say so.
        if self.leaders_term() != term {
            truth.writing.clear();
            // It may also name a sound member that had not answered the new leader yet.
            if self.leaders_term().is_some() {
                truth.faulty.clear();
            }
        }
        // A planned fault of a disk may stop a member just after the doctor has rightly seen the cluster recover.
        if running.iter().any(|id| !self.is_running(*id)) {
            truth.failing.clear();
        }
        if !truth.failing.is_empty() {
            self.count_fault(if truth.writing.is_empty() {
                "doctor: outage"
            } else {
                "doctor: partial outage"
            });
        }
        for asked in answers.iter().map(slice::from_ref).chain([&answers[..]]) {
            let event = Event::Examined(truth.clone(), Box::new(statements(asked)));
            self.state().doctor_events.push(event);
        }
    }

    /// Records each member's findings once the faults are over. A small cluster and a tight quota are no faults.
    pub async fn examine_healed(&self) {
        // Connections that a cut has silenced break only after this time.
        self.sleep(SILENCE_MAX).await;
        let is_by_design =
            |step: &Step| matches!(step, Step::AddVoters { .. } | Step::SetQuota { .. });
        for answer in self.survey().await {
            let mut findings = diagnose(&[answer]).findings;
            findings.retain(|finding| !finding.remedy.iter().any(is_by_design));
            findings.retain(|finding| !self.follows_from_location(finding));
            self.state().doctor_events.push(Event::Healed(describe(&findings)));
        }
    }

    /// True for a finding that the seed's choice of zones, of a location and of the voters must cause.
    pub(super) fn follows_from_location(&self, finding: &Finding) -> bool {
        if finding.kind == "voters-share-zone" {
            return true;
        }
        let Some(kind) = self.profile().switches.witness else { return false };
        let voter_count = self.roster().iter().filter(|member| !member.is_learner).count();
        match finding.kind {
            "witness-no-vote" => !voter_count.is_multiple_of(2),
            "witness-unusable" | "witness-pending" => !kind.is_sound(),
            "no-tolerance" => !kind.is_sound() && voter_count == 2,
            _ => false,
        }
    }

    /// The answers of all machines that give one.
    pub(super) async fn survey(&self) -> Vec<Answer> {
        let ask = async |id: MachineId| {
            let reply = self.ask_view(id).await?;
            let catch_ups = self.member(id).map(|member| member.catch_ups()).unwrap_or_default();
            Some(Answer { endpoint: id.to_string(), reply, catch_ups })
        };
        join_all(self.machines().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn ask_view(&self, id: MachineId) -> Option<Reply> {
        if !self.node_is(id, |node| node.is_up && !node.is_halted) {
            return None;
        }
        let Some(member) = self.member(id) else {
            return Some(Reply::Waiting { name: id.to_string(), reason: "it starts".to_owned() });
        };
        let asking = self.run_on(id, view(self.clone(), id, member));
        SimRuntime::timeout(VIEW_TIME_MAX, asking.boxed()).await.ok()?.map(Reply::View)
    }

    /// Writes through every member once.
    async fn observe(&self) -> Truth {
        let mut truth = Truth { faulty: self.faulty_members(), ..Truth::default() };
        let deadline = self.now() + nanos(PROGRESS_CHECK_TIME_MAX / 2);
        let statuses = self.machines().into_iter().filter_map(|id| Some(self.member(id)?.status()));
        let joining: BTreeSet<u64> =
            statuses.filter(|it| it.applied_index.is_none()).map(|it| it.id.0).collect();
        let write = async |id: MachineId| {
            let member = self.member(id)?.status().id;
            let run = self.group(id);
            let has_written = self.test_write(id, 0, WRITE_TIME_MAX).await.is_ok();
            if has_written && self.has_blocked_connections(id) {
                // Reads have a connection of their own, so they may hang while writes pass. The doctor may rightly report that.
                let reader = self.member(id)?;
                let reading = self.run_on(id, async move { reader.read_barrier().await });
                SimRuntime::timeout(PROGRESS_CHECK_TIME_MAX / 2, reading.boxed())
                    .await
                    .ok()??
                    .ok()?;
            }
            let is_same_run = self.group(id) == run && self.is_running(id);
            (is_same_run && (!has_written || self.now() <= deadline))
                .then_some((member.0, has_written))
        };
        for (id, has_written) in
            join_all(self.machines().into_iter().map(write)).await.into_iter().flatten()
        {
            let members = if has_written { &mut truth.writing } else { &mut truth.failing };
            members.insert(id);
        }
        // If the others write, a member that still waits for its first entry or snapshot is itself the reason why its writes fail.
        if !truth.writing.is_empty() {
            truth.faulty.extend(&joining & &truth.failing);
        }
        truth
    }

    /// True if a closed port has broken or silenced connections that a machine has opened. Those that the peer has opened for it
    /// may still work.
    fn has_blocked_connections(&self, id: MachineId) -> bool {
        let is_blocked = |to, how| self.state().links.blocked_since((id, to), how).is_some();
        self.machines()
            .into_iter()
            .any(|to| is_blocked(to, Blocked::Dropped) || is_blocked(to, Blocked::Refused))
    }

    fn leaders_term(&self) -> Option<u64> {
        Some(self.member(self.leader()?)?.status().term)
    }

    fn members_with_data(&self) -> BTreeSet<u64> {
        let state = self.state();
        let members_with_data =
            state.own_nodes().filter(|node| node.newest_entry() >= state.logs.applied);
        members_with_data.filter_map(|node| Some(node.member_id?.0)).collect()
    }

    pub(super) fn faulty_members(&self) -> BTreeSet<u64> {
        let state = self.state();
        let is_sound = |node: &Node| {
            let is_linked = node.resets_until <= self.now()
                && state.own_nodes().all(|other| state.links.is_flawless(node.id, other.id));
            let has_space = |it: &SimMember| !it.full_disks().contains(&it.status().id);
            let is_current =
                node.member.as_ref().is_some_and(has_space) && node.current_id().is_some();
            node.takes_part() && node.is_healthy() && is_current && is_linked && !node.is_unplugged
        };
        let faulty = state.own_nodes().filter(|node| !is_sound(node));
        let faulty = faulty.flat_map(|node| [node.member_id, node.hidden_id]).flatten();
        faulty
            .chain(state.logs.gone.iter().chain(state.logs.removed.iter()).copied())
            .map(|id| id.0)
            .collect()
    }
}

pub(super) fn describe(findings: &[Finding]) -> Vec<String> {
    let findings = findings.iter().map(Finding::to_proto);
    findings
        .map(|it| format!("{} {}: {}; mend: {}", it.kind, it.member, it.evidence, it.remedy))
        .collect()
}

async fn view(world: World, machine: MachineId, member: SimMember) -> ClusterView {
    let endpoint = &Endpoint::of(&world, machine, &member);
    let ask = |peer: machine::Member| async move {
        endpoint.ask(&peer, |_, member| async move { member.checked_report().await }).await
    };
    let reports = member.gather_reports(ask).await;
    let alarms = Vec::from_iter(member.reader().alarms().iter().copied());
    member.cluster_view(reports, &alarms)
}

fn statements(answers: &[Answer]) -> Statements {
    let Diagnosis { findings, writes, members, .. } = diagnose(answers);
    let critical = || findings.iter().filter(|it| it.severity == Severity::Critical);
    let failing = members.iter().filter(|it| matches!(it.state, State::NoLeader | State::Stalled));
    let steps = findings.iter().flat_map(|it| &it.remedy);
    let replaced = steps.filter(|it| matches!(it, Step::Replace { .. })).flat_map(Step::targets);
    Statements {
        asked: answers.iter().filter_map(|it| Some(it.view()?.member_id)).collect(),
        is_critical: critical().next().is_some(),
        blamed: critical()
            .flat_map(|it| &it.remedy)
            .flat_map(Step::targets)
            .map(|it| it.id)
            .collect(),
        replaced: replaced.map(|it| it.id).collect(),
        all_fail: writes == Writes::Fail,
        failing: failing.map(|member| member.id()).collect(),
        findings: describe(&findings),
    }
}
