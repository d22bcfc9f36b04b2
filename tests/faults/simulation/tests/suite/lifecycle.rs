//! Loses the power of a machine at every change to its disk, in each transition of the life cycle.
//!
//! After the power loss the directory must be in one of the transition's states, and the next start must finish the transition.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use kvorum_consensus::{Directory, Reconfiguration};
use kvorum_disk::FaultyDisk;
use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::world::World;

use crate::script::{in_a_world, until, with_autopilot, write};

/// The machine that loses its power, and its peers.
const M1: MachineId = MachineId(1);
const M2: MachineId = MachineId(2);
const M3: MachineId = MachineId(3);

const RULES: Reconfiguration = Reconfiguration { strict: false, learners_max: 1 };

/// The interval of checks. It is shorter than the time after which the autopilot restarts a member.
const LOOK: Duration = Duration::from_millis(1);

/// The time for which a member runs on a disk that accepts no more changes.
const RUN_TIME_MAX: Duration = Duration::from_secs(4);

/// The number of further changes at which the power is lost once a transition is complete.
const CHANGES_AFTER: usize = 5;

/// A cluster of three, and the states through which `m1` goes, in order.
struct Transition {
    profile: fn(&mut Profile),
    states: &'static [&'static str],
}

impl Transition {
    /// Runs the transition once for each change to the disk. `begin` leaves `m1` just before the transition, and `finish` checks
    /// its end after the restart. Every state of the transition must be seen after some power loss.
    fn interrupt(&self, begin: impl AsyncFn(&World), finish: impl AsyncFn(&World)) {
        let last = self.states[self.states.len() - 1];
        let mut seen: Vec<&str> = Vec::new();
        while !seen.ends_with(&[last; CHANGES_AFTER]) {
            let changes = seen.len() as u64;
            assert!(changes < 500, "the transition never ends: {seen:?}");
            in_a_world(3, self.profile, async |world| {
                begin(world).await;
                world.plan_on_disk(M1, |disk| disk.freeze_after(changes));
                world.start(M1);
                let deadline = Duration::from_nanos(world.now()) + RUN_TIME_MAX;
                while world.is_running(M1) && Duration::from_nanos(world.now()) < deadline {
                    world.sleep(LOOK).await;
                }
                world.cut_power(M1);
                let state = state_of(world, M1);
                assert!(self.states.contains(&state), "{state} after {changes} changes");
                seen.push(state);
                world.start(M1);
                finish(world).await;
            });
        }
        assert_eq!(BTreeSet::from_iter(&seen), BTreeSet::from_iter(self.states));
    }
}

fn state_of(world: &World, id: MachineId) -> &'static str {
    let disk = world.on_disk(id, FaultyDisk::fork).expect("the machine exists");
    let directory = world.directory(id).expect("the machine exists");
    let copy = Directory { disk: std::sync::Arc::new(disk), ..directory };
    copy.inspect().expect("the directory is readable").state.name()
}

fn without_autopilot(_: &mut Profile) {}

/// Waits for the cluster, and commits a write on all members.
async fn with_a_write(world: &World) {
    world.settle().await.expect("the cluster is bootstrapped");
    write(world, M2, 0).await;
    assert_has_write(world).await;
}

async fn assert_has_write(world: &World) {
    world.settle().await.expect("the cluster recovers");
    for id in world.machines() {
        let has_write = || (world.member(id)?.reader().store().revision() == 2).then_some(());
        until(world, "every member has the write", has_write).await;
    }
    assert!(["member", "forced"].contains(&state_of(world, M1)));
}

/// Checks that `m1` has joined again, and that its old log was moved and not deleted.
async fn assert_has_rejoined(world: &World) {
    assert_has_write(world).await;
    let old_log = Path::new("/data/member.old/wal");
    let verify = |disk: &FaultyDisk| kvorum_wal::inspect::verify(&disk.fork(), old_log);
    let old_log = world.on_disk(M1, verify).expect("it exists").expect("the old log is whole");
    assert_ne!(Some(old_log.identity.member), world.member_id(M1));
}

/// Stops `m1`, and gives it a file as an earlier run would have written it.
fn stop_with_file(world: &World, name: &str, text: &str) {
    world.kill(M1);
    let path = Path::new("/data/member").join(name);
    let written = world.on_disk(M1, |disk| disk.set_contents(&path, text.as_bytes()));
    written.expect("it exists").expect("it has space");
}

async fn until_stopped(world: &World) {
    while world.is_running(M1) {
        world.sleep(LOOK).await;
    }
}

/// Starts `m1` on a copy of its disk from before the last write.
async fn revert_disk(world: &World) {
    world.settle().await.expect("the cluster is bootstrapped");
    let copy = world.on_disk(M1, FaultyDisk::fork).expect("it exists");
    with_a_write(world).await;
    // The member reports the write to its peers.
    world.sleep(world.profile().election_timeout).await;
    world.kill(M1);
    world.give_old_disk(M1, copy);
}

#[test]
fn a_bootstrap_survives_a_power_loss() {
    for profile in [without_autopilot, with_autopilot] {
        let transition = Transition { profile, states: &["empty", "bootstrapping", "member"] };
        transition.interrupt(async |_| (), with_a_write);
    }
}

