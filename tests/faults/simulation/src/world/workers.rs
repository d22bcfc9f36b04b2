//! The tasks that stand in for the threads of a member: its workers and its watch hub.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_consensus::{Step, Worker};
use kvorum_watch::Hub;
use openraft_rt::AsyncRuntime;
use tokio::sync::Notify;

use super::World;
use crate::machine_id::MachineId;
use crate::runtime::{SimRuntime, scheduler};
use crate::workload::connection::ClientWorld;

/// The name of the worker that writes manifests.
const CHECKPOINT_WORKER: &str = "kv-checkpoint";

/// Runs a worker's steps whenever it has work, with the delay of a disk between two steps.
pub(super) async fn run_worker(
    world: World,
    id: MachineId,
    mut worker: Worker,
    slow: Arc<AtomicU64>,
) {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    worker.notifier().on_notify(move || ring.notify_one());
    let (least, most) = world.profile().step_nanos;
    loop {
        let wait = slow.load(Ordering::Relaxed);
        if wait > 0 {
            SimRuntime::sleep(Duration::from_nanos(world.random(wait))).await;
        }
        worker.notifier().take();
        let step = worker.step();
        world.after_step(id);
        if worker.name == CHECKPOINT_WORKER {
            world.check_manifest(id);
        }
        match step {
            Step::Again => {
                let time = least + world.random((most - least).max(1));
                SimRuntime::sleep(Duration::from_nanos(time)).await;
            }
            Step::Wait(None) => rung.notified().await,
            Step::Wait(Some(time)) => {
                let _ = SimRuntime::timeout(time, rung.notified()).await;
            }
            Step::Stopped => return,
        }
    }
}

pub(super) async fn run_hub(world: World, id: MachineId, hub: Hub) {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    hub.set_wake(Arc::new(move || ring.notify_one()));
    loop {
        match hub.step(Duration::from_nanos(scheduler::now())) {
            kvorum_watch::Step::Again => SimRuntime::sleep(Duration::from_micros(20)).await,
            kvorum_watch::Step::Wait(None) => rung.notified().await,
            kvorum_watch::Step::Wait(Some(time)) => {
                let _ = SimRuntime::timeout(time, rung.notified()).await;
            }
            kvorum_watch::Step::Failed(error) => {
                return world.record_error(format_args!("the hub of {id} failed: {error}"));
            }
        }
    }
}
