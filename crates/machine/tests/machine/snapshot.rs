//! Tests of snapshots: their bytes, their transfer, and their installation.

use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{CheckpointError, Checkpoints, FatalError, OpenError, Origin, Payload};
use kvorum_mvcc::{Config, Read};
use kvorum_random::Random;

use crate::checkpoint::{contents, for_each_corruption, pinned_path, pinned_state, populated};
use crate::fixture::{
    Fixture, files, finish_checkpoint, manifest_indexes, member_dir, named_segments, options,
    position, receive, state_files, tiny_options, transfer, transfer_increment, unnamed_files,
};
use crate::increments::announced;
use crate::scene::state;

/// The indexes of the existing checkpoints.
fn retained(fixture: &Fixture) -> Vec<u64> {
    manifest_indexes(&fixture.disk)
}

/// A member that has applied the first entries of a leader's log, and has written a checkpoint then.
fn follower_of(leader: &Fixture, entry_count: usize) -> Fixture {
    let mut follower = Fixture::new();
    follower.log = leader.log[..entry_count].to_vec();
    follower.replay();
    follower.checkpoint().unwrap();
    follower
}

/// Released versions read these bytes, so the example is never rewritten.
#[test]
fn the_format_is_the_pinned_one() {
    let mut fixture = pinned_state();
    fixture.checkpoint().unwrap();
    assert_eq!(
        fixture.snapshot(),
        std::fs::read(pinned_path("checkpoint_v2_deletions.ckpt")).unwrap()
    );
}

#[test]
fn a_snapshot_is_the_same_bytes_at_every_offset_and_at_any_time() {
    let mut fixture = populated(40);
    fixture.grant(7, 60).unwrap();
    let info = fixture.checkpoint().unwrap();
    let read = |fixture: &Fixture, since| {
        let mut reader = fixture.checkpoints.read(&info, since).unwrap();
        let bytes = reader.read_at(0, usize::MAX).unwrap();
        assert_eq!((bytes.len() as u64, reader.since()), (reader.bytes(), since));
        bytes
    };
    let sinces = [None, Some(1), Some(30), Some(info.revision)];
    let expected = sinces.map(|since| read(&fixture, since));
    assert!(expected[3].len() < expected[2].len() && expected[2].len() < expected[0].len());
    for (since, expected) in sinces.iter().zip(&expected) {
        let mut reader = fixture.checkpoints.read(&info, *since).unwrap();
        for offset in (0..=expected.len()).rev() {
            let end = expected.len().min(offset + 50);
            assert_eq!(reader.read_at(offset as u64, 50).unwrap(), expected[offset..end]);
        }
        assert!(reader.read_at(u64::MAX, 50).unwrap().is_empty());
    }
    fixture.revoke(7).unwrap();
    fixture.compact(fixture.view().revision()).unwrap();
    fixture.maintain();
    assert_eq!(sinces.map(|since| read(&fixture, since)), expected, "after a rewrite");
    let fixture = fixture.restart().unwrap();
    assert_eq!(sinces.map(|since| read(&fixture, since)), expected, "after a restart");
}

/// The snapshot is long enough for resume points.
#[test]
fn a_large_snapshot_resumes_anywhere_and_stays_whole_though_it_is_removed() {
    let mut fixture = Fixture::new();
    for number in 0..20 {
        fixture.put(&format!("large{number}"), &format!("{number:04}").repeat(1 << 18)).unwrap();
    }
    let info = fixture.checkpoint().unwrap();
    let mut readers = [None, Some(2)].map(|since| {
        let whole = fixture.checkpoints.read(&info, since).unwrap().read_at(0, usize::MAX).unwrap();
        (fixture.checkpoints.read(&info, since).unwrap(), whole)
    });
    fixture.delete("large", "largf").unwrap();
    for _ in 0..3 {
        fixture.put("key", "value").unwrap();
        fixture.compact(fixture.view().revision()).unwrap();
        fixture.maintain();
        fixture.checkpoint().unwrap();
    }
    assert!(!fixture.disk.exists(&info.path).unwrap());
    for (reader, whole) in &mut readers {
        for offset in [18 << 20, 7, (17 << 20) + 1, whole.len() - 1000, 3 << 20] {
            assert!(
                reader.read_at(offset as u64, 1000).unwrap() == whole[offset..][..1000],
                "at {offset}"
            );
        }
    }
}

