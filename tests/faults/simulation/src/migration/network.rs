//! The unreliable way of a migration's requests, and the faults that are aimed at its steps.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_policy::migration::StepResult;
use openraft_rt::AsyncRuntime;
use tokio::sync::oneshot;

use crate::faults::{self, Fault, Kind};
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The time limit of a call, as in the client.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(5);
/// The longest time by which a request outlives its call.
pub(super) const LATE_MAX: Duration = Duration::from_secs(15);
/// The interval at which tasks look for work.
pub(super) const TICK: Duration = Duration::from_millis(50);

/// The faults of the world that occur in a migration. None loses a member for good.
pub(super) const FAULTS: [Kind; 9] = [
    Kind::Kill,
    Kind::PowerLoss,
    Kind::PowerLossEverywhere,
    Kind::Pause,
    Kind::Isolation,
    Kind::OneWayCut,
    Kind::Partition,
    Kind::ClockRate,
    Kind::LeaderMove,
];

/// One request in this many meets each kind of trouble. Those that stop or start a side's writes are hit more often.
pub(super) const DATA_ODDS: u64 = 150;
pub(super) const CONTROL_ODDS: u64 = 8;

/// True once in `odds` times, until the faults are over.
pub(super) fn strikes(world: &World, odds: u64) -> bool {
    !world.is_over() && world.random(odds) == 0
}

pub(super) fn up_to(world: &World, time: Duration) -> Duration {
    Duration::from_micros(world.random(time.as_micros() as u64))
}

/// Sends a request, which outlives its caller. None: it has failed or timed out, and may be applied or not.
pub(super) async fn call<T: Send + 'static>(
    world: &World,
    odds: u64,
    request: impl Future<Output = Option<T>> + Send + 'static,
) -> Option<T> {
    let is_hit =
        |kind| strikes(world, odds).then(|| world.record_fault(kind, "of the migration")).is_some();
    let delay = if is_hit("late request") {
        CALL_TIME_MAX + up_to(world, LATE_MAX)
    } else if is_hit("slow request") {
        up_to(world, CALL_TIME_MAX)
    } else if is_hit("lost request") {
        return None;
    } else {
        up_to(world, Duration::from_millis(10))
    };
    let (reply, replied) = oneshot::channel();
    let delivering = async move {
        SimRuntime::sleep(delay).await;
        drop(reply.send(SimRuntime::timeout(CALL_TIME_MAX, request).await.ok().flatten()));
    };
    world.spawn(delivering.boxed());
    let answer = SimRuntime::timeout(CALL_TIME_MAX, replied).await.ok()?.ok()?;
    answer.filter(|_| !is_hit("lost answer"))
}

/// Takes a step within its time limit. Steps are too short for drawn faults to hit them often, so some get one of their own.
pub(super) async fn take_step(
    world: &World,
    step: impl Debug,
    limit: Duration,
    work: impl Future<Output = Option<()>> + Send,
) -> StepResult {
    if strikes(world, 12) {
        world.spawn(interrupt(world.clone()).boxed());
    }
    let result = match SimRuntime::timeout(limit.min(Duration::from_secs(3600)), work).await {
        Ok(Some(())) => StepResult::Done,
        Ok(None) => StepResult::Failed,
        Err(_) => StepResult::TimedOut,
    };
    match result {
        StepResult::TimedOut => world.record_fault("step timed out", format_args!("{step:?}")),
        _ => world.record(format_args!("{step:?}: {result:?}")),
    }
    result
}

/// Starts a fault within the next round trip.
async fn interrupt(world: World) {
    world.sleep(up_to(&world, Duration::from_nanos(2 * world.profile().delay_nanos.1))).await;
    let kind = FAULTS[world.random(FAULTS.len() as u64) as usize];
    world.record_fault("interrupted step", kind.name());
    faults::happen(&world, Fault { after: Duration::ZERO, kind, seed: world.random(u64::MAX) });
}
