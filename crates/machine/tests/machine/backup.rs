//! Tests of backups: a backup is restored as the initial state of a new cluster, and a corrupt one is refused.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::FaultyDisk;
use kvorum_machine::{
    Backup, BackupCheck, BackupError, BackupFile, Bootstrap, CheckpointError, MemberSeed, Origin,
    Payload, RESTORED_AT,
};
use kvorum_mvcc::{RangeOptions, Read, ReadError};
use kvorum_random::Random;
use kvorum_types::{ClusterId, KeyRange, LeaseId, MemberId};

use crate::checkpoint::{contents, populated};
use crate::fixture::{Fixture, files, member_dir, state_files, unnamed_files};

const READ_BYTES: usize = 1000;

fn back_up(fixture: &Fixture) -> Backup {
    let pin = fixture.machine.pin().unwrap();
    fixture.checkpoints.backup(pin, ClusterId::default(), None)
}

/// A backup in a foreign format, of 6 MB.
fn back_up_to_file(fixture: &Fixture) -> Backup {
    let foreign = fixture.checkpoints.foreign_backup();
    foreign.create().unwrap().write_all_at(0, &[&vec![7; 6_000_000]]).unwrap();
    foreign.finish(fixture.view().revision()).unwrap()
}

/// The bytes of a backup, read in the same way as for a client.
fn bytes_of(backup: &mut Backup) -> Vec<u8> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < backup.bytes() {
        bytes.extend(backup.read_at(bytes.len() as u64, READ_BYTES).unwrap());
    }
    bytes
}

fn saved_by(fixture: &Fixture) -> Vec<u8> {
    bytes_of(&mut back_up(fixture))
}

fn saved(bytes: &[u8]) -> (FaultyDisk, PathBuf) {
    let (disk, path) = (FaultyDisk::new(), PathBuf::from("/saved/backup.db"));
    kvorum_disk::Disk::create_dir_all(&disk, Path::new("/saved")).unwrap();
    disk.set_contents(&path, bytes).unwrap();
    (disk, path)
}

fn verify(bytes: &[u8], check: BackupCheck) -> Result<BackupFile, BackupError> {
    let (disk, path) = saved(bytes);
    BackupFile::verify(&disk, &path, check)
}

fn new_cluster() -> Bootstrap {
    let members = vec![MemberSeed {
        id: MemberId(9),
        name: "new".to_owned(),
        peer_urls: vec!["http://new:2380".to_owned()],
        is_learner: false,
    }];
    let membership = Bytes::from_static(b"new engine");
    Bootstrap { membership, members, bump_revision: 0, mark_compacted: false }
}

/// The first machine of a cluster restored from a backup.
fn restored(bytes: &[u8], new_cluster: Bootstrap) -> Fixture {
    let (disk, path) = saved(bytes);
    let file = BackupFile::verify(&disk, &path, BackupCheck::Digest).unwrap();
    file.bootstrap(Arc::new(disk.clone()), &member_dir(), new_cluster).unwrap();
    // Everything that is not durable yet is lost.
    disk.power_loss_taking_all();
    Fixture::with(disk, Vec::new(), Some(0)).unwrap()
}

#[test]
fn a_backup_is_the_state_it_was_pinned_at_and_nobody_elses() {
    for mut fixture in [populated(200), large()] {
        let own = fixture.checkpoint().unwrap();
        let expected = contents(&fixture.view());
        let mut backup = back_up(&fixture);
        let mut bytes = backup.read_at(0, READ_BYTES).unwrap().to_vec();
        // New checkpoints replace older checkpoints, but not backups.
        for _ in 0..3 {
            fixture.put("key2", "written meanwhile").unwrap();
            fixture.checkpoint().unwrap();
        }
        assert!(fixture.checkpoints.newest_first().iter().all(|info| info.path != own.path));
        while (bytes.len() as u64) < backup.bytes() {
            fixture.put("key1", "and later").unwrap();
            let current = fixture.view().revision();
            fixture.compact(current).unwrap();
            fixture.maintain();
            bytes.extend(backup.read_at(bytes.len() as u64, 1_000_000).unwrap());
        }
        let restored = restored(&bytes, new_cluster());
        assert!(contents(&restored.view()) == expected);
    }
}

#[test]
fn a_backup_leaves_nothing_behind_whether_it_is_done_or_not() {
    let mut fixture = populated(40);
    fixture.checkpoint().unwrap();
    let before = files(&fixture.disk, &member_dir());
    let mut backup = back_up(&fixture);
    backup.read_at(0, READ_BYTES).unwrap();
    assert_eq!(files(&fixture.disk, &member_dir()), before, "it needs no file");
    drop(backup);
    let backup = back_up_to_file(&fixture);
    assert_eq!(files(&fixture.disk, &member_dir()), before, "a whole backup has no name");
    drop(backup);
    let foreign = fixture.checkpoints.foreign_backup();
    foreign.create().unwrap();
    assert_ne!(files(&fixture.disk, &member_dir()), before);
    drop(foreign);
    assert_eq!(files(&fixture.disk, &member_dir()), before);
}