#[test]
fn a_transfer_gives_the_same_state_whatever_the_chunks() {
    let mut from = populated(30);
    let info = from.checkpoint().unwrap();
    for chunk_bytes in [1, 13, 4096, 1 << 20] {
        let mut to = Fixture::new();
        let checkpoint = transfer(&from.checkpoints, &info, &to.checkpoints, chunk_bytes).unwrap();
        assert_eq!(
            (checkpoint.position(), checkpoint.membership()),
            (info.position, info.membership.clone())
        );
        to.machine.install(checkpoint).unwrap();
        assert_eq!(state(&to.machine), state(&from.machine));
        assert_eq!(to.snapshot(), from.snapshot());
    }
}

#[test]
fn a_lost_state_comes_back_from_another_member() {
    let mut leader = populated(30);
    let info = leader.checkpoint().unwrap();
    let disk = FaultyDisk::new();
    let open = || Fixture::with(disk.clone(), Vec::new(), Some(10));
    assert!(matches!(open(), Err(OpenError::NeedsSnapshot { purged: 10, .. })));
    let checkpoints = Checkpoints::find(Arc::new(disk.clone()), &member_dir(), options()).unwrap();
    transfer(&leader.checkpoints, &info, &checkpoints, 64).unwrap();
    let opened = open().unwrap();
    assert_eq!(opened.origin, Origin::Checkpoint(info.position));
    assert_eq!(contents(&opened.view()), contents(&leader.view()));
}

#[test]
fn the_old_state_stays_until_a_snapshot_is_verified() {
    let mut leader = populated(25);
    leader.checkpoint().unwrap();
    let (good, to) = (leader.snapshot(), follower_of(&leader, 5));
    let before = (files(&to.disk, &member_dir()), state(&to.machine));
    let is_unchanged = || {
        to.checkpoints.free_all_unused();
        files(&to.disk, &member_dir()) == before.0 && to.checkpoints.newest_first().len() == 1
    };
    let mut receiver = to.checkpoints.receive(None);
    receiver.write(&good).unwrap();
    assert!(!is_unchanged(), "segments are written while the bytes arrive");
    drop(receiver);
    assert!(is_unchanged());

    for_each_corruption(&good, |bytes, what| {
        let error = receive(&to.checkpoints, bytes).expect_err(what);
        assert!(error.is_corruption(), "{what}: {error}");
        assert!(is_unchanged(), "{what}");
    });
    assert_eq!(state(&to.machine), before.1);
    assert_eq!(state(&to.reopen().unwrap().machine), before.1);
}

#[test]
fn an_increment_shares_the_segments_of_the_receiver() {
    let mut leader = populated(200);
    let mut follower = follower_of(&leader, leader.log.len());
    let own = named_segments(&follower.disk, &follower.checkpoints.latest().unwrap().path);
    leader.put("new", "1").unwrap();
    leader.delete("key5", "").unwrap();
    let info = leader.checkpoint().unwrap();
    let before = follower.disk.counts().written_bytes;
    let base = follower.checkpoints.snapshot_base().unwrap();
    let received =
        transfer_increment(&leader.checkpoints, &info, &follower.checkpoints, base, 100).unwrap();
    assert!(follower.disk.counts().written_bytes - before < 1000);
    assert!(named_segments(&follower.disk, received.path()).starts_with(&own));
    follower.machine.install(received).unwrap();
    assert_eq!(state(&follower.machine), state(&leader.machine));
}

