//! Faults of the links between members.

use std::time::Duration;

use futures_util::FutureExt;

use super::drawn::Draws;
use super::repair::later;
use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::{Blocked, Way, World};

/// The longest time for which a leader is cut off before old answers arrive.
const APART_MAX: Duration = Duration::from_secs(5);

/// Disturbs a link. Does nothing if there are fewer than two members.
pub(super) fn disturb(world: &World, kind: Kind, id: MachineId, draws: &mut Draws) {
    let members = world.machines();
    let others: Vec<MachineId> = members.iter().copied().filter(|member| *member != id).collect();
    let Some(other) = draws.one_of(&others) else { return };
    if kind == Kind::Reset {
        world.record_fault(kind.name(), format_args!("{id} {other}"));
        return world.break_between(id, other);
    }
    let time = match kind {
        Kind::OneWayCut => draws.elections(world.profile()),
        _ => draws.millis(100, 8_000),
    };
    world.record_fault(kind.name(), format_args!("{id} {other} for {time:?}"));
    if kind == Kind::SlowLink {
        let by = draws.millis(10, 2_000);
        world.slow_down((id, other), by);
        return later(world, time, move |world| world.speed_up((id, other), by));
    }
    // Draws a split with at least one member on each side.
    let side = 1 + draws.below((1 << members.len()) - 2);
    let is_apart = |member: &MachineId| match kind {
        Kind::Isolation => *member == id,
        _ => {
            members.iter().position(|other| other == member).is_some_and(|at| (side >> at) & 1 == 1)
        }
    };
    let ways = match kind {
        Kind::OneWayCut => vec![(id, other)],
        _ => between(members.iter().copied().partition(is_apart)),
    };
    world.cut(&ways);
    later(world, time, move |world| world.repair(&ways));
}

/// Refuses or drops the connections that one member or all open to `id`, or to the leader.
pub(super) fn close_port(world: &World, id: MachineId, draws: &mut Draws) {
    let callee = world.leader().filter(|_| draws.below(2) == 0).unwrap_or(id);
    let mut callers: Vec<MachineId> =
        world.machines().into_iter().filter(|it| *it != callee).collect();
    if draws.below(3) == 0 {
        callers = Vec::from_iter(draws.one_of(&callers));
    }
    let how = if draws.below(2) == 0 { Blocked::Refused } else { Blocked::Dropped };
    let time = draws.millis(500, 12_000);
    world.record_fault(
        Kind::PortClosed.name(),
        format_args!("{callee} for {callers:?}: {how:?} for {time:?}"),
    );
    let ways: Vec<Way> = callers.into_iter().map(|caller| (caller, callee)).collect();
    world.block(&ways, how);
    later(world, time, move |world| world.unblock(&ways, how));
}

/// All links between the two sides, in both directions.
pub(super) fn between((here, there): (Vec<MachineId>, Vec<MachineId>)) -> Vec<Way> {
    let pairs = here.iter().flat_map(|one| there.iter().map(|another| (*one, *another)));
    pairs.flat_map(|(one, another)| [(one, another), (another, one)]).collect()
}

/// Holds the other members' answers to the leader, and then everything between them and the leader, until they have
/// elected another leader. Then the old answers arrive, in order and on their old connections, one member's after the
/// other's. Messages of the old leader stay held for a while longer, and so do those of the new leader on its own
/// connections.
pub(super) fn answer_late(world: &World, draws: &mut Draws) {
    let held = draws.millis(10, 500);
    let apart = draws.elections(world.profile()).min(APART_MAX);
    let (gap, after) = (draws.millis(1, 100), draws.millis(1, 1_000));
    let then = world.clone();
    let happening = async move {
        then.lead_patiently().await;
        let Some(leader) = then.leader() else { return };
        let others: Vec<MachineId> =
            then.machines().into_iter().filter(|member| *member != leader).collect();
        let answers: Vec<Way> = others.iter().map(|other| (*other, leader)).collect();
        let questions: Vec<Way> = others.iter().map(|other| (leader, *other)).collect();
        then.record_fault(
            Kind::LateAnswers.name(),
            format_args!("to {leader}: held for {held:?}, cut off for {apart:?}"),
        );
        then.cut(&answers);
        then.sleep(held).await;
        then.cut(&questions);
        // The connections that the others made to the leader. Answers travel the same way.
        answers.iter().for_each(|made| then.set_mute(*made, true));
        then.sleep(apart).await;
        for answer in &answers {
            then.repair(&[*answer]);
            then.sleep(gap).await;
        }
        then.sleep(after).await;
        answers.iter().for_each(|made| then.set_mute(*made, false));
        then.repair(&questions);
    };
    world.spawn(happening.boxed());
}
