//! Builds the components of a member, each with the others that it uses.

use std::sync::{Arc, OnceLock};

use kvorum_policy::membership::tls_switch::Wait;
use kvorum_types::Incarnation;
use kvorum_wal::Log;
use tokio::sync::watch;

use crate::elections::Elections;
use crate::environment::{Clock, Environment, MemberSetup, Stop, Watchdog};
use crate::health::{ClusterClock, Deployments, Health, StartRecords};
use crate::leases::{Clocks, LeaseDeadlines, LeaseRequests, Leases};
use crate::member::components::{Components, Notifiers};
use crate::member::files::Directory;
use crate::member::files::formats::LAST_MEMBERS;
use crate::membership::Changes;
use crate::membership::autopilot::Pilot;
use crate::membership::witness::WitnessTasks;
use crate::raft::RaftMember;
use crate::reads::{ReadIndex, Reads};
use crate::snapshots::{Retention, Snapshots};
use crate::storage::{ApplierHandle, Backups, Budget, Repairs, Schedule, Transfers};
use crate::writes::{Proposals, Writer, is_in_new_cluster};

/// The components of a member that exist before Raft does.
pub(super) struct BaseComponents {
    pub(super) stop: Arc<Stop>,
    pub(super) notifiers: Notifiers,
    pub(super) log: Log,
    pub(super) incarnation: Incarnation,
    /// A random number for this run, never 0.
    pub(super) run_id: u64,
    pub(super) starts: Arc<StartRecords>,
    pub(super) proposals: Arc<Proposals>,
    pub(super) applier: ApplierHandle,
    pub(super) retention: Retention,
    pub(super) schedule: Arc<Schedule>,
    pub(super) transfers: Transfers,
}

pub(super) fn assemble<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    base: BaseComponents,
    raft: Arc<RaftMember<E>>,
) -> Components<E> {
    let BaseComponents { proposals, transfers, .. } = &base;
    let clock = &transfers.clock;
    let store = raft.reader.store();
    let budget = Budget::new(&raft.settings, setup.wal.left_bytes, store.clone(), clock.clone());
    let health = health(&raft, Arc::new(budget), &base);
    let budget = &health.budget;
    let reads = Arc::new(Reads::new(clock.clone(), raft.reader.applied().map(|at| at.index)));
    let writer = Arc::new(Writer {
        raft: raft.clone(),
        health: health.clone(),
        budget: budget.clone(),
        proposals: proposals.clone(),
        reads: reads.clone(),
        is_in_new_cluster: is_in_new_cluster(&raft),
    });
    let watchdog = Arc::new(Watchdog::new(clock.clone()));
    let elections = Arc::new(Elections::new(raft.clone(), health.clone(), watchdog));
    let changes = Arc::new(Changes {
        raft: raft.clone(),
        health: health.clone(),
        reads: reads.clone(),
        proposals: proposals.clone(),
        writer: writer.clone(),
        elections: elections.clone(),
        witness: witness_tasks(&writer),
        configure: Arc::default(),
    });
    let pilot = Arc::new(Pilot {
        raft: raft.clone(),
        health: health.clone(),
        peers: raft.peers.clone(),
        reads: reads.clone(),
        changes: changes.clone(),
        known_urls: Default::default(),
        tls_trial: Wait::Pending.into(),
        scale: Default::default(),
        turn: Default::default(),
    });
    let timeout = raft.request_timeout();
    let repairs =
        Repairs::new::<E::Runtime>(store.clone(), timeout, clock.clone(), raft.stop.clone());
    Components {
        read_index: Arc::new(ReadIndex {
            raft: raft.clone(),
            budget: budget.clone(),
            reads: reads.clone(),
            first_confirmed: OnceLock::new(),
            caught_up: watch::Sender::new(false),
        }),
        leases: leases(&raft, budget, &reads, &base),
        snapshots: snapshots(&raft, budget, Directory::of(setup), &base),
        backups: Backups::new(base.applier, base.transfers, repairs.clone()),
        budget: budget.clone(),
        proposals: base.proposals,
        notifiers: base.notifiers,
        raft,
        health,
        reads,
        writer,
        elections,
        changes,
        pilot,
        repairs,
    }
}

fn health<E: Environment>(
    raft: &Arc<RaftMember<E>>,
    budget: Arc<Budget>,
    base: &BaseComponents,
) -> Arc<Health<E>> {
    Arc::new(Health {
        raft: raft.clone(),
        peers: raft.peers.clone(),
        budget,
        peer_health: Default::default(),
        clocks: Default::default(),
        cluster_clock: ClusterClock::new(Clock::clone(&base.transfers.clock)),
        inbound: Default::default(),
        one_way: Default::default(),
        full_disks: Default::default(),
        standings: Default::default(),
        wait_reasons: Default::default(),
        candidacies: Default::default(),
        deployments: Deployments::new(raft.settings.autopilot.as_ref().map(|it| it.voters)),
        starts: base.starts.clone(),
        observers: base.transfers.observers.clone(),
    })
}

fn witness_tasks<E: Environment>(writer: &Arc<Writer<E>>) -> Arc<WitnessTasks<E>> {
    Arc::new(WitnessTasks {
        raft: writer.raft.clone(),
        health: writer.health.clone(),
        writer: writer.clone(),
        proven: Default::default(),
        lost: Default::default(),
        superseded: Default::default(),
    })
}

fn leases<E: Environment>(
    raft: &Arc<RaftMember<E>>,
    budget: &Arc<Budget>,
    reads: &Arc<Reads>,
    base: &BaseComponents,
) -> Arc<Leases<E>> {
    let clock = &base.transfers.clock;
    let notifier = base.notifiers.lease_deadlines.clone();
    let clocks = Clocks { elapsed: clock.clone(), awake: Clock::start::<E::Runtime>() };
    let deadlines = LeaseDeadlines::new(clocks, raft.reader.clone(), &raft.settings, notifier);
    Arc::new(Leases {
        raft: raft.clone(),
        budget: budget.clone(),
        reads: reads.clone(),
        proposals: base.proposals.clone(),
        deadlines: Arc::new(deadlines),
        requests: Arc::new(LeaseRequests::new(clock.clone())),
    })
}

fn snapshots<E: Environment>(
    raft: &Arc<RaftMember<E>>,
    budget: &Arc<Budget>,
    directory: Directory,
    base: &BaseComponents,
) -> Arc<Snapshots<E>> {
    Arc::new(Snapshots {
        raft: raft.clone(),
        budget: budget.clone(),
        applier: base.applier.clone(),
        schedule: base.schedule.clone(),
        retention: base.retention.clone(),
        transfers: base.transfers.clone(),
        save_members: Arc::new(move |members| directory.write(&LAST_MEMBERS, members)),
        feed: Arc::default(),
        incoming: Arc::default(),
    })
}
