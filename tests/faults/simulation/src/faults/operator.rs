//! An operator's mistakes and last resorts: copies of disks, missing volumes, forced members.

use futures_util::FutureExt;
use kvorum_consensus::Reconfiguration;

use super::drawn::Draws;
use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// Starts a fault that works on copies, and leaves the machines of the cluster alone.
pub(super) fn copy(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    let copied = if draws.below(3) == 0 { world.machines() } else { vec![id] };
    world.record_fault(kind.name(), id);
    let then = world.clone();
    let copying = async move {
        match kind {
            Kind::DiskCopied => then.run_copies(copied, false).await,
            Kind::CopyForced => then.run_copies(vec![id], true).await,
            Kind::QuorumReverted => then.revert_quorum(id).await,
            _ => then.reinstall_initial_members().await,
        }
    };
    world.spawn(copying.boxed());
}

/// Starts a fault that works on the machines of the cluster. The operator does nothing else meanwhile.
pub(super) fn operate(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    let Some(operator) = world.try_operate() else { return };
    let rules = Reconfiguration { strict: draws.below(2) == 0, learners_max: 2 };
    let hits_all = draws.below(2) == 0;
    let then = world.clone();
    let operating = async move {
        let can_spare = if then.has_autopilot() { then.can_lose(id) } else { then.can_spare_one() };
        let waits = kind == Kind::MountForgotten && then.has_autopilot();
        if !can_spare && !waits && kind != Kind::WalDirChanged {
            return;
        }
        then.record_fault(kind.name(), id);
        match kind {
            Kind::MountForgotten if hits_all => then.forget_mounts(then.machines()).await,
            Kind::MountForgotten => then.forget_mounts(vec![id]).await,
            Kind::WalDirChanged => then.change_wal_dir(id).await,
            Kind::ForcedWrongly => then.force_wrongly(id, rules).await,
            _ => then.force_rightly(id, rules).await,
        }
        drop(operator);
    };
    world.spawn(operating.boxed());
}
