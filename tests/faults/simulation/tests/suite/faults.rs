//! Tests that each fault has its intended effect.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_checkers::cluster::{Rule, Rules, check};
use kvorum_consensus::FatalError;
use kvorum_disk::{Disk, OpKind};
use kvorum_simulation::faults::{Kind, happen};
use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::workload::last::held;
use kvorum_simulation::world::World;

use crate::script::{fault, in_a_calm_world, in_a_world, member_ids, until, with_autopilot, write};

#[test]
fn a_leader_transfers_its_leadership_on_request() {
    in_a_calm_world(3, async |world| {
        let mut leader = until(world, "a first leader", || world.leader()).await;
        for seed in 1..=5 {
            happen(world, fault(Kind::LeaderMove, seed));
            let other = |id: &MachineId| *id != leader;
            leader = until(world, "another leader", || world.leader().filter(other)).await;
        }
    });
}

/// Repeats a fault until it has had its effect: etcd's rules may forbid it at first.
async fn until_it_is_done(world: &World, kind: Kind, is_done: impl Fn() -> bool) {
    for seed in 1..=20 {
        happen(world, fault(kind, seed));
        world.settle().await.expect("members and machines are the same");
        if is_done() {
            return;
        }
    }
    panic!("{kind:?} has not come about");
}

#[test]
fn members_come_get_a_vote_and_go() {
    in_a_calm_world(1, async |world| {
        until(world, "a leader", || world.leader()).await;
        let learners = || world.roster().iter().filter(|member| member.is_learner).count();
        let has = |machines, learning| world.machines().len() == machines && learners() == learning;
        until_it_is_done(world, Kind::MemberAdded, || has(2, 0)).await;
        until_it_is_done(world, Kind::LearnerAdded, || has(3, 1)).await;
        until_it_is_done(world, Kind::LearnerPromoted, || has(3, 0)).await;
        until_it_is_done(world, Kind::MemberRemoved, || has(2, 0)).await;
        until_it_is_done(world, Kind::MemberRemoved, || has(1, 0)).await;
    });
}

/// Tests that a fault destroys the machine of one of the first three members, and that another member replaces it.
fn is_replaced(kind: Kind) {
    in_a_calm_world(3, async |world| {
        let first = world.machines();
        until(world, "one can be spared", || world.can_spare_one().then_some(())).await;
        until_it_is_done(world, kind, || world.machines() != first).await;
        assert_eq!(world.machines().len(), 3);
        assert_eq!(world.machines().last(), Some(&MachineId(4)));
    });
}

#[test]
fn a_second_member_is_lost_before_the_first_is_back_but_never_a_quorum() {
    in_a_world(5, with_autopilot, async |world| {
        world.settle().await.expect("the cluster is bootstrapped");
        let first = member_ids(world);
        (1..=20).for_each(|seed| happen(world, fault(Kind::Wiped, seed)));
        assert_eq!(member_ids(world).len(), 3);
        world.settle().await.expect("the autopilot replaces both");
        assert_eq!(member_ids(world).iter().filter(|id| !first.contains(id)).count(), 2);
    });
}

#[test]
fn a_member_with_autopilot_that_moves_keeps_its_id() {
    in_a_world(3, with_autopilot, async |world| {
        world.settle().await.expect("the cluster is bootstrapped");
        let (ids, roster) = (member_ids(world), world.roster());
        happen(world, fault(Kind::Moved, 1));
        world.settle().await.expect("the new address is listed");
        assert_eq!(member_ids(world), ids);
        assert_ne!(world.roster(), roster);
    });
}

/// Its former peers call before it has applied their removal.
#[test]
fn a_forced_member_runs_on_while_its_former_peers_call() {
    const TIMES: u64 = 6;
    in_a_calm_world(3, async |world| {
        until(world, "one can be spared", || world.can_spare_one().then_some(())).await;
        let mut count = 0;
        for seed in 1..=4 * TIMES {
            happen(world, fault(Kind::ForcedWrongly, seed));
            world.settle().await.expect("members and machines are the same");
            let record = world.take_record();
            assert_eq!(record.wrong, Vec::<String>::new(), "{}", record.last_events.join("\n"));
            count += record.faults.get("copy started").copied().unwrap_or(0);
            if count >= TIMES {
                return;
            }
            world.sleep(Duration::from_secs(6)).await;
        }
        panic!("a member was forced only {count} times");
    });
}

#[test]
fn a_machine_that_is_lost_is_replaced() {
    is_replaced(Kind::MachineLost);
}

#[test]
fn a_log_whose_middle_rots_is_refused_and_its_machine_replaced() {
    is_replaced(Kind::LogRot);
}

/// The peers remember what the member has forgotten, and tell it before it votes.
#[test]
fn a_member_on_an_older_copy_of_its_disk_stops_and_is_replaced() {
    in_a_calm_world(3, async |world| {
        let first = world.machines();
        until(world, "one can be spared", || world.can_spare_one().then_some(())).await;
        happen(world, fault(Kind::DiskPutBack, 1));
        for number in 0..200 {
            let serving = world.machines().into_iter().find(|id| world.connection(*id).is_some());
            write(world, serving.expect("two others serve"), number).await;
            world.sleep(Duration::from_millis(100)).await;
        }
        world.settle().await.expect("members and machines are the same");
        assert_ne!(world.machines(), first, "the member went on");
        assert_eq!(world.machines().len(), 3);
    });
}

