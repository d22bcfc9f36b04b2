//! Tests starts and returns of members at bad moments.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::Reconfiguration;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::world::{Blocked, World};
use kvorum_wal::inspect;

use crate::script::{in_a_calm_world, in_a_world, member_ids, until, with_autopilot, write};

const M1: MachineId = MachineId(1);
const M2: MachineId = MachineId(2);
const M3: MachineId = MachineId(3);

/// Starts a member whose disk fails at an operation, and once more if that ends it. False if it got past its start.
async fn start_with_error(world: &World, id: MachineId, operation: u64) -> bool {
    world.plan_on_disk(id, |disk| disk.fail_nth(None, operation, io::ErrorKind::Other));
    world.start(id);
    let has_ended = || (!world.is_running(id) || world.member(id).is_some()).then_some(());
    until(world, "the start ends", has_ended).await;
    let has_failed = !world.is_running(id);
    world.on_disk(id, |disk| disk.clear_faults());
    world.start(id);
    has_failed
}

/// Calls `attempt` with each number of an operation, until so many in a row have not failed a start.
fn for_each_operation(mut attempt: impl FnMut(u64) -> bool) {
    // More than the operations with which a start looks for corrupt files, whose errors only cause a warning.
    const HARMLESS_MAX: u64 = 60;
    let mut operation = 0;
    let mut last_fatal = 0;
    while operation < last_fatal + HARMLESS_MAX {
        operation += 1;
        if attempt(operation) {
            last_fatal = operation;
        }
    }
    assert!(last_fatal > 30, "a start has only {last_fatal} operations");
}

/// A member that was replaced for it would leave the cluster one loss away from its end.
#[test]
fn an_initial_member_keeps_its_id_wherever_its_first_start_fails() {
    for_each_operation(|operation| {
        let mut has_failed = false;
        in_a_world(3, with_autopilot, async |world| {
            has_failed = start_with_error(world, M1, operation).await;
            world.settle().await.expect("the cluster is bootstrapped");
            let record = world.take_record();
            assert_eq!(record.wrong, Vec::<String>::new());
            assert!(
                !record.faults.contains_key("autopilot: Replace"),
                "operation {operation}:\n{}",
                record.last_events.join("\n")
            );
        });
        has_failed
    });
}

#[test]
fn a_member_with_autopilot_takes_no_disk_error_for_a_loss_of_its_data() {
    for_each_operation(|operation| {
        let mut has_failed = false;
        in_a_world(3, with_autopilot, async |world| {
            world.settle().await.expect("the cluster is bootstrapped");
            let ids = member_ids(world);
            world.kill(M1);
            has_failed = start_with_error(world, M1, operation).await;
            world.settle().await.expect("the member returns");
            assert_eq!(member_ids(world), ids, "operation {operation}");
        });
        has_failed
    });
}

/// The first member calls the wiped one under its old id, which is a sign of a cluster with data.
#[test]
fn empty_members_bootstrap_although_one_had_begun_with_a_member_that_was_wiped() {
    in_a_world(3, with_autopilot, async |world| {
        let to_first = [(M2, M1), (M3, M1)];
        world.block(&to_first, Blocked::Refused);
        until(world, "it bootstraps alone", || world.member(M1)).await;
        // It announces its URL half an election timeout after its start.
        world.sleep(2 * world.profile().election_timeout).await;
        world.empty_disk(M3);
        world.start(M3);
        until(world, "it gives up", || world.member(M1).is_none().then_some(())).await;
        world.unblock(&to_first, Blocked::Refused);
        world.settle().await.expect("the cluster is bootstrapped");
    });
}

/// As from an image of a machine on which kvorum has been started.
#[test]
fn copies_of_a_disk_on_which_a_joining_member_has_waited_bootstrap_one_cluster() {
    in_a_world(3, with_autopilot, async |world| {
        let dir = Path::new("/data/member");
        let file = Path::new("/data/member/id");
        [M2, M3].into_iter().for_each(|id| world.kill(id));
        let drawn = until(world, "an id", || world.on_disk(M1, |disk| disk.contents(file))?.ok());
        let drawn = drawn.await;
        for id in [M2, M3] {
            let copy =
                |disk: &FaultyDisk| disk.create_dir_all(dir).and(disk.set_contents(file, &drawn));
            world.on_disk(id, copy).expect("it exists").expect("it has space");
            world.start(id);
        }
        world.settle().await.expect("the cluster is bootstrapped");
        assert_eq!(member_ids(world).into_iter().collect::<BTreeSet<_>>().len(), 3);
    });
}

#[test]
fn a_member_may_be_added_as_soon_as_a_forced_one_serves() {
    in_a_calm_world(3, async |world| {
        world.settle().await.expect("the cluster is bootstrapped");
        let member = world.member_id(M1).expect("it has run");
        world.kill(M1);
        [M2, M3].into_iter().for_each(|id| world.destroy_machine(id));
        world.force(M1, member);
        while world.roster().len() != 1 {
            world.sleep(Duration::from_millis(1)).await;
        }
        let rules = Reconfiguration { strict: true, learners_max: 1 };
        world.add(true, rules).await.expect("a learner is added");
        world.sleep(world.profile().election_timeout).await;
        world.settle().await.expect("both run");
        assert_eq!(world.machines().len(), 2);
    });
}

