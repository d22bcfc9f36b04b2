//! The repair of faults, some time after them.

use std::time::Duration;

use futures_util::FutureExt;

use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// Calls `act`, usually the repair of a fault, after this time, but not while the faults are held.
pub(super) fn later(world: &World, time: Duration, act: impl FnOnce(&World) + Send + 'static) {
    let then = world.clone();
    let waiting = async move {
        then.sleep(time).await;
        then.wait_while_held().await;
        act(&then);
    };
    world.spawn(waiting.boxed());
}

/// Ends a member's run by `end`, and starts the member again after this time.
pub(super) fn restart_after(
    world: &World,
    id: MachineId,
    time: Duration,
    kind: &'static str,
    end: impl FnOnce(&World, MachineId),
) {
    if !world.is_running(id) {
        return;
    }
    world.record_fault(kind, format_args!("{id} for {time:?}"));
    end(world, id);
    later(world, time, move |world| world.start(id));
}