#[test]
fn an_increment_that_does_not_continue_the_state_is_refused() {
    let (mut leader, mut stranger) = (announced(30, 1), announced(30, 2));
    let follower = follower_of(&leader, leader.log.len());
    let base = follower.checkpoints.snapshot_base().unwrap();
    let revision = base.revision();
    for fixture in [&mut leader, &mut stranger] {
        fixture.put("a", "1").unwrap();
        fixture.put("a", "2").unwrap();
        fixture.checkpoint().unwrap();
    }
    let send = |from: &Fixture, since| {
        let mut reader = from.checkpoints.read(&from.checkpoints.latest().unwrap(), since)?;
        let mut receiver = follower.checkpoints.receive(Some(base.clone()));
        receiver.write(&reader.read_at(0, usize::MAX)?)?;
        receiver.finish()
    };
    for (from, since) in [
        (&leader, None),
        (&leader, Some(revision - 1)),
        (&leader, Some(revision + 1)),
        (&stranger, Some(revision)),
    ] {
        let refused = send(from, since);
        assert!(matches!(refused, Err(CheckpointError::Corrupt { .. })), "{since:?}: {refused:?}");
    }
    send(&leader, Some(revision)).unwrap();
}

/// The members sweep and rewrite at different times, and the leader drops tombstones early.
#[test]
fn random_followers_catch_up_by_increments_or_whole_snapshots() {
    let (mut increment_count, mut whole_count) = (0, 0);
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let options = Config { tombstone_bytes_min: 300, ..options() };
        let new = || Fixture::with_options(FaultyDisk::new(), options.clone(), Vec::new(), None);
        let (mut leader, mut follower) = (new().unwrap(), new().unwrap());
        for _ in 0..8 {
            write_randomly(&mut leader, &mut random);
            follower.log.clone_from(&leader.log);
            follower.replay();
            if random.coin() {
                follower.maintain();
            }
            follower.checkpoint().unwrap();
            if random.coin() {
                write_randomly(&mut leader, &mut random);
                follower.log.clone_from(&leader.log);
                follower.replay();
            }
            write_randomly(&mut leader, &mut random);
            let info = leader.checkpoint().unwrap();
            let (from, to) = (&leader.checkpoints, &follower.checkpoints);
            let base = to.snapshot_base().unwrap();
            let received = if from.read(&info, Some(base.revision())).unwrap().since().is_some() {
                increment_count += 1;
                transfer_increment(from, &info, to, base, 300)
            } else {
                whole_count += 1;
                transfer(from, &info, to, 300)
            };
            follower.machine.install(received.unwrap()).unwrap();
            follower.checkpoints.remove_unneeded();
            follower.maintain();
            if random.coin() {
                follower = follower.reopen().unwrap();
            }
            assert_eq!(state(&follower.machine), state(&leader.machine), "seed {seed}");
        }
    }
    assert!(increment_count > 30 && whole_count > 5, "{increment_count} and {whole_count}");
}

fn write_randomly(fixture: &mut Fixture, random: &mut Random) {
    for _ in 0..random.in_range(1..60) {
        let (key, lease) = (format!("key{}", random.in_range(0..12)), random.in_range(1..4));
        // Many of these are refused, such as a second grant of a lease.
        let _ = match random.in_range(0..12) {
            0..=3 => fixture.put(&key, &"v".repeat(random.in_range(0..50))),
            4 => fixture.put_leased(&key, "leased", lease),
            5 => fixture.grant_reply(lease, 60),
            6 => fixture.revoke(lease),
            7 => fixture.compact(fixture.view().revision() - random.in_range(0..5)),
            _ => fixture.delete(&key, ""),
        };
        if random.in_range(0..10) == 0 {
            fixture.maintain();
        }
    }
}

#[test]
fn a_checkpoint_that_is_not_ahead_is_not_installed() {
    let mut leader = populated(10);
    leader.checkpoint().unwrap();
    let checkpoint = receive(&leader.checkpoints, &leader.snapshot()).unwrap();
    assert!(matches!(leader.machine.install(checkpoint), Err(FatalError::OutOfOrder { .. })));
    assert!(matches!(
        leader.machine.apply(position(99), Payload::Blank, None),
        Err(FatalError::Stopped)
    ));
}

