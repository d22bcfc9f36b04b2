//! Carries out each fault and schedules its repair.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::Reconfiguration;
use kvorum_mvcc::DefragmentationStatus;
use openraft_rt::AsyncRuntime;

use super::drawn::{Draws, Fault};
use super::repair::{later, restart_after};
use super::{disks, links, losses, operator, witness};
use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;
use crate::world::{MACHINES_MAX, World};

/// Starts a fault. Its repair follows by itself.
pub fn happen(world: &World, fault: Fault) {
    let mut draws = Draws::new(fault.seed);
    let members = world.machines();
    let Some(id) = draws.one_of(&members) else { return };
    let kind = fault.kind.name();
    match fault.kind {
        Kind::Kill => restart_after(world, id, draws.millis(10, 5_000), kind, World::kill),
        Kind::PowerLoss => lose_power(world, id, (kind, 5_000), &mut draws),
        Kind::PowerLossEverywhere => {
            for id in world.machines() {
                lose_power(world, id, (kind, 1_000), &mut draws);
            }
        }
        Kind::LongOutage => {
            let time = draws.millis(8_000, 20_000);
            let end = if draws.below(2) == 0 { World::kill } else { World::cut_power };
            restart_after(world, id, time, kind, end);
        }
        Kind::CheckpointRot => checkpoint_rot(world, id, &mut draws),
        Kind::Pause => {
            let short = draws.millis(100, 1_000);
            let time = if draws.below(3) == 0 { short } else { draws.elections(world.profile()) };
            world.record_fault(kind, format_args!("{id} for {time:?}"));
            world.set_halted(id, true);
            later(world, time, move |world| world.set_halted(id, false));
        }
        Kind::Isolation | Kind::OneWayCut | Kind::Partition | Kind::SlowLink | Kind::Reset => {
            links::disturb(world, fault.kind, id, &mut draws)
        }
        Kind::PortClosed => links::close_port(world, id, &mut draws),
        Kind::WrongFlags => {
            let (then, time) = (world.clone(), draws.millis(10, 5_000));
            world.spawn(async move { then.start_with_wrong_flags(id, time).await }.boxed());
        }
        Kind::Witness(fault) => witness::happen(world, fault, id, draws),
        Kind::LateAnswers => links::answer_late(world, &mut draws),
        Kind::DiskError => disks::fail(world, id, &mut draws),
        Kind::SlowDisk => disks::slow_down(world, id, &mut draws),
        Kind::SlowFollower => disks::lag(world, id, &mut draws),
        Kind::FullDisk => disks::fill(world, id, &mut draws),
        Kind::TightDisk => disks::tighten(world, id, &mut draws),
        Kind::ClockRate | Kind::ClockLeap => disturb_clock(world, fault.kind, id, &mut draws),
        Kind::LeaderMove => leader_move(world, id),
        Kind::Defragmentation | Kind::Restore => maintain(world, fault.kind, id),
        Kind::DiskCopied
        | Kind::CopyForced
        | Kind::QuorumReverted
        | Kind::InitialMembersReinstalled => {
            operator::copy(world, fault.kind, id, &mut draws);
        }
        Kind::ForcedWrongly | Kind::ForcedRightly | Kind::MountForgotten | Kind::WalDirChanged => {
            operator::operate(world, fault.kind, id, &mut draws);
        }
        Kind::MemberAdded
        | Kind::LearnerAdded
        | Kind::LearnerPromoted
        | Kind::MemberRemoved
        | Kind::MachineLost
        | Kind::LogRot
        | Kind::StateCorruption
        | Kind::Wiped
        | Kind::DiskReverted
        | Kind::Moved
        | Kind::DiskPutBack => match world.has_autopilot() {
            true => losses::happen(world, fault.kind, id, &mut draws),
            false => change_members(world, fault.kind, id, &mut draws),
        },
    }
}

/// Changes the rate of a clock, or lets it leap.
fn disturb_clock(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    if kind == Kind::ClockRate {
        let (least, most) = world.profile().clock_rates;
        let rate = least + draws.below(most - least + 1);
        world.record_fault(kind.name(), format_args!("{id} at {rate}"));
        return world.set_rate(id, rate);
    }
    let by = draws.millis(1, 20_000);
    world.record_fault(kind.name(), format_args!("{id} by {by:?}"));
    world.leap(id, by);
}

