//! Faults of disks.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_disk::{Disk, OpKind};

use super::drawn::Draws;
use super::repair::{later, restart_after};
use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The free space reported to a member as little, in bytes.
const LOW_FREE_BYTES: u64 = 1 << 30;

/// Makes an operation of the disk fail, and restarts the member later.
pub(super) fn fail(world: &World, id: MachineId, draws: &mut Draws) {
    let kinds = [None, Some(OpKind::Write), Some(OpKind::Sync), Some(OpKind::Sync)];
    let kind = kinds.get(draws.below(4) as usize).copied().flatten();
    let nth = 1 + draws.below(20);
    world.record_fault(Kind::DiskError.name(), format_args!("{id}: {kind:?} {nth}"));
    world.plan_on_disk(id, |disk| disk.fail_nth(kind, nth, io::ErrorKind::Other));
    let time = draws.millis(500, 5_000);
    // A failed sync leaves data in memory only; a loss of power makes that loss permanent.
    let power_goes = (draws.below(3) != 0).then(|| draws.millis(20, 2_000));
    // The failing operation may or may not have happened by then.
    later(world, time, move |world| {
        world.kill(id);
        later(world, Duration::from_millis(50), move |world| world.start(id));
        let Some(after) = power_goes else { return };
        later(world, Duration::from_millis(50) + after, move |world| {
            let (kind, time) = (Kind::PowerLoss.name(), Duration::from_millis(100));
            restart_after(world, id, time, kind, World::cut_power);
        });
    });
}

/// Leaves a disk nearly full for a while.
pub(super) fn fill(world: &World, id: MachineId, draws: &mut Draws) {
    let left = draws.below(200_000);
    let time = draws.millis(500, 5_000);
    world.record_fault(Kind::FullDisk.name(), format_args!("{id}: {left} bytes left for {time:?}"));
    world.plan_on_disk(id, |disk| {
        let root = Path::new("/data");
        let bytes = |found: io::Result<u64>| found.unwrap_or(0);
        let used = bytes(disk.total_bytes(root)).saturating_sub(bytes(disk.available_bytes(root)));
        disk.set_capacity(Some(used + left));
    });
    later(world, time, move |world| {
        let _ = world.on_disk(id, |disk| disk.set_capacity(None));
        world.kill(id);
        later(world, Duration::from_millis(50), move |world| world.start(id));
    });
}

/// Tells a member that its disk has little free space, although it has enough: this tests how the member frees space.
pub(super) fn tighten(world: &World, id: MachineId, draws: &mut Draws) {
    let times = 1 + draws.below(4);
    let pauses: Vec<Duration> = (0..times).map(|_| draws.millis(20, 1_000)).collect();
    let Some(member) = world.member(id) else { return };
    world.record_fault(Kind::TightDisk.name(), format_args!("{id}, told {times} times"));
    let then = world.clone();
    let looking = async move {
        for pause in pauses {
            member.free_space(Some(LOW_FREE_BYTES)).await;
            then.sleep(pause).await;
        }
        member.free_space(None).await;
    };
    world.spawn_on(id, looking.boxed());
}

/// Makes each step of a member's workers slower for a while.
pub(super) fn slow_down(world: &World, id: MachineId, draws: &mut Draws) {
    let (by, time) = (draws.millis(1, 1_000), draws.millis(100, 6_000));
    world.record_fault(Kind::SlowDisk.name(), format_args!("{id} by up to {by:?} for {time:?}"));
    world.set_slow(id, by);
    later(world, time, move |world| world.set_slow(id, Duration::ZERO));
}

/// Makes a follower's disk so slow for so long that the follower lags behind by more than its leader keeps for it. In
/// half of the cases its connections break again and again, and the leader has little free space, so that one snapshot
/// follows the other.
pub(super) fn lag(world: &World, id: MachineId, draws: &mut Draws) {
    let Some(leader) = world.leader().filter(|leader| *leader != id) else { return };
    let (by, time) = (draws.millis(300, 1_500), draws.millis(8_000, 20_000));
    let breaks = if draws.below(2) == 0 { 0 } else { 4 + draws.below(12) };
    world.record_fault(
        Kind::SlowFollower.name(),
        format_args!("{id} by up to {by:?} for {time:?}, {breaks} times without connections"),
    );
    world.set_slow(id, by);
    later(world, time, move |world| world.set_slow(id, Duration::ZERO));
    let pauses: Vec<Duration> = (0..breaks).map(|_| draws.millis(50, 1_500)).collect();
    world.expect_resets(id, pauses.iter().sum());
    let then = world.clone();
    let breaking = async move {
        for pause in pauses {
            then.sleep(pause).await;
            then.break_between(id, leader);
            let Some(member) = then.member(leader) else { continue };
            let purging = async move {
                member.free_space(Some(LOW_FREE_BYTES)).await;
                member.free_space(None).await;
            };
            then.spawn_on(leader, purging.boxed());
        }
    };
    world.spawn(breaking.boxed());
}