#[test]
fn a_checkpoint_with_a_lower_revision_is_not_installed_now_or_at_the_next_start() {
    let mut follower = Fixture::new();
    for key in ["a", "b", "c"] {
        follower.put(key, "acknowledged").unwrap();
    }
    let own = follower.checkpoint().unwrap();
    // This leader has more entries, and fewer writes.
    let mut leader = Fixture::new();
    leader.put("a", "other").unwrap();
    (0..5).for_each(|_| drop(leader.apply(Payload::Blank)));
    leader.checkpoint().unwrap();

    let checkpoint = receive(&follower.checkpoints, &leader.snapshot()).unwrap();
    let error = follower.machine.install(checkpoint).unwrap_err().to_string();
    assert!(error.contains("has revision 2, and this member has applied revision 4"), "{error}");
    assert_eq!(follower.view().revision(), 4);
    let next = follower.machine.apply(position(own.position.index + 1), Payload::Blank, None);
    assert!(matches!(next, Err(FatalError::Stopped)));
    assert_eq!(retained(&follower), [own.position.index]);
    assert_eq!(follower.restart().unwrap().view().revision(), 4);
}

#[test]
fn an_install_abandons_a_checkpoint_that_is_sealing() {
    let mut leader = populated(30);
    let info = leader.checkpoint().unwrap();
    let mut follower = Fixture::new();
    follower.put("mine", "1").unwrap();
    let writer = follower.begin_checkpoint();
    let received = transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap();
    follower.machine.install(received).unwrap();
    let ended = finish_checkpoint(writer, &mut follower.maintainer);
    assert_eq!(ended.unwrap_err().to_string(), "abandoned");
    assert_eq!(retained(&follower), [info.position.index]);
}

#[test]
fn corruption_that_comes_between_verifying_and_installing_is_never_served() {
    let mut leader = populated(20);
    let info = leader.checkpoint().unwrap();
    let (expected, mut refused_count) = (leader.view().hash(0).unwrap(), 0);
    for offset in (0..).step_by(31) {
        let mut follower = Fixture::new();
        let checkpoint = transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap();
        let (segment, table_offset) = named_segments(&follower.disk, checkpoint.path()).remove(0);
        if offset >= table_offset {
            break;
        }
        follower.disk.flip(&segment, offset, 0x08).unwrap();
        follower.machine.install(checkpoint).unwrap();
        match follower.view().hash(0) {
            Ok(hash) => assert_eq!(hash, expected, "byte {offset}"),
            Err(kvorum_mvcc::ReadError::Corrupt { .. }) => refused_count += 1,
            Err(error) => panic!("byte {offset}: {error}"),
        }
    }
    assert!(refused_count > 10, "{refused_count}");
}

#[test]
fn an_install_switches_readers_and_leaves_held_views_on_the_old_store() {
    let mut leader = populated(60);
    let info = leader.checkpoint().unwrap();
    let mut follower = Fixture::new();
    follower.put("mine", "1").unwrap();
    follower.maintain();
    let reader = follower.machine.reader();
    let (old_view, old_segments) = (reader.store().view(), state_files(&follower.disk, "segment-"));

    let checkpoint = transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap();
    follower.machine.install(checkpoint).unwrap();
    assert_eq!(follower.machine.applied(), Some(info.position));
    assert_eq!(reader.applied(), Some(info.position));
    assert_eq!(reader.members(), leader.machine.reader().members());
    assert_eq!(contents(&reader.store().view()), contents(&leader.view()));
    follower.maintain();
    assert!(old_view.get(b"mine", 0).unwrap().is_some());
    assert!(follower.view().get(b"mine", 0).unwrap().is_none());
    assert!(
        unnamed_files(&follower.disk).starts_with(&old_segments),
        "the old store is still read"
    );

    // From here on both members apply the same entries.
    drop(old_view);
    follower.log.clone_from(&leader.log);
    for fixture in [&mut leader, &mut follower] {
        fixture.put("both", "2").unwrap();
        fixture.maintain();
    }
    assert_eq!(contents(&follower.view()), contents(&leader.view()));
    follower.put("more", "3").unwrap();
    assert!(
        !follower.disk.exists(&old_segments[0]).unwrap(),
        "nobody reads the old store any more"
    );

    // A restart opens the installed store.
    leader.put("more", "3").unwrap();
    let follower = follower.restart().unwrap();
    assert_eq!(follower.origin, Origin::Checkpoint(info.position));
    assert_eq!(contents(&follower.view()), contents(&leader.view()));
}