/// A history of 6 MB that does not compress well.
fn large() -> Fixture {
    let mut fixture = Fixture::new();
    let mut random = Random::new(1);
    for number in 0..60 {
        let value: String =
            (0..100_000 / 16).map(|_| format!("{:016x}", random.number())).collect();
        fixture.put(&format!("key{number}"), &value).unwrap();
    }
    fixture
}

#[test]
fn the_space_of_a_foreign_backup_is_freed_in_chunks_after_it_was_sent() {
    let fixture = Fixture::new();
    let mut backup = back_up_to_file(&fixture);
    assert!(backup.takes_space());
    assert!(!fixture.checkpoints.free_chunk(), "the backup is still being sent");
    bytes_of(&mut backup);
    drop(backup);
    assert!(fixture.checkpoints.free_chunk());
    while fixture.checkpoints.free_chunk() {}
}

#[test]
fn a_backup_keeps_its_segments_until_it_is_dropped() {
    let mut fixture = large();
    fixture.checkpoint().unwrap();
    let (segments, expected) = (state_files(&fixture.disk, "segment-"), saved_by(&fixture));
    let mut backup = back_up(&fixture);
    assert!(!backup.takes_space(), "the store needs the same segments");
    fixture.delete("key", "kez").unwrap();
    fixture.put("last", "1").unwrap();
    fixture.compact(fixture.view().revision()).unwrap();
    let reclaim = |fixture: &mut Fixture| {
        for _ in 0..3 {
            fixture.maintain();
            fixture.checkpoint().unwrap();
        }
    };
    reclaim(&mut fixture);
    assert!(backup.takes_space());
    assert!(bytes_of(&mut backup) == expected);
    drop(backup);
    reclaim(&mut fixture);
    assert!(state_files(&fixture.disk, "segment-").iter().all(|path| !segments.contains(path)));
    assert_eq!(unnamed_files(&fixture.disk), [] as [PathBuf; 0]);
}

#[test]
fn a_backup_is_the_same_in_any_chunks_and_needs_no_free_space() {
    let mut compacted = populated(300);
    compacted.grant(7, 60).unwrap();
    for mut fixture in [compacted, large()] {
        fixture.maintain();
        let expected = saved_by(&fixture);
        fixture.disk.set_capacity(Some(0));
        for seed in 0..5 {
            let (mut random, mut backup) = (Random::new(seed), back_up(&fixture));
            assert_eq!(backup.bytes(), expected.len() as u64);
            let mut bytes = Vec::new();
            while bytes.len() < expected.len() {
                let bytes_max = 1 + random.number() as usize % (expected.len() / 10);
                bytes.extend(backup.read_at(bytes.len() as u64, bytes_max).unwrap());
            }
            assert!(bytes == expected, "seed {seed}");
            assert!(backup.read_at(bytes.len() as u64, 1).unwrap().is_empty());
        }
    }
}

#[test]
fn a_backup_cannot_be_read_out_of_order() {
    let fixture = populated(40);
    let mut backup = back_up(&fixture);
    backup.read_at(0, 100).unwrap();
    let refused = backup.read_at(0, 100).expect_err("that part is gone").to_string();
    assert!(refused.ends_with("a backup is read once and in order: 100 is next"), "{refused}");
}

#[test]
fn a_restored_state_stands_before_the_first_entry_and_knows_only_the_new_members() {
    let mut fixture = populated(40);
    fixture.grant(7, 60).unwrap();
    fixture.put_leased("leased", "x", 7).unwrap();
    let bytes = saved_by(&fixture);
    assert_eq!(bytes.len() % 512, 32);
    let restored = restored(&bytes, new_cluster());
    assert_eq!(restored.origin, Origin::Checkpoint(RESTORED_AT));
    assert_eq!(restored.machine.applied(), Some(RESTORED_AT));
    let (at, membership) = restored.machine.membership().unwrap();
    assert_eq!((at, &membership[..]), (RESTORED_AT, &b"new engine"[..]));
    let reader = restored.machine.reader();
    let members: Vec<_> = reader.members().iter().map(|m| (m.id, m.name.clone())).collect();
    assert_eq!(members, [(MemberId(9), "new".to_owned())]);
    assert!(reader.removed().is_empty());
    let lease = reader.leases().get(LeaseId(7)).unwrap();
    assert_eq!((lease.ttl, lease.granted), (60, 0));
    assert_eq!(restored.keys_of(7).unwrap(), ["leased"]);
    assert_eq!(contents(&restored.view()), contents(&fixture.view()));
}

