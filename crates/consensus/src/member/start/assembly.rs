//! Assembles a member from its log, its state and its settings: the contexts that its tasks share, and its workers.
//!
//! ```text
//! Parts (log, checkpoints, bells) -> Assembly (queues, leases, applier) -> engine -> Shared, Workers
//! ```

use std::sync::Arc;

use kvorum_machine::{self as machine, Machine};
use kvorum_mvcc::Maintainer;
use kvorum_types::{Incarnation, MemberId, Position};
use kvorum_wal::Log;
use tokio::sync::watch;

use super::startup_workers::StartupWorkers;
use crate::environment::{
    Bell, Clock, CommandTimer, Environment, FatalError, LOG_WRITER, OnHang, Settings, Start, Step,
    Stop, Watchdog, Worker, Workers,
};
use crate::health::{
    Doubts, FullDisks, HealthContext, Inbound, OneWayLinks, PeerHealth, Standings, StartRecords,
};
use crate::leases::{LeaseContext, LeaseDeadlines, LeaseRequests};
use crate::member::background::clients::Clients;
use crate::member::background::store_step::StoreStep;
use crate::member::background::worker_steps::WorkerSteps;
use crate::member::components::Shared;
use crate::membership::autopilot::PilotContext;
use crate::membership::autopilot::known_urls::KnownUrls;
use crate::membership::{ChangeContext, Configure, RemovalMarker};
use crate::peers::list_file::PeerList;
use crate::peers::messages::vote_from_log;
use crate::peers::{Addresses, OwnHistory, Peers};
use crate::raft::adapters::Voters;
use crate::raft::{Confirmations, Engine, EngineView, LeadershipTracker, Progress, RaftMember};
use crate::reads::{CatchUp, ReadContext, Reads};
use crate::snapshots::last_members::LastMembers;
use crate::snapshots::{Retention, SnapshotContext, retention};
use crate::storage::reclaim::Reclaimer;
use crate::storage::{
    Applier, ApplierHandle, Backups, Budget, CheckpointPolicy, Repairs, Schedule, Transfers,
};
use crate::writes::{Proposals, WriteContext};

/// The bells that wake the workers.
#[derive(Clone, Default)]
pub(super) struct Bells {
    pub(super) writer: Bell,
    pub(super) reader: Bell,
    pub(super) applier: Bell,
    pub(super) maintainer: Bell,
    pub(super) checkpointer: Bell,
    pub(super) lease_deadlines: Bell,
}

impl Bells {
    fn ring_all(&self) {
        let Bells { writer, reader, applier, maintainer, checkpointer, lease_deadlines } = self;
        for bell in [writer, reader, applier, maintainer, checkpointer, lease_deadlines] {
            bell.ring();
        }
    }
}

/// The parts of a member that exist before its engine.
pub(super) struct Parts {
    pub(super) stop: Arc<Stop>,
    pub(super) bells: Bells,
    pub(super) log: Log,
    pub(super) incarnation: Incarnation,
    /// A random number for this run, never 0.
    pub(super) run_id: u64,
    pub(super) history: Arc<OwnHistory>,
    /// True if the log has neither a vote nor an entry.
    pub(super) is_unused: bool,
    pub(super) starts: Arc<StartRecords>,
    pub(super) known_urls: Arc<KnownUrls>,
    pub(super) schedule: Arc<Schedule>,
    pub(super) transfers: Transfers,
    /// The entry that makes this member the only one of its cluster, if it is still to be applied.
    pub(super) forced: Option<Position>,
}

/// The parts that the storage of the engine and the tasks share.
pub(super) struct Assembly {
    pub(super) clock: Arc<Clock>,
    pub(super) voters: Arc<Voters>,
    pub(super) proposals: Arc<Proposals>,
    pub(super) reads: Arc<Reads>,
    pub(super) lease_deadlines: Arc<LeaseDeadlines>,
    pub(super) lease_requests: Arc<LeaseRequests>,
    pub(super) applier: ApplierHandle,
    pub(super) reader: machine::MachineReader,
    pub(super) addresses: Arc<Addresses>,
    pub(super) retention: Retention,
    last_members: LastMembers,
    pub(super) budget: Arc<Budget>,
    pub(super) repairs: Repairs,
}