#[test]
fn checkpoints_received_and_never_installed_do_not_push_out_this_members_own() {
    let mut leader = Fixture::new();
    let mut follower = Fixture::new();
    let mut own = Vec::new();
    for number in 0..3 {
        leader.put("a", &number.to_string()).unwrap();
        follower.put("a", &number.to_string()).unwrap();
        own.push(follower.checkpoint().unwrap().position.index);
    }
    // The log begins after this checkpoint, so losing it could not be repaired.
    follower.purged = Some(own[1]);
    for number in 3..9 {
        leader.put("a", &number.to_string()).unwrap();
        let info = leader.checkpoint().unwrap();
        drop(transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap());
        let retained = retained(&follower);
        assert_eq!(retained[..2], own[1..], "its newest, and one to fall back on");
        assert_eq!(retained[2..], [info.position.index], "and the last one received");
    }

    // Once the log has been applied past the received checkpoint, it counts as an own one.
    follower.log.clone_from(&leader.log);
    follower.replay();
    follower.put("a", "9").unwrap();
    let newest = follower.checkpoint().unwrap().position.index;
    assert_eq!(retained(&follower), [newest - 1, newest]);
}

#[test]
fn a_received_checkpoint_stays_while_it_may_still_be_installed() {
    let mut leader = Fixture::new();
    let mut follower = Fixture::new();
    follower.put("mine", "1").unwrap();
    let mine = follower.checkpoint().unwrap().position.index;
    let mut received = Vec::new();
    for number in 0..4 {
        leader.put("a", &number.to_string()).unwrap();
        leader.put("b", &number.to_string()).unwrap();
        let info = leader.checkpoint().unwrap();
        received.push(transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap());
    }
    assert_eq!(retained(&follower), [mine, 1, 3, 5, 7]);
    // Installing the oldest received checkpoint keeps it. The log no longer reaches the older ones.
    let first = received.remove(0);
    let installed = first.position();
    follower.machine.install(first).unwrap();
    drop(received);
    follower.checkpoints.remove_unneeded();
    assert_eq!(retained(&follower), [installed.index, 7]);
}

/// etcd issue 18055: a newer snapshot deleted the file of one that was waiting to be installed, and the member crashed.
#[test]
fn issue_18055_a_snapshot_that_waits_is_installed_though_newer_ones_have_come() {
    let mut leader = Fixture::new();
    let mut follower = Fixture::new();
    let mut received = Vec::new();
    for number in 0..4 {
        leader.put("a", &number.to_string()).unwrap();
        // The follower also writes its own checkpoints.
        follower.put("a", &number.to_string()).unwrap();
        follower.checkpoint().unwrap();
        leader.put("b", &number.to_string()).unwrap();
    }
    for number in 0..3 {
        leader.put("c", &number.to_string()).unwrap();
        let info = leader.checkpoint().unwrap();
        let waits = transfer(&leader.checkpoints, &info, &follower.checkpoints, 500).unwrap();
        received.push((waits, leader.view().hash(0).unwrap()));
        follower.checkpoints.remove_unneeded();
    }
    for (waits, hash) in received {
        let installed = waits.position().index;
        follower.machine.install(waits).unwrap();
        assert_eq!(follower.view().hash(0).unwrap(), hash);
        // The newer checkpoints are lost, so only this one remains.
        let disk = follower.disk.fork();
        for (index, path) in retained(&follower).into_iter().zip(state_files(&disk, "manifest-")) {
            if index > installed {
                disk.remove(&path).unwrap();
            }
        }
        let log = leader.log[..=installed as usize].to_vec();
        let restarted = Fixture::with(disk, log, Some(installed)).unwrap();
        assert_eq!(restarted.view().hash(0).unwrap(), hash);
    }
}

