//! One run of a member, as the executable makes it: its identity, its start, its tasks, and the error that ends it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_checkers::cluster::Observation;
use kvorum_consensus::{
    Autopilot, Clock, FatalError, Identity, MemberSetup, MisplacedLog, NotStarted, ProposeError,
    Settings, StartError, is_cured_by_restart,
};
use kvorum_machine::CommandError;
use kvorum_pool::BufferPool;
use kvorum_proto::entry::{CommandKind, MemberAttributes, MemberObserve};
use kvorum_wal::OpenError;
use kvorum_watch::Hub;
use openraft_rt::AsyncRuntime;
use prost::Message;

use super::disk_layout::DATA_DIR;
use super::handshake::Endpoint;
use super::node::Node;
use super::workers::{run_hub, run_worker};
use super::{CLUSTER, SimMember, World, excuse};
use crate::machine_id::MachineId;
use crate::profile::Profile;
use crate::runtime::{SimRuntime, scheduler};
use crate::workload::administrator::WithUsers;
use crate::workload::connection::{ClientWorld, MemberConnection, Served};

const POOL_BYTES: usize = 1 << 20;

/// The time after which a member that stopped because it was removed is started once more. It has to refuse, or with
/// autopilot to join again.
const STARTED_AGAIN: Duration = Duration::from_millis(50);

/// The retry interval of a member that could not announce its client URLs.
const TOLD_AGAIN: Duration = Duration::from_millis(100);

impl Node {
    fn settings(&self, identity: Identity, profile: &Profile) -> Settings {
        let mut settings =
            Settings::new(identity.member, identity.cluster, identity.initial_members);
        settings.initialise = identity.initialise;
        settings.peer_urls = self.advertised_urls();
        settings.health_interval = profile.health_interval;
        settings.auto_promote = profile.auto_promote;
        settings.pre_vote = profile.pre_vote;
        settings.leader_priority = profile.switches.priority_of(self.name);
        settings.heartbeat_interval = profile.heartbeat_interval;
        settings.election_timeout = profile.election_timeout_of(self.id);
        settings.catchup_entries = profile.catchup_entries;
        settings.catchup_bytes = profile.catchup_bytes;
        settings.checkpoint_bytes = profile.checkpoint_bytes;
        settings.lease_checkpoint_interval = profile.lease_checkpoint_interval;
        // A machine that stands still for a minute is not a hanging disk.
        settings.step_time_max = Duration::from_secs(3600);
        settings
    }

    /// The monotonic clock of the current run.
    pub fn clock(&self) -> Clock {
        let group = self.group;
        let leapt = self.leapt.clone();
        Clock::new(move || {
            scheduler::shown(group) + Duration::from_nanos(leapt.load(Ordering::Relaxed))
        })
    }

    pub fn start_with(
        &self,
        identity: Identity,
        autopilot: Option<Autopilot>,
        world: &World,
    ) -> MemberSetup<Endpoint> {
        let profile = world.profile();
        let endpoint = Endpoint {
            machine: self.id,
            me: identity.member,
            cluster: identity.cluster,
            election_timeout: profile.election_timeout_of(self.id),
            world: world.clone(),
        };
        MemberSetup {
            settings: Settings {
                autopilot,
                witness: world.witness_settings(self.id),
                ..self.settings(identity, profile)
            },
            disk: Arc::new(self.disk.clone()),
            data_dir: PathBuf::from(DATA_DIR),
            wal_dir: self.configured_wal_dir().to_owned(),
            mvcc: profile.mvcc.clone(),
            wal: profile.wal.clone(),
            transport: Arc::new(endpoint),
            pool: BufferPool::new(POOL_BYTES),
            clock: Some(self.clock()),
        }
    }
}

impl World {
    pub(super) async fn run_member(&self, id: MachineId) {
        let mut autopilot = self.autopilot_of(id);
        if self.profile().switches.scales {
            autopilot = autopilot.map(|it| self.with_chart_flags(it));
        }
        let autopilot = autopilot.as_ref();
        let (member, workers) = match self.open(id, autopilot).await {
            Ok(opened) => opened,
            Err(why) => return self.not_started(id, why),
        };
        self.deploy(id, &member, autopilot);
        let slow = self.state().nodes.get(&id).map(|node| node.slow.clone()).unwrap_or_default();
        for worker in workers.all {
            drop(SimRuntime::spawn(run_worker(self.clone(), id, worker, slow.clone())));
        }
        if autopilot.is_none() && member.status().cluster != CLUSTER {
            // Neither peers nor clients reach a member of another cluster.
            self.record(format_args!("{id} runs as a member of another cluster"));
        } else {
            self.serve(id, &member);
        }
        let failure = member.fatal().await;
        if let Some((autopilot, directory)) = autopilot.zip(self.directory(id)) {
            directory.record_failure(autopilot, &failure);
        }
        self.failed(id, &failure);
    }