#[test]
fn a_join_survives_a_power_loss() {
    let states = &["empty", "joining", "member"];
    let wipe = async |world: &World| {
        with_a_write(world).await;
        world.empty_disk(M1);
    };
    Transition { profile: with_autopilot, states }.interrupt(wipe, assert_has_write);
    let start_late = async |world: &World| {
        world.kill(M1);
        until(world, "a leader", || world.leader()).await;
        write(world, M2, 0).await;
        // For an initial member, the other value of the flag is `existing`.
        world.restart_with_flags(M1, true);
    };
    Transition { profile: without_autopilot, states }.interrupt(start_late, assert_has_write);
}

#[test]
fn an_automatic_restore_survives_a_power_loss() {
    let profile = |profile: &mut Profile| {
        with_autopilot(profile);
        profile.switches.restores = true;
    };
    Transition { profile, states: &["empty", "restoring", "member"] }
        .interrupt(async |_| (), with_a_write);
}

#[test]
fn a_force_survives_a_power_loss() {
    let force = async |world: &World| {
        with_a_write(world).await;
        let member = world.member_id(M1).expect("it has run");
        world.kill(M1);
        [M2, M3].into_iter().for_each(|id| world.destroy_machine(id));
        world.force(M1, member);
    };
    let profile = without_autopilot;
    Transition { profile, states: &["member", "forced"] }.interrupt(force, assert_has_write);
    let drop_flag = async |world: &World| {
        force(world).await;
        assert_has_write(world).await;
        world.kill(M1);
    };
    Transition { profile, states: &["forced", "member"] }.interrupt(drop_flag, assert_has_write);
}

#[test]
fn a_removal_survives_a_power_loss() {
    let is_gone = async |world: &World| {
        until(world, "it stays stopped", || (!world.machines().contains(&M1)).then_some(())).await;
    };
    let remove = async |world: &World| {
        world.kill(M1);
        until(world, "a leader", || world.leader()).await;
        assert!(world.remove(M1.assigned_member(), RULES).await);
    };
    let profile = without_autopilot;
    Transition { profile, states: &["empty", "bootstrapping", "refused"] }
        .interrupt(remove, is_gone);
    let remove_with_data = async |world: &World| {
        with_a_write(world).await;
        remove(world).await;
    };
    Transition { profile, states: &["member", "removed"] }.interrupt(remove_with_data, is_gone);
}

#[test]
fn the_discovery_and_the_end_of_an_outdated_disk_survive_a_power_loss() {
    let transition = Transition { profile: with_autopilot, states: &["member", "outdated"] };
    transition.interrupt(revert_disk, assert_has_rejoined);
    let all_were_reverted = async |world: &World| {
        with_a_write(world).await;
        stop_with_file(world, "outdated", "entry 999 999\n");
    };
    let transition = Transition { profile: without_autopilot, states: &["outdated", "member"] };
    transition.interrupt(all_were_reverted, assert_has_write);
}

#[test]
fn setting_outdated_data_aside_survives_a_power_loss() {
    let states = &["outdated", "setting-aside", "empty", "joining", "member"];
    let begin = async |world: &World| {
        revert_disk(world).await;
        world.start(M1);
        until_stopped(world).await;
    };
    Transition { profile: with_autopilot, states }.interrupt(begin, assert_has_rejoined);
}

#[test]
fn setting_removed_data_aside_survives_a_power_loss() {
    let states = &["removed", "setting-aside", "empty", "joining", "member"];
    let begin = async |world: &World| {
        with_a_write(world).await;
        let member = world.member_id(M1).expect("it has run");
        world.kill(M1);
        assert!(world.remove(member, RULES).await);
        world.start(M1);
        until_stopped(world).await;
    };
    Transition { profile: with_autopilot, states }.interrupt(begin, assert_has_rejoined);
}

#[test]
fn setting_corrupt_data_aside_survives_a_power_loss() {
    let states = &["damaged", "setting-aside", "empty", "joining", "member"];
    let begin = async |world: &World| {
        with_a_write(world).await;
        stop_with_file(world, "unusable", "an entry needs a record that is lost");
    };
    Transition { profile: with_autopilot, states }.interrupt(begin, assert_has_rejoined);
}

/// No file records this state: each start finds the corruption again, until the log has left the directory.
#[test]
fn setting_a_corrupt_log_aside_survives_a_power_loss() {
    let states = &["damaged", "setting-aside", "empty", "joining", "member"];
    let begin = async |world: &World| {
        with_a_write(world).await;
        world.kill(M1);
        let identity = world.directory(M1).expect("the machine exists").wal_dir.join("identity");
        let flipped = world.on_disk(M1, |disk| disk.flip(&identity, 20, 1));
        flipped.expect("it exists").expect("it has a log");
    };
    Transition { profile: with_autopilot, states }.interrupt(begin, assert_has_write);
}

#[test]
fn replacing_a_refused_id_survives_a_power_loss() {
    let states = &["refused", "setting-aside", "empty", "joining", "member"];
    let begin = async |world: &World| {
        with_a_write(world).await;
        world.empty_disk(M1);
        world.start(M1);
        while world.member(M1).is_none() {
            world.sleep(LOOK / 20).await;
        }
        stop_with_file(world, "unusable", "it has lost the log that a peer has seen");
    };
    Transition { profile: with_autopilot, states }.interrupt(begin, assert_has_write);
}
