//! Tests of online defragmentation, together with checkpoints, snapshots and restarts.

use kvorum_disk::FaultyDisk;
use kvorum_mvcc::{Defragmentation, DefragmentationStatus, Read};

use crate::fixture::{Fixture, state_files, tiny_options, transfer, unnamed_files};

fn begin(fixture: &Fixture) -> Defragmentation {
    fixture.machine.reader().store().defragment()
}

fn is_done(defragmentation: &Defragmentation) -> bool {
    defragmentation.status() == DefragmentationStatus::Done
}

/// A member with several segments, each with too few superfluous changes to be rewritten unasked.
fn fragmented(prefix: &str) -> Fixture {
    let disk = FaultyDisk::new();
    let mut fixture = Fixture::with_options(disk, tiny_options(), Vec::new(), None).unwrap();
    for number in (0..24).chain((0..24).step_by(9)) {
        fixture.put(&format!("{prefix}{number:02}"), &"x".repeat(50)).unwrap();
    }
    fixture.compact(fixture.view().revision()).unwrap();
    fixture.maintain();
    fixture.checkpoint().unwrap();
    assert!(superfluous_bytes(&fixture) > 0);
    fixture
}

fn superfluous_bytes(fixture: &Fixture) -> u64 {
    let sizes = fixture.machine.reader().store().sizes();
    sizes.stored_bytes - sizes.in_use_bytes
}

/// Runs one step. Writes a checkpoint if the maintainer waits for replaced segments to go, as a member does.
fn step(fixture: &mut Fixture) {
    if fixture.step() && fixture.checkpoints.has_obsolete() {
        fixture.checkpoint().unwrap();
    }
    fixture.checkpoints.free_all_unused();
}

#[test]
fn a_store_is_defragmented_while_it_is_written_and_read() {
    let mut fixture = fragmented("key");
    let (old_view, old_segments) = (fixture.view(), state_files(&fixture.disk, "segment-"));
    let defragmentation = begin(&fixture);
    for number in 0..10 {
        fixture.put(&format!("key{number:02}"), "written meanwhile").unwrap();
        step(&mut fixture);
        step(&mut fixture);
    }
    for _ in 0..2 {
        fixture.maintain();
        fixture.checkpoint().unwrap();
    }
    assert!(
        unnamed_files(&fixture.disk).iter().any(|path| old_segments.contains(path)),
        "it is still read"
    );
    assert_eq!(old_view.get(b"key01", 0).unwrap().unwrap().value(), "x".repeat(50).as_bytes());
    drop(old_view);
    (0..200).for_each(|_| step(&mut fixture));
    assert!(is_done(&defragmentation), "{defragmentation:?}");
    assert_eq!((superfluous_bytes(&fixture), unnamed_files(&fixture.disk)), (0, vec![]));
    let hash = fixture.view().hash(0).unwrap();
    let fixture = fixture.reopen().unwrap();
    assert_eq!((fixture.view().hash(0).unwrap(), superfluous_bytes(&fixture)), (hash, 0));
}

#[test]
fn a_defragmentation_that_is_cut_short_at_any_step_loses_nothing() {
    for steps in 0.. {
        let mut fixture = fragmented("key");
        let (hash, defragmentation) = (fixture.view().hash(0).unwrap(), begin(&fixture));
        (0..steps).for_each(|_| step(&mut fixture));
        fixture.disk.power_loss(steps);
        let fixture = fixture.reopen().unwrap();
        assert!(fixture.refused.is_empty(), "{steps}: {:?}", fixture.refused);
        assert_eq!((fixture.view().hash(0).unwrap(), unnamed_files(&fixture.disk)), (hash, vec![]));
        if is_done(&defragmentation) {
            assert!(steps > 3, "it takes several steps");
            return;
        }
        assert!(steps < 200, "it does not end");
    }
}

#[test]
fn a_second_request_joins_the_running_one() {
    let mut fixture = fragmented("key");
    let first = begin(&fixture);
    step(&mut fixture);
    let second = begin(&fixture);
    for _ in 0..200 {
        assert_eq!(first.status(), second.status());
        step(&mut fixture);
    }
    assert!(is_done(&first));
    let third = begin(&fixture);
    assert!(!is_done(&third));
    fixture.maintain();
    assert!(is_done(&third));
}

/// etcd issue 20271: a member was defragmented while it installed a snapshot. It continued to write to a file that had
/// been replaced, and those writes were lost at the next restart.
#[test]
fn issue_20271_what_follows_a_snapshot_that_met_a_defragmentation_outlives_a_restart() {
    for steps in 0.. {
        let (mut leader, mut follower) = (fragmented("key"), fragmented("mine"));
        leader.put("ahead", "1").unwrap();
        let info = leader.checkpoint().unwrap();
        let (old_segments, defragmentation) =
            (state_files(&follower.disk, "segment-"), begin(&follower));
        let checkpoint = transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap();
        (0..steps).for_each(|_| step(&mut follower));
        let was_done = is_done(&defragmentation);
        follower.machine.install(checkpoint).unwrap();
        follower.checkpoints.remove_unneeded();
        follower.log.clone_from(&leader.log);
        follower.purged = Some(info.position.index);
        for number in 0..10 {
            for member in [&mut leader, &mut follower] {
                member.put("later", &number.to_string()).unwrap();
                step(member);
            }
        }
        (0..200).for_each(|_| step(&mut follower));
        assert!(is_done(&defragmentation), "{steps} steps: {defragmentation:?}");
        follower.checkpoint().unwrap();
        let segments = state_files(&follower.disk, "segment-");
        assert!(segments.iter().all(|path| !old_segments.contains(path)), "{steps} steps");
        assert!(unnamed_files(&follower.disk).is_empty(), "{steps} steps");
        let hash = leader.view().hash(0).unwrap();
        assert_eq!(follower.view().hash(0).unwrap(), hash, "{steps} steps");
        let follower = follower.reopen().unwrap();
        assert_eq!(follower.view().hash(0).unwrap(), hash, "{steps} steps and a restart");
        if was_done {
            assert!(steps > 3, "{steps} steps");
            return;
        }
        assert!(steps < 200, "it does not end");
    }
}