    /// Opens the ports of a member for its peers and its clients.
    fn serve(&self, id: MachineId, member: &SimMember) {
        let (profile, reader) = (self.profile(), member.reader().clone());
        let hub = Hub::new(reader.store().clone(), profile.hub.clone());
        let repairs = member.repairs().clone();
        hub.set_repair_check(Box::new(move |revision| repairs.outcome(revision)));
        drop(SimRuntime::spawn(run_hub(self.clone(), id, hub.clone())));
        let member_id = member.status().id;
        self.record(format_args!("{id} runs as {member_id}"));
        self.record_observation(id, Observation::Started);
        self.count_decisions(id, member);
        if profile.switches.scales {
            member.set_orchestrator(Box::new(self.clone()));
        }
        let name = self.name_of(id);
        let is_observer = profile.switches.is_observer(name, profile.member_count);
        // Only backups tell two clusters apart by their history.
        let history_mark = profile.switches.backups.map_or(0, |_| 1 + self.random(u64::MAX));
        drop(SimRuntime::spawn(announce(member.clone(), name, is_observer, history_mark)));
        self.start_uploads(id, member);
        let served: Arc<dyn Served> = match profile.switches.has_users {
            true => Arc::new(WithUsers(member.clone())),
            false => Arc::new(member.clone()),
        };
        self.change_node(id, |node| {
            let closed = node.closed.subscribe();
            node.connection = Some(MemberConnection { id: member_id, served, reader, hub, closed });
            node.member = Some(member.clone());
            node.is_forced = false;
        });
        if self.node_is(id, |node| node.rot.is_some()) {
            self.record_error(format_args!("{id} starts on a log that is damaged in its middle"));
        }
    }

    pub(super) fn explains_start(&self, id: MachineId, error: &StartError) -> bool {
        match error {
            StartError::Log(error) if MisplacedLog::is_in(error) => {
                self.node_is(id, |node| node.has_wrong_wal_dir)
            }
            StartError::Removed => self.may_be_removed(id),
            StartError::Log(OpenError::Corrupt { .. }) => self.record_rot_found(id),
            StartError::NoSnapshot(_) if self.is_corrupt(id) => true,
            StartError::Fatal(error) if self.corruption_explains(id, error) => true,
            _ => self.may_fail(id) && excuse::explains_start(error),
        }
    }

    fn not_started(&self, id: MachineId, why: NotStarted) {
        let why = match why {
            // The cluster does not list the member.
            NotStarted::Discovery(_) => NotStarted::Member(StartError::Removed),
            why => why,
        };
        let is_removed = matches!(why, NotStarted::Member(StartError::Removed));
        match why {
            NotStarted::Member(error) => {
                self.record_refusal(id, error.to_string(), self.explains_start(id, &error));
            }
            // The member has no log, and the cluster knows that it had one.
            why => self.record_refusal(id, format!("{why:?}"), self.node_is(id, |it| it.is_wiped)),
        }
        self.end_run(
            id,
            move |world| if is_removed { world.destroy_machine(id) } else { world.kill(id) },
        );
    }

    pub(super) fn record_refusal(&self, id: MachineId, why: String, is_excused: bool) {
        self.record_exit(id, is_excused, format_args!("does not start: {why}"));
        self.record_observation(id, Observation::StartFailed { why, is_excused });
    }

