//! Runs the members as the pods of a StatefulSet whose replicas change at any time, also together with a restart.
//!
//! As in Kubernetes, all surplus pods get their signal at once, a pod that dies while it terminates is not started again, and
//! its volume waits for the next pod of its name. The API server is slow, and sometimes down.
//!
//! A member that stops in order must not count for the quorum any more if it is surplus. In the end the pods, and only they, must
//! vote. That may need a command only if a fault has ended a surplus pod: the replicas are then raised, and lowered again.
//!
//! Faults are short, so a last shrink meets an outage that lasts. It must cost neither the quorum nor too many voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_consensus::{Autopilot, FatalError, Orchestrator};
use kvorum_policy::membership::scale_down::{Cause, Scale, ScaleError, Start};
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;

use super::autopilot::VOTERS_MIN;
use super::flags::peer_urls;
use super::node::Node;
use super::{MACHINES_MAX, World, nanos};
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

const REPLICAS_MAX: u64 = MACHINES_MAX as u64;

/// The interval at which the controller compares the pods with the replicas.
const SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// The last part of an outage of the API server.
const API_START_TIME: Duration = Duration::from_secs(2);

/// The time after which a terminating pod is killed.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The time in which the cluster has to reach its size once the faults are over.
const SCALED_WITHIN: Duration = Duration::from_secs(100);

/// The time for which an outage continues after the last shrink has begun.
const OUTAGE_TIME: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct StatefulSet {
    replicas: u64,
    /// The number of changes of the replicas.
    generation: u64,
    terminating: BTreeSet<MachineId>,
    /// The volumes without a pod.
    pub(super) volumes: BTreeMap<MachineId, Node>,
    /// The end of the API server's last outage.
    api_down_until: u64,
    /// True once a pod has gone that had no chance to leave the cluster.
    has_lost_pod: bool,
}

impl Orchestrator for World {
    fn scale(&self) -> BoxFuture<'_, Result<Scale, ScaleError>> {
        let reading = async {
            let StatefulSet { replicas, api_down_until, .. } = self.state().statefulset;
            let has_extra_pods = self.machines().iter().any(|id| id.0 > replicas);
            self.sleep(Duration::from_millis(self.random(300))).await;
            if self.now() < api_down_until {
                // An API server that starts refuses requests until it has loaded the permissions.
                let is_starting = self.now() + nanos(API_START_TIME) >= api_down_until;
                let cause = if is_starting { Cause::Denied } else { Cause::Unavailable };
                return Err(ScaleError { message: "it is down".to_owned(), cause });
            }
            let count = u32::try_from(replicas).expect("a few replicas");
            let (first, start) = match self.profile().switches.hides_first_ordinal {
                true => (0, Start::Unknown { has_extra_pods }),
                false => (1, Start::Exact),
            };
            Ok(Scale { prefix: "m".to_owned(), ordinals: first..first + count, start })
        };
        reading.boxed()
    }
}

impl World {
    /// Starts the controller, and an operator who changes the replicas until the faults are over.
    pub fn start_scaling(&self) {
        self.set_replicas(self.profile().member_count);
        self.spawn(self.clone().control().boxed());
        self.spawn(self.clone().rescale().boxed());
    }

    /// Waits until the cluster has its size, and deletes the volumes that are left.
    pub async fn finish_scaling(&self) {
        let replicas = self.replicas();
        let mut is_scaled = self.await_scale().await;
        let has_lost_pod = self.state().statefulset.has_lost_pod;
        if !is_scaled && has_lost_pod && !self.have_pods_quorum() {
            self.count_fault("scaling: taken back");
            self.set_replicas(REPLICAS_MAX);
            is_scaled = self.await_scale().await;
            self.set_replicas(replicas);
            is_scaled &= self.await_scale().await;
        }
        if !is_scaled {
            self.record_error(format_args!(
                "the voters do not follow the replicas: {replicas}, {:?}",
                self.roster()
            ));
        }
        let volumes = std::mem::take(&mut self.state().statefulset.volumes);
        volumes.values().filter_map(|node| node.member_id).for_each(|id| self.record_gone(id));
    }

    /// Lowers the replicas of a healthy cluster while a minority of its pods is down.
    pub async fn shrink_in_outage(&self) {
        self.state().statefulset.has_lost_pod = false;
        let before = 3 + self.random(REPLICAS_MAX - 2);
        self.set_replicas(before);
        self.finish_scaling().await;

        let after = 1 + self.random(before - 1);
        let pod = |_| MachineId(1 + self.random(after + 1));
        let down: BTreeSet<MachineId> = (0..(before - 1) / 2).map(pod).collect();
        self.record_fault("scaling: outage", format_args!("{down:?}"));
        down.iter().for_each(|id| self.kill(*id));
        // No leader can allow for a failure that it has not noticed yet. Some have time to remove the dead members.
        let timeout = self.profile().patience * self.profile().election_timeout;
        self.sleep(timeout * (2 + self.random(10) as u32)).await;
        self.set_replicas(after);
        self.sleep(OUTAGE_TIME).await;
        self.check_voters_left();

        down.iter().for_each(|id| self.start(*id));
        self.finish_scaling().await;
    }

