//! Faults of a cluster with a witness. Most begin by cutting it in two, so that they meet a hold.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_witness::RETRY_TIME_MAX;

use super::drawn::Draws;
use super::links::between;
use super::repair::{later, restart_after};
use crate::fault_kind::WitnessFault;
use crate::location::Trouble;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The number of election timeouts after a cut by which one side holds the witness, and the other has seen that.
const HOLD_ELECTIONS: u32 = 3;

pub(super) fn happen(world: &World, fault: WitnessFault, id: MachineId, mut draws: Draws) {
    world.record_fault(fault.name(), id);
    let time = draws.elections(world.profile());
    let trouble = match fault {
        WitnessFault::LocationCut if draws.below(3) == 0 => Trouble::ReadOnly,
        WitnessFault::LocationCut => Trouble::Cut,
        WitnessFault::LocationSlow => Trouble::Slow(time / 4),
        WitnessFault::AnswersLost => Trouble::LosesAnswers,
        WitnessFault::WritesLate => Trouble::WritesLate { min: Duration::ZERO, max: time },
        WitnessFault::Unmounted => Trouble::Unmounted,
        _ => return world.spawn(in_steps(world.clone(), fault, id, draws).boxed()),
    };
    let ids = if draws.below(2) == 0 { vec![id] } else { world.machines() };
    disturb(world, ids, trouble, &mut draws);
}

async fn in_steps(world: World, fault: WitnessFault, id: MachineId, mut draws: Draws) {
    let timeout = world.profile().election_timeout;
    if fault == WitnessFault::Flapping {
        return flap(&world, &mut draws).await;
    }
    if fault == WitnessFault::HalvesCut || draws.below(2) == 0 {
        cut_in_two(&world, HOLD_ELECTIONS + draws.below(8) as u32, &mut draws);
        world.sleep(HOLD_ELECTIONS * timeout).await;
    }
    if fault == WitnessFault::HolderStopped {
        return stop_leader(&world, &mut draws).await;
    }
    let Some(_operator) = world.try_operate().filter(|_| !world.is_over()) else { return };
    match fault {
        WitnessFault::HalfLost => world.lose_half().await,
        WitnessFault::RecordLost => world.lose_record().await,
        WitnessFault::CopyIsolated => world.run_isolated_copy(id, draws.below(2) == 0).await,
        _ => {}
    }
}

async fn stop_leader(world: &World, draws: &mut Draws) {
    let Some(leader) = world.leader().filter(|_| !world.is_over()) else { return };
    // A stopping member begins no hold, so its run has to end in any case.
    if world.leave_witness(leader).await.is_some() {
        restart_after(world, leader, draws.millis(10, 5_000), "leader stopped", World::kill);
    }
}

/// The halves meet again while the holder's disk is slow or its writes are late, and are cut again during its release.
async fn flap(world: &World, draws: &mut Draws) {
    let timeout = world.profile().election_timeout;
    cut_in_two(world, 2, draws);
    world.sleep(2 * timeout).await;
    let Some(leader) = world.leader().filter(|_| !world.is_over()) else { return };
    if draws.below(2) == 0 {
        // The release has to be applied after the holder has given up its retries, because only then can it meet the next hold.
        let late = Trouble::WritesLate { min: RETRY_TIME_MAX, max: RETRY_TIME_MAX + 3 * timeout };
        disturb(world, vec![leader], late, draws);
        wait_for_release(world, leader).await;
    } else {
        world.set_slow(leader, timeout / 4);
        later(world, timeout, move |world| world.set_slow(leader, Duration::ZERO));
        world.sleep(timeout * (1 + draws.below(15) as u32) / 10).await;
    }
    if !world.is_over() {
        // The cut outlasts the retries of the release, so that a new hold follows them.
        let retry_elections = RETRY_TIME_MAX.div_duration_f64(timeout).ceil() as u32;
        cut_in_two(world, retry_elections + 4, draws);
    }
}

/// Returns shortly after a holder has begun its release, or after three election timeouts.
async fn wait_for_release(world: &World, holder: MachineId) {
    let step = world.profile().election_timeout / 5;
    for _ in 0..15 {
        let state = world.member(holder).and_then(|member| member.witness());
        world.sleep(step).await;
        if !state.is_some_and(|it| it.is_acknowledging) {
            return;
        }
    }
}

fn cut_in_two(world: &World, elections: u32, draws: &mut Draws) {
    let mut here = world.machines();
    let turn = draws.below(here.len().max(1) as u64) as usize;
    here.rotate_left(turn);
    let there = here.split_off(here.len() / 2);
    world.record(format_args!(
        "{here:?} is cut off from {there:?} for {elections} election timeouts"
    ));
    let ways = between((here, there));
    world.cut(&ways);
    later(world, elections * world.profile().election_timeout, move |world| world.repair(&ways));
}

fn disturb(world: &World, ids: Vec<MachineId>, trouble: Trouble, draws: &mut Draws) {
    let time = draws.elections(world.profile());
    world.record(format_args!("the location for {ids:?}: {trouble:?} for {time:?}"));
    ids.iter().for_each(|id| world.location().disturb(*id, trouble));
    later(world, time, move |world| {
        world.location().repair(|id, other| ids.contains(&id) && other == trouble);
    });
}