#[test]
fn a_raised_revision_comes_before_what_is_written_next_and_old_history_is_compacted() {
    let fixture = populated(40);
    let was = fixture.view().revision();
    let raised = Bootstrap { bump_revision: 1_000_000, mark_compacted: true, ..new_cluster() };
    let mut restored = restored(&saved_by(&fixture), raised);
    let (revision, view) = (was + 1_000_000, restored.view());
    assert_eq!((view.revision(), view.compact_revision()), (revision, revision));
    let old = view.range(&KeyRange::all(), was, &RangeOptions::default());
    assert!(matches!(old, Err(ReadError::Compacted)), "{old:?}");
    let now = |view: &kvorum_mvcc::View| {
        view.range(&KeyRange::all(), 0, &RangeOptions::default()).unwrap().records
    };
    assert_eq!(now(&view), now(&fixture.view()));
    restored.log = vec![Payload::Blank];
    restored.put("next", "x").unwrap();
    assert_eq!(restored.view().revision(), revision + 1);
    let at = revision + 1;
    restored.compact(at).unwrap();
    restored.maintain();
    assert_eq!(restored.view().compact_revision(), at);
}

#[test]
fn a_backup_with_any_byte_flipped_or_missing_is_refused() {
    let good = saved_by(&populated(9));
    let summary = verify(&good, BackupCheck::Digest).unwrap().summary();
    assert_eq!(summary.bytes, good.len() as u64);
    for offset in 0..good.len() {
        let mut corrupted = good.clone();
        corrupted[offset] ^= 1 << (offset % 8);
        assert!(verify(&corrupted, BackupCheck::Digest).is_err(), "byte {offset}");
        // Without the digest only the checkpoint's own checksums are verified, so a corrupt digest is not detected.
        if offset < good.len() - 32 {
            assert!(verify(&corrupted, BackupCheck::NoDigest).is_err(), "byte {offset}");
        }
    }
    for length in 0..good.len() {
        assert!(verify(&good[..length], BackupCheck::Digest).is_err(), "cut at {length}");
    }
    for padding in [1, 32, 480, 512, 513, 1024] {
        let padded = [&good[..], &vec![0; padding]].concat();
        assert!(verify(&padded, BackupCheck::Digest).is_err(), "{padding} zeros behind it");
        assert!(verify(&padded, BackupCheck::NoDigest).is_err(), "{padding} zeros behind it");
    }
}

/// The hash lets the operator distinguish backups, and is part of the id of a restored cluster.
#[test]
fn the_hash_of_a_backup_depends_on_its_content() {
    let hash_after = |value: &str| {
        let mut fixture = populated(9);
        fixture.put("key1", value).unwrap();
        verify(&saved_by(&fixture), BackupCheck::Digest).unwrap().summary().hash
    };
    assert_eq!(hash_after("one"), hash_after("one"));
    assert_ne!(hash_after("one"), hash_after("two"));
}

#[test]
fn a_checkpoint_file_is_taken_only_without_a_digest() {
    let mut fixture = populated(40);
    fixture.checkpoint().unwrap();
    let bytes = fixture.snapshot();
    assert!(matches!(verify(&bytes, BackupCheck::Digest), Err(BackupError::NoDigest)));
    let bare = verify(&bytes, BackupCheck::NoDigest).unwrap().summary();
    let sealed = verify(&saved_by(&fixture), BackupCheck::NoDigest).unwrap().summary();
    assert_eq!((bare.hash, bare.revision), (sealed.hash, sealed.revision));
    assert_eq!(
        (bare.change_count, bare.compact_revision),
        (sealed.change_count, sealed.compact_revision)
    );
}

/// Found by `tests/faults/fuzz`: the revision stayed at the highest possible number, and the first write of the new cluster
/// overflowed.
#[test]
fn fuzz_a_revision_is_not_raised_beyond_what_a_store_may_have() {
    let fixture = populated(20);
    let (disk, path) = saved(&saved_by(&fixture));
    let file = BackupFile::verify(&disk, &path, BackupCheck::Digest).unwrap();
    for bump_revision in [u64::MAX, 1 << 63, i64::MAX as u64, 1 << 62] {
        let new_cluster = Bootstrap { bump_revision, ..new_cluster() };
        let refused =
            file.bootstrap(Arc::new(disk.clone()), &member_dir(), new_cluster).unwrap_err();
        assert!(matches!(refused, CheckpointError::RevisionTooHigh { .. }), "{refused}");
        assert_eq!(files(&disk, &member_dir()), []);
    }
    let new_cluster = Bootstrap { bump_revision: 1 << 61, ..new_cluster() };
    let mut restored = restored(&saved_by(&fixture), new_cluster);
    // Index 0 is already used by the restored state.
    restored.log.push(Payload::Blank);
    restored.put("key", "value").unwrap();
    assert!(restored.view().revision() > 1 << 61);
}