/// Cuts a member's power, at once or in the middle of a write of its disk, which stays half done.
fn lose_power(
    world: &World,
    id: MachineId,
    (kind, millis_max): (&'static str, u64),
    draws: &mut Draws,
) {
    let time = draws.millis(10, millis_max);
    if !world.is_running(id) || draws.below(2) == 0 {
        return restart_after(world, id, time, kind, World::cut_power);
    }
    let changes = draws.below(10);
    world.record(format_args!("{id}: loses its power after {changes} more changes of its disk"));
    world.plan_on_disk(id, |disk| disk.freeze_after(changes));
    later(world, draws.millis(20, 500), move |world| {
        world.record_fault(kind, format_args!("{id} for {time:?}"));
        // The disk may or may not have stopped by then.
        world.cut_power(id);
        later(world, time, move |world| world.start(id));
    });
}

/// Corrupts the newest manifest of a stopped member, or of a running one.
fn checkpoint_rot(world: &World, id: MachineId, draws: &mut Draws) {
    let (time, kind) = (draws.millis(10, 5_000), Kind::CheckpointRot.name());
    match draws.below(2) {
        0 => restart_after(world, id, time, kind, World::rot_checkpoint),
        _ => {
            world.record_fault(kind, format_args!("{id}, while it runs"));
            world.flip_in_checkpoint(id);
        }
    }
}

/// Asks the leader to hand over to `id`, or to any member if `id` leads itself.
fn leader_move(world: &World, id: MachineId) {
    let Some(leader) = world.leader() else { return };
    let to = (id != leader).then_some(id);
    world.record_fault(Kind::LeaderMove.name(), format_args!("{leader} to {to:?}"));
    world.hand_over(leader, to);
}

fn maintain(world: &World, kind: Kind, id: MachineId) {
    let Some(member) = world.member(id) else { return };
    world.record_fault(kind.name(), id);
    if kind == Kind::Restore {
        let then = world.clone();
        return world.spawn(async move { then.restore(id).await }.boxed());
    }
    let moving = async move {
        // Dropping the request would cancel it.
        let request = member.reader().store().defragment();
        while matches!(request.status(), DefragmentationStatus::Running { .. }) {
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
    };
    world.spawn_on(id, moving.boxed());
}

/// Makes one membership change, as an operator does, with or without etcd's health rules. Or starts a fault
/// during which the members must stay the same.
fn change_members(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    let Some(operator) = world.try_operate() else {
        return losses::lose_second(world, kind, id, draws);
    };
    let machines = world.machines().len();
    let is_possible = match kind {
        Kind::LearnerPromoted => world.roster().iter().any(|member| member.is_learner),
        Kind::MemberRemoved => world.has_started_voter_besides(id),
        Kind::MachineLost
        | Kind::LogRot
        | Kind::StateCorruption
        | Kind::DiskPutBack
        | Kind::DiskReverted => world.can_spare_one(),
        Kind::Wiped => world.can_spare_one() && world.is_known_to_all(id),
        Kind::Moved => false,
        _ => machines < MACHINES_MAX,
    };
    if !is_possible {
        return;
    }
    let rules = Reconfiguration { strict: draws.below(2) == 0, learners_max: 2 };
    world.record_fault(kind.name(), format_args!("{id}, one of {machines}"));
    let then = world.clone();
    let changing = async move {
        match kind {
            Kind::LearnerPromoted => then.promote(rules).await,
            Kind::MemberRemoved => then.retire(id, rules).await,
            Kind::Wiped => then.wipe(id, rules).await,
            Kind::DiskReverted => then.revert_disk(id, rules).await,
            Kind::MachineLost => then.replace(id, rules).await,
            Kind::LogRot => then.rot_log(id, rules).await,
            Kind::StateCorruption => then.corrupt_state(id, rules).await,
            Kind::DiskPutBack => then.put_disk_back(id, rules).await,
            _ => then.grow(kind == Kind::LearnerAdded, rules).await,
        }
        drop(operator);
    };
    world.spawn(changing.boxed());
}