/// Log entries that are no longer in memory are read from the disk, to be applied and for followers.
#[test]
fn a_member_whose_log_cannot_be_read_back_says_that_it_is_the_log() {
    let with_short_memory = |profile: &mut Profile| profile.wal.tail_bytes = 0;
    in_a_world(3, with_short_memory, async |world| {
        let leader = until(world, "a leader", || world.leader()).await;
        let id = world.machines().into_iter().find(|id| *id != leader).expect("three members");
        world.plan_on_disk(id, |disk| {
            disk.fail_nth(Some(OpKind::Read), 1, io::ErrorKind::Other);
        });
        // Each new leader appends an entry. One that is committed before this member has synced it is still in memory.
        for seed in (1..=20).take_while(|_| world.is_running(id)) {
            happen(world, fault(Kind::LeaderMove, seed));
            world.sleep(Duration::from_secs(1)).await;
        }
        until(world, "it stops", || (!world.is_running(id)).then_some(())).await;
        let recorded = world.take_record().last_events;
        let why = recorded.iter().find(|line| line.contains("stops:")).expect("it says why");
        assert!(why.contains("the write-ahead log failed"), "{why}");
    });
}

/// The rules that the checker and the world report broken if this failure stops a member whose disk may fail.
fn broken_by(failure: &FatalError) -> (Vec<Rule>, Vec<String>) {
    let mut broken = None;
    in_a_calm_world(3, async |world| {
        let id = until(world, "a leader", || world.leader()).await;
        world.plan_on_disk(id, |_| ());
        world.member(id).expect("it leads").fail(failure.clone());
        until(world, "it stops", || (!world.is_running(id)).then_some(())).await;
        let recorded = world.take_record();
        let faults = check(&recorded.sightings, &Rules { recovery_max: 0 });
        broken = Some((faults.into_iter().map(|fault| fault.rule).collect(), recorded.wrong));
    });
    broken.expect("it was checked")
}

#[test]
fn a_disk_that_may_fail_excuses_an_error_and_no_panic() {
    let no_space = FatalError::Log(Arc::new(io::ErrorKind::StorageFull.into()));
    assert_eq!(broken_by(&no_space), (vec![], vec![]));
    let (rules, wrong) = broken_by(&FatalError::Panicked { worker: "kv-apply" });
    assert_eq!(rules, [Rule::KeepsRunning]);
    assert!(wrong.iter().any(|what| what.contains("panicked")), "{wrong:?}");
}

#[test]
fn a_member_that_does_not_serve_after_the_faults_is_reported() {
    in_a_calm_world(2, async |world| {
        until(world, "a leader", || world.leader()).await;
        world.be_calm();
        world.has_served(MachineId(1));
        let faults = check(&world.take_record().sightings, &Rules { recovery_max: 0 });
        let rules: Vec<Rule> = faults.into_iter().map(|fault| fault.rule).collect();
        assert_eq!(rules, [Rule::ServesAgain]);
    });
}

/// The manifests of a member, the newest last.
fn manifests(world: &World, id: MachineId) -> Vec<PathBuf> {
    let dir = Path::new("/data/member/state");
    let names = world.on_disk(id, |disk| disk.list(dir)).and_then(Result::ok).unwrap_or_default();
    names.iter().filter(|name| name.starts_with("manifest-")).map(|name| dir.join(name)).collect()
}

/// Flips a bit in the middle of a file.
fn corrupt(world: &World, id: MachineId, path: &Path) {
    world.on_disk(id, |disk| {
        let bytes = disk.contents(path).expect("it is there").len() as u64;
        disk.flip(path, bytes / 2, 0x10).expect("it is there");
    });
}

async fn until_all_hold_the_same(world: &World) {
    let agree = || {
        let held = held(world);
        (held.len() == 3 && held.values().all(|one| Some(one) == held.values().next()))
            .then_some(())
    };
    until(world, "all hold the same", agree).await;
}

#[test]
fn corrupt_segments_and_manifests_are_repaired() {
    let with_small_checkpoints = |profile: &mut Profile| profile.checkpoint_bytes = 8 << 10;
    in_a_world(3, with_small_checkpoints, async |world| {
        until(world, "one can be spared", || world.can_spare_one().then_some(())).await;
        // The time for a repair runs once clients have ended.
        world.end();
        for seed in 1..=4 {
            for number in 0..60 {
                if number == 30 {
                    happen(world, fault(Kind::StateCorruption, seed));
                }
                let serving =
                    world.machines().into_iter().find(|id| world.connection(*id).is_some());
                write(world, serving.expect("two others serve"), number).await;
            }
            world.settle().await.expect("the damage is gone");
            until_all_hold_the_same(world).await;
        }
    });
}

