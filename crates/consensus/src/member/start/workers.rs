//! Builds the workers that the embedding program runs, from those that the start has stepped by hand.

use std::sync::Arc;

use kvorum_machine::Machine;
use kvorum_mvcc::Maintainer;
use kvorum_types::Position;
use kvorum_wal::Log;

use super::startup_workers::StartupWorkers;
use crate::environment::{
    CHECKPOINT_WORKER, CommandTimer, Environment, FatalError, LOG_WRITER, Notifier, OnHang, Step,
    Worker, Workers,
};
use crate::member::background::store_step::StoreStep;
use crate::member::background::worker_steps::WorkerSteps;
use crate::member::components::Components;
use crate::reads::Reads;
use crate::snapshots::{Snapshots, retention};
use crate::storage::reclaim::Reclaimer;
use crate::storage::{Applied, Applier, ApplyListener, CheckpointPolicy};
use crate::writes::Proposals;

pub(super) fn build_workers<E: Environment>(
    components: &Components<E>,
    startup: StartupWorkers,
    machine: Machine,
    maintainer: Maintainer,
) -> Workers {
    let Components { raft, health, leases, elections, notifiers, .. } = components;
    let Snapshots { applier, schedule, transfers, budget, .. } = &*components.snapshots;
    raft.log.set_wakes(waker(&notifiers.writer), waker(&notifiers.reader));
    let steps = WorkerSteps {
        clock: transfers.clock.clone(),
        stop: raft.stop.clone(),
        log: raft.log.clone(),
        observers: transfers.observers.clone(),
    };
    let worker = |name, notifier: &Notifier, on_hang, step: Box<dyn FnMut() -> Step + Send>| {
        let stop = raft.stop.clone();
        let panicked = move |worker| stop.fail(FatalError::Panicked { worker });
        let timer = elections.watchdog.watch(name, on_hang);
        Worker::new(name, notifier.clone(), step, panicked).timed(timer)
    };
    let write = steps.writer(startup.writer, health.candidacies.clone());
    let apply = steps.applier(build_applier(components, machine));
    let mut store = StoreStep::new(maintainer, budget.clone(), schedule, &steps);
    let expire = steps.lease_deadlines(leases.deadlines.clone());
    let mut all = vec![
        worker(LOG_WRITER, &notifiers.writer, OnHang::Report, write),
        worker("kv-wal-read", &notifiers.reader, OnHang::Report, steps.reader(startup.reader)),
        worker("kv-apply", &notifiers.applier, OnHang::Report, apply),
        worker("kv-store", &notifiers.maintainer, OnHang::Stop, Box::new(move || store.step())),
        worker("kv-lease", &notifiers.lease_deadlines, OnHang::Report, expire),
    ];
    let reclaimer = Reclaimer::new(schedule.clone(), applier.clone(), raft.reader.store().clone());
    let step = startup.checkpointer.map(|it| steps.checkpointer(it, reclaimer));
    all.extend(
        step.map(|it| worker(CHECKPOINT_WORKER, &notifiers.checkpointer, OnHang::Report, it)),
    );
    notifiers.notify_all();
    Workers { all }
}

/// The clients of this member that wait for their writes and reads. They are notified of what the applier has done.
///
/// - `applied <= committed`: no client learns of an entry before `log` has it as committed.
struct Clients {
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
    log: Log,
}

impl ApplyListener for Clients {
    fn applied(&self, applied: Applied) {
        debug_assert!(
            self.log.committed().is_some_and(|committed| applied.last_index <= committed.index),
            "entry {} is applied, the commit index is {:?}",
            applied.last_index,
            self.log.committed()
        );
        self.proposals.applied(applied.outcomes, applied.newer_term, applied.since);
        self.reads.applied(applied.last_index);
    }

    fn installing(&self, end: Position) {
        self.proposals.fail_in_snapshot(end);
    }

    fn installed(&self, end: Position) {
        self.reads.applied(end.index);
    }
}

fn build_applier<E: Environment>(components: &Components<E>, mut machine: Machine) -> Applier {
    let Components { raft, proposals, reads, leases, repairs, notifiers, .. } = components;
    let Snapshots { applier, schedule, transfers, .. } = &*components.snapshots;
    machine.set_wake(waker(&notifiers.maintainer));
    let deadlines = leases.deadlines.clone();
    machine.set_lease_listener(Arc::new(move |events| deadlines.on_events(events)));
    let timer = CommandTimer::new(&transfers.observers, &transfers.clock);
    machine.set_command_observer(Box::new(timer));
    let log = raft.log.clone();
    // The log that earlier runs have left counts towards the next checkpoint.
    let latest = schedule.latest();
    Applier {
        machine,
        reader: raft.reader.clone(),
        handle: applier.clone(),
        own_run: (raft.id, raft.incarnation),
        policy: CheckpointPolicy {
            bytes_min: raft.settings.checkpoint_bytes,
            bytes: retention::bytes_behind(&log, latest.as_ref().map(|it| it.position.index)),
            last_bytes: latest.map_or(0, |info| info.bytes),
        },
        listener: Box::new(Clients { proposals: proposals.clone(), reads: reads.clone(), log }),
        schedule: schedule.clone(),
        clock: transfers.clock.clone(),
        stop: raft.stop.clone(),
        repairs: repairs.clone(),
        suspended: None,
    }
}

fn waker(notifier: &Notifier) -> Arc<dyn Fn() + Send + Sync> {
    let notifier = notifier.clone();
    Arc::new(move || notifier.notify())
}