    /// Checks that the running voters are a quorum, and that the voters are as many as a quorum of the replicas.
    fn check_voters_left(&self) {
        let runs = |id: &&MemberId| self.machine_of(**id).and_then(|it| self.member(it)).is_some();
        let needed = VOTERS_MIN.min(self.replicas() as usize / 2 + 1);
        for voters in self.newest_voters() {
            if voters.iter().filter(runs).count() <= voters.len() / 2 {
                self.record_error(format_args!("a shrink costs the quorum: {voters:?}"));
            }
            if voters.len() < needed {
                self.record_error(format_args!("a shrink leaves too few voters: {voters:?}"));
            }
        }
    }

    /// The flags of the Helm chart.
    pub(super) fn with_chart_flags(&self, autopilot: Autopilot) -> Autopilot {
        let pods = (1..=self.replicas()).map(MachineId);
        Autopilot {
            listed: pods.map(|id| (id.to_string(), peer_urls(id))).collect(),
            voters: MACHINES_MAX,
            may_start_empty: self.state().logs.applied.is_none(),
            ..autopilot
        }
    }

    pub(super) fn replicas(&self) -> u64 {
        self.state().statefulset.replicas
    }

    fn set_replicas(&self, replicas: u64) {
        self.record_fault("scaling: replicas", replicas);
        let set = &mut self.state().statefulset;
        set.replicas = replicas;
        set.generation += 1;
    }

    async fn rescale(self) {
        loop {
            self.sleep(Duration::from_millis(self.random(20_000))).await;
            if self.is_over() {
                return;
            }
            // Initial members with different lists do not bootstrap.
            if self.roster().is_empty() {
                continue;
            }
            self.set_replicas(1 + self.random(REPLICAS_MAX));
            if self.random(3) == 0 {
                self.delete_pod(MachineId(self.replicas()));
            }
            if self.random(8) == 0 {
                let time = Duration::from_millis(self.random(15_000));
                self.record_fault("scaling: API server down", format_args!("for {time:?}"));
                self.state().statefulset.api_down_until = self.now() + nanos(time);
            }
        }
    }

    async fn control(self) {
        loop {
            self.sleep(SYNC_INTERVAL).await;
            for id in (1..=REPLICAS_MAX).map(MachineId) {
                if id.0 > self.replicas() {
                    self.delete_pod(id);
                } else if !self.machines().contains(&id) {
                    let volume = self.state().statefulset.volumes.remove(&id);
                    let node = volume.unwrap_or_else(|| Node::new(id, self.profile()));
                    self.state().nodes.insert(id, Node { is_switched_off: false, ..node });
                    self.start(id);
                }
            }
        }
    }

    fn delete_pod(&self, id: MachineId) {
        if self.machines().contains(&id) && self.state().statefulset.terminating.insert(id) {
            self.change_node(id, |node| node.is_switched_off = true);
            self.spawn(self.clone().terminate(id).boxed());
        }
    }

    async fn terminate(self, id: MachineId) {
        self.record(format_args!("{id} gets SIGTERM"));
        let is_orderly = self.stop_in_order(id).await;
        self.kill(id);
        self.record(format_args!("the pod {id} is gone"));
        let mut state = self.state();
        let volume = state.nodes.remove_entry(&id);
        let set = &mut state.statefulset;
        set.volumes.extend(volume);
        set.terminating.remove(&id);
        set.has_lost_pod |= !is_orderly && id.0 > set.replicas;
    }

    /// False if a fault, or another change of the replicas, has kept the member from leaving.
    async fn stop_in_order(&self, id: MachineId) -> bool {
        let Some(member) = self.member(id) else { return false };
        let since = self.now();
        let generation = self.state().statefulset.generation;
        let leaving = member.clone();
        let leaving = self.run_on(id, async move { leaving.leave_if_surplus().await });
        let ended = SimRuntime::timeout(GRACE_PERIOD, leaving.boxed()).await;
        let failure = member.fatal().now_or_never();
        if matches!(failure, Some(FatalError::Removed)) {
            self.record_fault("scaling: left", id);
            return true;
        }
        let is_undisturbed = {
            let set = &self.state().statefulset;
            set.generation == generation && set.api_down_until < since
        };
        let is_orderly = matches!(ended, Ok(Some(()))) && failure.is_none() && is_undisturbed;
        if is_orderly && id.0 > self.replicas() {
            self.record_error(format_args!("a surplus member stops with its vote: {id}"));
        }
        is_orderly
    }

    /// True if the pods are a majority of each configuration that one of them knows.
    fn have_pods_quorum(&self) -> bool {
        self.machines().into_iter().for_each(|id| self.see_log(id));
        let configs = self.known_voters();
        !configs.is_empty()
            && configs.iter().all(|voters| {
                voters.iter().filter(|id| self.machine_of(**id).is_some()).count()
                    > voters.len() / 2
            })
    }

    /// False if the pods do not become the only members, and all of them voters, in time.
    async fn await_scale(&self) -> bool {
        let is_scaled = || {
            let pods = self.machines();
            let ids: BTreeSet<_> = pods.iter().filter_map(|id| self.member_id(*id)).collect();
            let agrees =
                |id: &MachineId| self.member(*id).is_some_and(|it| it.voters() == [ids.clone()]);
            pods.iter().map(|id| id.0).eq(1..=self.replicas())
                && pods.iter().all(agrees)
                && self.roster().iter().map(|it| it.id).collect::<BTreeSet<_>>() == ids
                && self.state().statefulset.terminating.is_empty()
        };
        let deadline = self.now() + nanos(SCALED_WITHIN);
        while !is_scaled() && self.now() < deadline {
            self.sleep(SYNC_INTERVAL).await;
        }
        is_scaled()
    }
}