/// Regression test: the sender visited every record twice before its header, for which the receiver waits only 10 s.
#[test]
fn a_snapshot_begins_without_a_visit_to_the_records() {
    for key_count in [300, 3000] {
        let mut fixture = Fixture::with_options(FaultyDisk::new(), tiny_options(), vec![], None)
            .expect("an empty disk opens");
        for number in 0..key_count {
            fixture.put(&format!("key{number}"), "value").unwrap();
            fixture.maintain();
        }
        let info = fixture.checkpoint().unwrap();
        let checkpoints = &fixture.checkpoints;
        while checkpoints.prepare_snapshot() {}
        assert_eq!(checkpoints.measured_record_count(), key_count);
        checkpoints.read(&info, None).unwrap();
        assert_eq!(checkpoints.measured_record_count(), key_count);
        checkpoints.read(&info, Some(10)).unwrap();
        let visited_count = checkpoints.measured_record_count() - key_count;
        assert!(visited_count < 100, "an increment visits {visited_count} of {key_count} records");

        fixture.put("later", "value").unwrap();
        fixture.checkpoint().unwrap();
        while fixture.checkpoints.prepare_snapshot() {}
        let visited_count = fixture.checkpoints.measured_record_count() - key_count;
        assert!(visited_count < 200, "a checkpoint visits {visited_count} of {key_count} records");
    }
}

#[test]
fn a_receiver_reports_its_progress_after_reading_and_after_sorting() {
    let mut fixture = Fixture::new();
    for number in 0..5 {
        fixture.put(&format!("key{number}"), "value").unwrap();
    }
    fixture.checkpoint().unwrap();
    let mut receiver = Fixture::new().checkpoints.receive(None);
    receiver.write(&fixture.snapshot()).unwrap();
    let mut reports = Vec::new();
    receiver
        .finish_with(|indexed_count, all_count| reports.push((indexed_count, all_count)))
        .unwrap();
    assert_eq!(reports, [0, 2, 5].map(|indexed_count| (indexed_count, 5)));
}

#[test]
fn an_increment_to_ten_times_the_keys_indexes_only_its_own_records() {
    for key_count in [100, 1000] {
        let mut leader = populated(key_count);
        let mut follower = follower_of(&leader, leader.log.len());
        // The follower has applied more than its checkpoint has.
        leader.put("applied", "1").unwrap();
        follower.log.clone_from(&leader.log);
        follower.replay();
        leader.put("missed", "1").unwrap();
        leader.delete("key5", "").unwrap();
        let info = leader.checkpoint().unwrap();

        let base = follower.checkpoints.snapshot_base().unwrap();
        let mut reader = leader.checkpoints.read(&info, Some(base.revision())).unwrap();
        let mut receiver = follower.checkpoints.receive(Some(base));
        receiver.write(&reader.read_at(0, usize::MAX).unwrap()).unwrap();
        let mut reports = Vec::new();
        let received = receiver.finish_with(|count, all_count| reports.push((count, all_count)));
        assert_eq!(reports, [(0, 2), (2, 2)]);
        follower.machine.install(received.unwrap()).unwrap();
        assert_eq!(state(&follower.machine), state(&leader.machine));
        assert_eq!(state(&follower.reopen().unwrap().machine), state(&leader.machine));
    }
}