impl Assembly {
    pub(super) fn new<E: Environment>(
        start: &Start<E::Transport>,
        peer_list: PeerList,
        parts: &Parts,
        machine: &Machine,
    ) -> Assembly {
        let settings = &start.settings;
        let clock = parts.transfers.clock.clone();
        let proposals = Proposals::new::<E::Runtime>(
            settings.id,
            parts.incarnation,
            settings.limits,
            start.pool.clone(),
            parts.log.clone(),
            clock.clone(),
        );
        let reader = machine.reader();
        let applied = machine.applied().map(|applied| applied.index);
        let retention = Retention::new(parts.log.clone(), &parts.transfers, settings);
        let lease_deadlines = LeaseDeadlines::new(
            clock.clone(),
            reader.clone(),
            settings.lease_checkpoint_interval,
            settings.election_timeout,
            parts.bells.lease_deadlines.clone(),
        );
        let (store, timeout) = (reader.store().clone(), settings.request_timeout());
        let listed = settings.autopilot.as_ref().map(|it| it.listed.clone()).unwrap_or_default();
        let budget = Budget::new(settings, start.wal.left_bytes, store.clone(), clock.clone());
        let assembly = Assembly {
            repairs: Repairs::new::<E::Runtime>(store, timeout, clock.clone(), parts.stop.clone()),
            voters: Arc::new(Voters::new(
                settings.id,
                parts.log.vote().as_ref().map(vote_from_log),
            )),
            proposals: Arc::new(proposals),
            reads: Arc::new(Reads::new(clock.clone(), applied)),
            lease_deadlines: Arc::new(lease_deadlines),
            lease_requests: Arc::new(LeaseRequests::new(clock.clone())),
            clock,
            applier: ApplierHandle::new(parts.bells.applier.clone()),
            addresses: Arc::new(
                Addresses::new(Some(reader.clone()), peer_list).with_listed(listed),
            ),
            reader,
            retention,
            last_members: LastMembers::of(start),
            budget: Arc::new(budget),
        };
        let (proposals, reads) = (assembly.proposals.clone(), assembly.reads.clone());
        let lease_requests = assembly.lease_requests.clone();
        parts.stop.on_stop(move || {
            proposals.stop();
            reads.stop();
            lease_requests.stop();
        });
        assembly
    }

    /// True if there are other members that may have seen this one. Before the first entry is applied, only the
    /// operator's list names others.
    fn has_others(&self, me: MemberId) -> bool {
        let members = self.reader.members();
        match members.is_empty() {
            true => self.addresses.known().iter().any(|id| *id != me),
            false => members.iter().any(|member| member.id != me),
        }
    }

    pub(super) fn build_contexts<E: Environment>(
        &self,
        start: Start<E::Transport>,
        parts: &Parts,
        engine: (Engine<E::Runtime>, Arc<Peers<E::Transport>>),
    ) -> Arc<Shared<E>> {
        let removal_marker = RemovalMarker::new(start.disk.clone(), &start.data_dir);
        let raft = Arc::new(self.raft_member::<E>(start.settings, parts, engine));
        let health = Arc::new(HealthContext {
            raft: raft.clone(),
            peer_health: PeerHealth::default(),
            inbound: Inbound::default(),
            one_way: OneWayLinks::default(),
            full_disks: FullDisks::default(),
            standings: Standings::default(),
            doubts: Doubts::default(),
            candidacies: Arc::default(),
            starts: parts.starts.clone(),
            observers: self.applier.observers.clone(),
        });
        let (reads, proposals) = (self.reads.clone(), self.proposals.clone());
        let (applier, transfers) = (self.applier.clone(), parts.transfers.clone());
        let (bells, repairs) = (parts.bells.clone(), self.repairs.clone());
        let changes = Arc::new(ChangeContext {
            health: health.clone(),
            reads: reads.clone(),
            proposals: proposals.clone(),
            transfers: transfers.clone(),
            configure: Configure::default(),
            removal_marker,
        });
        Arc::new(Shared {
            reading: Arc::new(ReadContext {
                health: health.clone(),
                reads: reads.clone(),
                catch_up: CatchUp::default(),
            }),
            writing: Arc::new(WriteContext {
                health: health.clone(),
                proposals: proposals.clone(),
            }),
            piloting: Arc::new(PilotContext::new(changes.clone(), parts.known_urls.clone())),
            changes,
            leasing: Arc::new(LeaseContext {
                raft: raft.clone(),
                reads,
                proposals,
                lease_deadlines: self.lease_deadlines.clone(),
                lease_requests: self.lease_requests.clone(),
            }),
            backups: Backups::new(applier.clone(), transfers.clone(), repairs.clone()),
            repairs,
            snapshots: Arc::new(SnapshotContext {
                raft,
                applier,
                schedule: parts.schedule.clone(),
                retention: self.retention.clone(),
                transfers,
                last_members: self.last_members.clone(),
                feed: Arc::default(),
                incoming: Arc::default(),
            }),
            health,
            ring_all: Box::new(move || bells.ring_all()),
        })
    }