#[test]
fn a_member_recovers_everything_without_its_corrupt_checkpoint() {
    let with_small_checkpoints = |profile: &mut Profile| profile.checkpoint_bytes = 8 << 10;
    in_a_world(3, with_small_checkpoints, async |world| {
        let id = until(world, "a leader", || world.leader()).await;
        let mut written = 0;
        while manifests(world, id).len() < 2 {
            assert!(written < 1_000, "no second checkpoint after {written} writes");
            write(world, id, written).await;
            written += 1;
        }
        world.rot_checkpoint(id);
        world.start(id);
        world.settle().await.expect("it works again");
        until_all_hold_the_same(world).await;
    });
}

#[test]
fn a_cluster_is_bootstrapped_from_a_backup_and_has_its_data() {
    in_a_calm_world(3, async |world| {
        let id = until(world, "a leader", || world.leader()).await;
        for number in 0..50 {
            write(world, id, number).await;
        }
        world.restore(id).await;
        let recorded = world.take_record();
        assert_eq!(recorded.wrong, Vec::<String>::new());
        let last = recorded.last_events.last().expect("it says what came of it");
        assert!(last.contains("was founded"), "{last}");
    });
}

/// The member's log begins at the snapshot that it got when it joined, and it has no peer list from an operator.
#[test]
fn a_joined_member_that_lost_its_state_is_sent_it_again() {
    let with_small_checkpoints = |profile: &mut Profile| {
        profile.checkpoint_bytes = 8 << 10;
        profile.catchup_entries = 4;
    };
    in_a_world(3, with_small_checkpoints, async |world| {
        let leader = until(world, "a leader", || world.leader()).await;
        let purged = || world.member(leader).and_then(|member| member.status().purged_index);
        let mut written = 0;
        while purged().is_none() {
            assert!(written < 2_000, "nothing is purged after {written} writes");
            write(world, leader, written).await;
            written += 1;
        }
        until_it_is_done(world, Kind::MemberAdded, || world.machines().len() == 4).await;
        let id = MachineId(4);
        world.cut_power(id);
        manifests(world, id).iter().for_each(|path| corrupt(world, id, path));
        world.start(id);
        until(world, "it runs", || world.connection(id)).await;
        world.settle().await.expect("it works again");
    });
}

#[test]
fn a_leader_whose_newest_checkpoint_is_corrupt_brings_others_up_to_date() {
    let with_small_checkpoints = |profile: &mut Profile| {
        profile.checkpoint_bytes = 8 << 10;
        profile.catchup_entries = 4;
        profile.wal.segment_bytes = 64 << 10;
    };
    in_a_world(3, with_small_checkpoints, async |world| {
        let leader = until(world, "a leader", || world.leader()).await;
        let away = world.machines().into_iter().find(|id| *id != leader).expect("three");
        let last = world.member(away).and_then(|member| member.status().applied_index).unwrap_or(0);
        world.kill(away);
        let purged = || world.member(leader).and_then(|member| member.status().purged_index);
        let mut written = 0;
        while purged() <= Some(last + 5) {
            assert!(written < 3_000, "nothing is purged after {written} writes");
            write(world, leader, written).await;
            written += 1;
        }
        let newest = manifests(world, leader).pop().expect("one");
        corrupt(world, leader, &newest);
        world.start(away);
        let revision =
            |id| world.connection(id).map(|connection| connection.reader.store().revision());
        let is_there = || (revision(away) == revision(leader)).then_some(());
        until(world, &format!("{away} has what {leader} has: {newest:?}"), is_there).await;
    });
}

/// The old leader gets only old answers, so it must not answer a read before it knows that it was replaced.
#[test]
fn a_leader_that_hears_late_answers_has_been_replaced() {
    let with_patience = |profile: &mut Profile| profile.patience = 8;
    in_a_world(3, with_patience, async |world| {
        until(world, "a leader", || world.leader()).await;
        world.lead_patiently().await;
        assert_eq!(world.leader(), Some(MachineId(1)), "the patient member leads");
        happen(world, fault(Kind::LateAnswers, 1));
        let follower = || {
            let member = world.member(MachineId(2))?;
            member.status().leader.filter(|leader| leader.0 != 1)
        };
        until(world, "the others elect one of them", follower).await;
    });
}

/// Members with timeouts by etcd's rule keep their leader, however far apart they are.
#[test]
fn distance_alone_costs_no_election() {
    for millis in [5, 25, 60, 150] {
        let apart = |profile: &mut Profile| {
            let delay = Duration::from_millis(millis);
            profile.delay_nanos = (delay.as_nanos() as u64, delay.as_nanos() as u64 + 1_000_000);
            profile.heartbeat_interval = (2 * delay).max(Duration::from_millis(100));
            profile.election_timeout = 10 * profile.heartbeat_interval;
        };
        in_a_world(3, apart, async |world| {
            let leader = until(world, "a leader", || world.leader()).await;
            world.sleep(Duration::from_secs(10)).await;
            let term = || world.member(leader).map(|member| member.status().term);
            let before = term();
            for number in 0..50 {
                write(world, MachineId(1 + number % 3), number).await;
                world.sleep(Duration::from_secs(2)).await;
            }
            assert_eq!((world.leader(), term()), (Some(leader), before), "{millis} ms each way");
        });
    }
}
