//! Losses of members that overlap: nobody waits for the cluster to be whole.

use futures_util::FutureExt;
use kvorum_consensus::Reconfiguration;

use super::drawn::Draws;
use super::repair::later;
use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::{MACHINES_MAX, World};

/// Rules for a command to a cluster with autopilot.
const STRICT: Reconfiguration = Reconfiguration { strict: true, learners_max: 1 };

/// Destroys a machine of a cluster without autopilot, while the operator still replaces another one.
pub(super) fn lose_second(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    if matches!(kind, Kind::MachineLost | Kind::Wiped | Kind::LogRot) && world.can_lose_second(id) {
        world.record_fault("second machine lost", id);
        world.lose_second(id, Reconfiguration { strict: draws.below(2) == 0, learners_max: 2 });
    }
}

/// Starts a fault that changes the members of a cluster with autopilot. The autopilot has to repair it.
pub(super) fn happen(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    let is_possible = match kind {
        Kind::MemberAdded => world.machines().len() < MACHINES_MAX,
        Kind::Moved | Kind::MachineLost => world.are_addresses_known() && world.can_lose(id),
        Kind::MemberRemoved => world.try_operate().is_some() && world.can_lose(id),
        Kind::Wiped => world.is_bootstrapping() || world.can_lose(id),
        _ => world.can_lose(id),
    };
    if !is_possible {
        return;
    }
    if matches!(kind, Kind::LogRot | Kind::StateCorruption | Kind::DiskReverted | Kind::DiskPutBack)
    {
        return corrupt(world, kind, id);
    }
    let time = draws.millis(10, 5_000);
    world.record_fault(kind.name(), format_args!("{id} for {time:?}"));
    match kind {
        Kind::MemberAdded => return world.add_spare(),
        Kind::MemberRemoved => return remove(world, id),
        Kind::Moved => world.change_address(id),
        Kind::MachineLost if world.is_surplus(id) => return world.destroy_machine(id),
        // Its successor has its name, and another address.
        Kind::MachineLost => {
            world.empty_disk(id);
            world.change_address(id);
        }
        _ => world.empty_disk(id),
    }
    later(world, time, move |world| world.start(id));
}

/// Removes a member while it runs. It joins again.
fn remove(world: &World, id: MachineId) {
    let Some((operator, member)) = world.try_operate().zip(world.member_id(id)) else { return };
    let then = world.clone();
    let removing = async move {
        then.remove(member, STRICT).await;
        drop(operator);
    };
    world.spawn(removing.boxed());
}

/// Corrupts or reverts the disk of one member at a time.
fn corrupt(world: &World, kind: Kind, id: MachineId) {
    let Some(operator) = world.try_operate() else { return };
    world.record_fault(kind.name(), id);
    let then = world.clone();
    let damaging = async move {
        match kind {
            _ if !then.can_lose(id) => {}
            Kind::LogRot => then.rot_log(id, STRICT).await,
            Kind::StateCorruption => then.corrupt_state(id, STRICT).await,
            Kind::DiskReverted => then.revert_disk(id, STRICT).await,
            _ => then.put_disk_back(id, STRICT).await,
        }
        drop(operator);
    };
    world.spawn(damaging.boxed());
}