    fn raft_member<E: Environment>(
        &self,
        settings: Settings,
        parts: &Parts,
        engine: (Engine<E::Runtime>, Arc<Peers<E::Transport>>),
    ) -> RaftMember<E> {
        let (engine, peers) = engine;
        let is_admitted =
            !parts.is_unused && parts.forced.is_none() && !self.has_others(settings.id);
        RaftMember {
            incarnation: parts.incarnation,
            view: EngineView::new(settings.id, engine.clone()),
            settings,
            engine,
            log: parts.log.clone(),
            reader: self.reader.clone(),
            budget: self.budget.clone(),
            peers,
            history: parts.history.clone(),
            voters: self.voters.clone(),
            leadership: LeadershipTracker::new(self.clock.clone()),
            confirmations: Confirmations::default(),
            progress: Progress::default(),
            stop: parts.stop.clone(),
            watchdog: Watchdog::new(self.clock.clone()),
            admitted: watch::Sender::new(is_admitted),
        }
    }
}

fn ring(bell: &Bell) -> Arc<dyn Fn() + Send + Sync> {
    let bell = bell.clone();
    Arc::new(move || bell.ring())
}

/// Makes the workers that the embedding program runs, from those that the start has stepped by hand.
pub(super) fn build_workers<E: Environment>(
    shared: &Arc<Shared<E>>,
    parts: &Parts,
    startup: StartupWorkers,
    mut machine: Machine,
    maintainer: Maintainer,
    assembly: &Assembly,
) -> Workers {
    let bells = &parts.bells;
    parts.log.set_wakes(ring(&bells.writer), ring(&bells.reader));
    machine.set_wake(ring(&bells.maintainer));
    let lease_deadlines = assembly.lease_deadlines.clone();
    machine.set_lease_listener(Arc::new(move |events| lease_deadlines.on_events(events)));
    let observers = assembly.applier.observers.clone();
    machine.set_command_observer(Box::new(CommandTimer::new(&observers, &assembly.clock)));
    let (settings, latest) = (&shared.settings, parts.schedule.latest());
    let latest_index = latest.as_ref().map(|info| info.position.index);
    let applier = Applier {
        machine,
        reader: assembly.reader.clone(),
        handle: assembly.applier.clone(),
        own_run: (settings.id, parts.incarnation),
        listener: Box::new(Clients {
            proposals: assembly.proposals.clone(),
            reads: assembly.reads.clone(),
            log: parts.log.clone(),
        }),
        schedule: parts.schedule.clone(),
        policy: CheckpointPolicy {
            bytes_min: settings.checkpoint_bytes,
            bytes: retention::bytes_behind(&parts.log, latest_index),
            last_bytes: latest.map_or(0, |info| info.bytes),
        },
        clock: assembly.clock.clone(),
        stop: parts.stop.clone(),
        repairs: assembly.repairs.clone(),
        suspended: None,
    };
    let StartupWorkers { writer, reader, checkpointer, .. } = startup;
    let (clock, log) = (assembly.clock.clone(), parts.log.clone());
    let workers = WorkerSteps { clock, stop: parts.stop.clone(), log, observers };
    let worker = |name, bell: &Bell, on_hang, step: Box<dyn FnMut() -> Step + Send>| {
        let stop = parts.stop.clone();
        let panicked = move |worker| stop.fail(FatalError::Panicked { worker });
        let worker = Worker::new(name, bell.clone(), step, panicked);
        worker.timed(shared.watchdog.watch(name, on_hang))
    };
    let budget = assembly.budget.clone();
    let mut store = StoreStep::new(maintainer, budget, &parts.schedule, &workers);
    let store = Box::new(move || store.step());
    let (report, stop) = (OnHang::Report, OnHang::Stop);
    let deadlines = workers.lease_deadlines(assembly.lease_deadlines.clone());
    let writer = workers.writer(writer, shared.candidacies.clone());
    let mut all = vec![
        worker(LOG_WRITER, &bells.writer, report, writer),
        worker("kv-wal-read", &bells.reader, report, workers.reader(reader)),
        worker("kv-apply", &bells.applier, report, workers.applier(applier)),
        worker("kv-store", &bells.maintainer, stop, store),
        worker("kv-lease", &bells.lease_deadlines, report, deadlines),
    ];
    all.extend(checkpointer.into_iter().map(|checkpointer| {
        let (applier, store) = (assembly.applier.clone(), assembly.reader.store().clone());
        let step = workers
            .checkpointer(checkpointer, Reclaimer::new(parts.schedule.clone(), applier, store));
        worker("kv-checkpoint", &bells.checkpointer, report, step)
    }));
    bells.ring_all();
    Workers { all }
}