/// The leader asks every member about each new one, and waits in vain for those that have not started.
#[test]
fn new_members_join_although_others_have_not_started() {
    for (election_secs, added_count) in [(1, 5), (5, 2)] {
        let with_timeout =
            |profile: &mut Profile| profile.election_timeout = Duration::from_secs(election_secs);
        in_a_world(1, with_timeout, async |world| {
            world.settle().await.expect("the cluster is bootstrapped");
            let leader = world.member(M1).expect("it runs");
            let ids = || (2..2 + added_count).map(MachineId);
            let ways: Vec<_> = ids().flat_map(|id| [(M1, id), (id, M1)]).collect();
            world.cut(&ways);
            for _ in ids() {
                let rules = Reconfiguration { strict: false, learners_max: 8 };
                world.add(true, rules).await.expect("a learner is added");
            }
            assert!(leader.discovery_reply().await.certain, "{added_count} members");
            world.heal();
            world.settle().await.expect("all have joined");
        });
    }
}

fn with_short_log(profile: &mut Profile) {
    profile.checkpoint_bytes = 8 << 10;
    (profile.catchup_entries, profile.catchup_bytes) = (4, 16 << 10);
}

/// Writes until a member with this last index needs a snapshot from the leader.
async fn write_until_purged(world: &World, leader: MachineId, last_index: Option<u64>) {
    let purged = || world.member(leader).and_then(|member| member.status().purged_index);
    for number in 0..3_000 {
        if purged() > last_index.map(|last| last + 5) {
            return;
        }
        write(world, leader, number).await;
        // The log is kept for a member until it counts as unresponsive.
        world.sleep(Duration::from_millis(10)).await;
    }
    panic!("nothing is purged");
}

/// Kills a slow follower once it has installed a snapshot. True if its disk lacks the purge of the log, which is a matter of
/// chance.
async fn kill_after_snapshot(world: &World, leader: MachineId, away: MachineId) -> bool {
    let last_index = world.member(away).expect("it runs").status().last_index;
    world.kill(away);
    write_until_purged(world, leader, last_index).await;
    world.set_slow(away, Duration::from_millis(500));
    world.start(away);
    let is_installed = || {
        let applied = Some(world.member(away)?.reader().applied()?.index);
        (applied > last_index).then_some(())
    };
    until(world, "the snapshot is installed", is_installed).await;
    world.kill(away);
    world.set_slow(away, Duration::ZERO);
    let verify = |disk: &FaultyDisk| inspect::verify(&disk.fork(), Path::new("/data/member/wal"));
    let log = world.on_disk(away, verify).expect("it exists").expect("the log is whole");
    log.last.max(log.purged).map(|end| end.index) <= last_index
}

#[test]
fn a_member_that_was_killed_with_a_snapshot_ahead_of_its_log_can_be_forced() {
    in_a_world(3, with_short_log, async |world| {
        world.settle().await.expect("the cluster is bootstrapped");
        let leader = world.leader().expect("it has settled");
        let away = if leader == M3 { M2 } else { M3 };
        let member_id = world.member(away).expect("it runs").status().id;
        let mut attempts = 0..20;
        while !kill_after_snapshot(world, leader, away).await {
            assert!(attempts.next().is_some(), "the log is always purged first");
            world.start(away);
            world.settle().await.expect("it catches up");
        }
        let others = world.machines().into_iter().filter(|id| *id != away);
        others.for_each(|id| world.destroy_machine(id));
        world.force(away, member_id);
        world.settle().await.expect("it leads alone");
    });
}

/// One answer commits its last write, and the next one deposes it. The rounds differ in the order of its tasks.
#[test]
fn a_former_leader_takes_a_snapshot_after_late_answers() {
    let with_patience = |profile: &mut Profile| {
        with_short_log(profile);
        profile.patience = 8;
    };
    for round in 0..20 {
        in_a_world(3, with_patience, async |world| {
            let status = |id| world.member(id).expect("it runs").status();
            let revision = |id| world.member(id).map(|it| it.reader().store().revision());
            world.settle().await.expect("the cluster is bootstrapped");
            world.lead_patiently().await;
            world.sleep(Duration::from_millis(round)).await;
            write(world, M1, 0).await;
            world.cut(&[(M2, M1), (M3, M1), (M1, M3)]);
            let writer = world.clone();
            world.spawn(async move { write(&writer, M1, 0).await }.boxed());
            world.sleep(Duration::from_millis(10)).await;
            world.cut(&[(M1, M2)]);
            until(world, "another leader", || status(M2).is_leader.then_some(())).await;
            write_until_purged(world, M2, status(M1).last_index).await;
            world.repair(&[(M1, M3)]);
            world.sleep(Duration::from_millis(50)).await;
            world.set_halted(M1, true);
            world.heal();
            world.sleep(Duration::from_millis(50)).await;
            world.set_halted(M1, false);
            let is_caught_up = || (revision(M1) == revision(M2)).then_some(());
            until(world, &format!("the former leader catches up in round {round}"), is_caught_up)
                .await;
        });
    }
}