    fn failed(&self, id: MachineId, failure: &FatalError) {
        let is_excused = match failure {
            FatalError::Removed => self.may_be_removed(id),
            FatalError::Log(_) if self.node_is(id, |node| node.rot.is_some()) => true,
            FatalError::Outdated { .. } => self.node_is(id, |it| it.is_put_back || it.is_wiped),
            FatalError::LogLost { .. } => self.has_lost_log(id),
            FatalError::SplitBrain(_) => self.shared.parent.is_some(),
            // It has no data yet, and looks for its cluster again.
            FatalError::NotAdmitted => self.has_autopilot(),
            _ if self.corruption_explains(id, failure) => true,
            _ => self.may_fail(id) && excuse::explains_stop(failure),
        };
        self.record_exit(id, is_excused, format_args!("stops: {failure}"));
        self.record_observation(id, Observation::Stopped { why: failure.to_string(), is_excused });
        let starts_again = match self.has_autopilot() {
            true => is_cured_by_restart(failure),
            false => matches!(failure, FatalError::Removed),
        };
        self.end_run(id, move |world| {
            world.kill(id);
            if !starts_again {
                return;
            }
            let then = world.clone();
            let starting = async move {
                then.sleep(STARTED_AGAIN).await;
                then.start(id);
            };
            world.spawn(starting.boxed());
        });
    }

    /// True if the operator has asked to remove the member on a machine, or the autopilot has removed a member.
    fn may_be_removed(&self, id: MachineId) -> bool {
        let Some(member) = self.member_id(id) else { return false };
        self.is_removal(member) || (self.has_autopilot() && self.is_removed(member))
    }

    /// True if the member on a machine has had another disk under its id. With autopilot a joining member is given the id of a
    /// predecessor that has not announced itself yet.
    fn has_lost_log(&self, id: MachineId) -> bool {
        let is_gone = self.member_id(id).is_some_and(|it| self.state().logs.gone.contains(&it));
        // In a second world, that predecessor may still run in the first.
        let may_inherit_id =
            self.shared.parent.is_some() && self.has_autopilot() && !self.has_log(id);
        is_gone || may_inherit_id || self.node_is(id, |node| node.is_wiped || node.is_unmounted)
    }

    /// Marks the corruption in a member's log as found. False if there is none.
    pub(super) fn record_rot_found(&self, id: MachineId) -> bool {
        let mut state = self.state();
        let rot = state.nodes.get_mut(&id).and_then(|node| node.rot.as_mut());
        rot.is_some_and(|rot| {
            rot.is_found = true;
            true
        })
    }

    /// Records why a run of a member ended, among the events and for the checker.
    fn record_exit(&self, id: MachineId, is_excused: bool, why: fmt::Arguments<'_>) {
        if is_excused {
            self.record(format_args!("{id} {why}"));
        } else {
            self.record_error(format_args!("{id} {why}"));
        }
    }

    /// Ends the current run of a member from a task outside of it.
    fn end_run(&self, id: MachineId, end: impl FnOnce(&World) + Send + 'static) {
        let (world, group) = (self.clone(), self.group(id));
        let ending = async move {
            if world.group(id) == group {
                end(&world);
            }
        };
        self.spawn(ending.boxed());
    }
}

/// Announces the member's name and client URLs to the cluster, as every member does once it runs. An observer declares
/// itself before that, or the autopilot would promote it.
async fn announce(member: SimMember, id: MachineId, is_observer: bool, history_mark: u64) {
    if is_observer {
        declare_observer(&member).await;
    }
    let member_id = member.status().id;
    let client_urls = vec![format!("http://{id}:2379")];
    let attributes = MemberAttributes {
        member_id: member_id.0,
        name: id.to_string(),
        client_urls: client_urls.clone(),
        history_mark,
    };
    let request = attributes.encode_to_vec();
    let is_known = || {
        let members = member.reader().members();
        members.iter().any(|known| known.id == member_id && known.client_urls == client_urls)
    };
    while !is_known() {
        let proposed = member.propose(CommandKind::MemberAttributes, request.clone().into()).await;
        if matches!(proposed, Err(ProposeError::Stopped)) {
            return;
        }
        SimRuntime::sleep(TOLD_AGAIN).await;
    }
    while member.raise_new_cluster().await.is_err() && !member.is_stopped() {
        SimRuntime::sleep(TOLD_AGAIN).await;
    }
}

/// Returns when the member is an observer, or a voter, or has stopped.
async fn declare_observer(member: &SimMember) {
    let id = member.status().id;
    while !member.is_stopped() {
        let members = member.reader().members();
        if members.iter().any(|own| own.id == id && (own.is_observer || !own.is_learner)) {
            return;
        }
        let request = MemberObserve { member_id: id.0 }.encode_to_vec().into();
        let declared = member.propose(CommandKind::MemberObserve, request).await;
        if matches!(declared, Ok(_) | Err(ProposeError::Command(CommandError::MemberNotLearner))) {
            return;
        }
        SimRuntime::sleep(TOLD_AGAIN).await;
    }
}
