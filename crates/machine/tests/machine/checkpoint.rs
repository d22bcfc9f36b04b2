//! Tests of checkpoints: a checkpoint restores the same state, and a corrupt one is refused.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kvorum_disk::{Disk, FaultyDisk, OpKind};
use kvorum_machine::{
    CheckpointError, CheckpointInfo, CheckpointStep, Checkpoints, LogEvidence, MemberSeed,
    OpenError, Origin, Payload,
};
use kvorum_mvcc::{RangeOptions, Read, View};
use kvorum_types::{KeyRange, MemberId};

use crate::fixture::{
    Fixture, files, finish_checkpoint, header_end, manifest_indexes, member_dir, named_segments,
    state_dir, state_files, transfer, unnamed_files, used_bytes,
};
use crate::scene::state;

/// A history with several keys in several generations, a compaction and members.
pub fn populated(keys: usize) -> Fixture {
    let mut fixture = Fixture::new();
    let members = (1..=3)
        .map(|id| MemberSeed {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![format!("http://m{id}:2380")],
            is_learner: id == 3,
        })
        .collect();
    fixture.apply(Payload::Membership { encoded: Bytes::from_static(b"engine"), members });
    for number in 0..keys {
        fixture.put(&format!("key{}", number % 7), &"x".repeat(number % 40)).unwrap();
        if number % 5 == 4 {
            fixture.delete(&format!("key{}", number % 3), "").unwrap();
        }
    }
    let revision = fixture.view().revision();
    fixture.compact(revision / 2).unwrap();
    fixture
}

/// All data at all readable revisions.
pub fn contents(view: &View) -> Vec<String> {
    let mut out = Vec::new();
    for at in view.compact_revision().max(1)..=view.revision() {
        let read = view.range(&KeyRange::all(), at, &RangeOptions::default()).unwrap();
        out.push(format!("{at}: {:?}", read.records));
    }
    out.push(format!("{:?}", view.hash(0).unwrap()));
    out
}

pub fn pinned_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

/// The state of the pinned files that have leases.
pub fn pinned_state() -> Fixture {
    let mut fixture = populated(12);
    fixture.grant(7, 60).unwrap();
    fixture.grant(-3, 3600).unwrap();
    fixture.put_leased("key1", "leased", 7).unwrap();
    fixture
}

/// A member with two checkpoints that share no segment: the newer one follows a rewrite.
fn rewritten() -> (Fixture, [CheckpointInfo; 2]) {
    let mut fixture = populated(40);
    let older = fixture.checkpoint().unwrap();
    fixture.put("later", "1").unwrap();
    fixture.compact(fixture.view().revision()).unwrap();
    fixture.maintain();
    let newer = fixture.checkpoint().unwrap();
    let [old, new] = [&older, &newer].map(|info| named_segments(&fixture.disk, &info.path));
    assert!(!old.is_empty() && old.iter().all(|segment| !new.contains(segment)), "{old:?} {new:?}");
    fixture.purged = Some(older.position.index);
    (fixture, [older, newer])
}

/// A way to make a manifest unusable, or its first segment.
type Corruption = fn(&FaultyDisk, &CheckpointInfo);

const CORRUPTIONS: [(&str, Corruption); 5] = [
    ("header", |disk, info| disk.flip(&info.path, 20, 1).unwrap()),
    ("trailer", |disk, info| disk.flip(&info.path, info.bytes - 1, 1).unwrap()),
    ("missing segment", |disk, info| disk.remove(&named_segments(disk, &info.path)[0].0).unwrap()),
    ("empty segment", |disk, info| {
        disk.set_contents(&named_segments(disk, &info.path)[0].0, b"").unwrap()
    }),
    ("record and key table", |disk, info| {
        let (path, table_offset) = &named_segments(disk, &info.path)[0];
        disk.flip(path, table_offset - 1, 1).unwrap();
        disk.flip(path, *table_offset, 1).unwrap();
    }),
];

#[test]
fn a_checkpoint_restores_the_state_it_was_written_from() {
    for keys in [0, 1, 40] {
        let mut fixture = populated(keys);
        let info = fixture.checkpoint().unwrap();
        assert_eq!(Some(info.position), fixture.machine.applied());
        assert_eq!(info.membership, fixture.machine.membership());
        let expected = contents(&fixture.view());
        let members = fixture.machine.reader().members();

        let restored = fixture.restart().unwrap();
        assert_eq!(restored.origin, Origin::Checkpoint(info.position));
        assert_eq!(contents(&restored.view()), expected);
        assert_eq!(restored.machine.reader().members(), members);
        assert_eq!(restored.machine.membership(), info.membership);
    }
}

#[test]
fn a_checkpoint_holds_the_state_that_was_published_when_it_began() {
    let mut fixture = populated(200);
    let (expected, position) = (contents(&fixture.view()), fixture.machine.applied());
    let request = prost::Message::encode_to_vec(&crate::fixture::put("key1", "not published"));
    let kind = kvorum_proto::entry::CommandKind::Put;
    fixture.apply_unpublished(crate::fixture::commands([(kind, request.into())]));
    let mut writer = fixture.begin_checkpoint();
    let info = loop {
        match writer.step(|_| true).unwrap() {
            CheckpointStep::Done(info) => break info,
            CheckpointStep::Abandoned => panic!("nothing has replaced the state"),
            CheckpointStep::Sealing | CheckpointStep::More => {
                fixture.put("key1", "written meanwhile").unwrap();
                fixture.step();
            }
        }
    };
    fixture.put("key1", "written after").unwrap();
    let revision = fixture.view().revision();
    fixture.compact(revision).unwrap();
    fixture.maintain();
    assert_eq!(Some(info.position), position);

    let mut other = Fixture::new();
    let checkpoint = transfer(&fixture.checkpoints, &info, &other.checkpoints, 100).unwrap();
    other.machine.install(checkpoint).unwrap();
    assert_eq!(contents(&other.view()), expected);
    assert_eq!(contents(&fixture.reopen().unwrap().view()), expected);
}

#[test]
fn a_checkpoint_writes_only_what_is_new() {
    let mut fixture = populated(1000);
    fixture.checkpoint().unwrap();
    assert!(used_bytes(&fixture.disk) > 30_000);
    fixture.put("one", "more").unwrap();
    let before = fixture.disk.counts().written_bytes;
    fixture.checkpoint().unwrap();
    let written_bytes = fixture.disk.counts().written_bytes - before;
    assert!(written_bytes < 1000, "{written_bytes} bytes");
}

/// Earlier, a compaction freed the blocks of a checkpoint in progress once they exceeded the limit for blocks held by
/// readers, and the member stopped.
#[test]
fn a_checkpoint_comes_to_its_end_however_much_is_compacted_meanwhile() {
    let mut fixture = populated(200);
    fixture.maintain();
    let expected = contents(&fixture.view());
    let writer = fixture.begin_checkpoint();
    for number in 0..300 {
        fixture.put(&format!("key{}", number % 7), &"x".repeat(40)).unwrap();
    }
    let revision = fixture.view().revision();
    fixture.compact(revision).unwrap();
    fixture.maintain();
    let info = finish_checkpoint(writer, &mut fixture.maintainer).unwrap();

    let mut other = Fixture::new();
    let checkpoint = transfer(&fixture.checkpoints, &info, &other.checkpoints, 100).unwrap();
    other.machine.install(checkpoint).unwrap();
    assert_eq!(contents(&other.view()), expected);
}

/// Calls `check` with every copy of `good` that has one byte changed, or another length.
pub fn for_each_corruption(good: &[u8], check: impl Fn(&[u8], &str)) {
    for offset in 0..good.len() {
        for mask in [0x01, 0x80] {
            let mut bad = good.to_vec();
            bad[offset] ^= mask;
            check(&bad, &format!("byte {offset} ^ {mask:#x}"));
        }
        check(&good[..offset], &format!("cut to {offset}"));
    }
    check(&[good, b"\0"].concat(), "one byte more");
    check(&[good, good].concat(), "twice");
}

#[test]
fn a_manifest_with_any_byte_flipped_or_missing_is_refused() {
    let mut fixture = pinned_state();
    let info = fixture.checkpoint().unwrap();
    for_each_corruption(&fixture.disk.contents(&info.path).unwrap(), |bytes, what| {
        fixture.disk.set_contents(&info.path, bytes).unwrap();
        let before = files(&fixture.disk, &member_dir());
        match Fixture::with(fixture.disk.clone(), Vec::new(), Some(3)).map(drop) {
            Err(OpenError::NeedsSnapshot { purged: 3, refused }) => {
                assert_eq!(refused.len(), 1, "{what}")
            }
            other => panic!("{what}: {other:?}"),
        }
        assert_eq!(files(&fixture.disk, &member_dir()), before, "{what}");
    });
}

#[test]
fn a_complete_log_stands_in_for_the_only_checkpoint() {
    let mut fixture = populated(9);
    let info = fixture.checkpoint().unwrap();
    for (what, corrupt) in CORRUPTIONS {
        let disk = fixture.disk.fork();
        corrupt(&disk, &info);
        let mut rebuilt = Fixture::with(disk, fixture.log.clone(), None).unwrap();
        assert_eq!((rebuilt.origin, rebuilt.refused.len()), (Origin::Nothing, 1), "{what}");
        assert_eq!(files(&rebuilt.disk, &member_dir()), [], "{what}");
        rebuilt.replay();
        assert_eq!(state(&rebuilt.machine), state(&fixture.machine), "{what}");
    }
}

#[test]
fn a_start_falls_back_to_the_older_manifest() {
    let (fixture, [older, newer]) = rewritten();
    for (what, corrupt) in CORRUPTIONS {
        let disk = fixture.disk.fork();
        corrupt(&disk, &newer);
        let mut opened = Fixture::with(disk, fixture.log.clone(), fixture.purged).unwrap();
        assert_eq!(
            (opened.origin, opened.refused.len()),
            (Origin::Checkpoint(older.position), 1),
            "{what}"
        );
        assert_eq!(manifest_indexes(&opened.disk), [older.position.index], "{what}");
        assert!(unnamed_files(&opened.disk).is_empty(), "{what}");
        opened.replay();
        opened.checkpoint().unwrap();
        let again = opened.reopen().unwrap();
        assert_eq!(state(&again.machine), state(&fixture.machine), "{what}");
    }
}

#[test]
fn corruption_of_the_older_manifest_does_not_disturb_a_start() {
    let (fixture, [older, newer]) = rewritten();
    for (what, corrupt) in CORRUPTIONS {
        let disk = fixture.disk.fork();
        corrupt(&disk, &older);
        let opened = Fixture::with(disk, Vec::new(), fixture.purged).unwrap();
        assert_eq!(opened.origin, Origin::Checkpoint(newer.position), "{what}");
        assert_eq!(state(&opened.machine), state(&fixture.machine), "{what}");
    }
}

#[test]
fn nothing_is_deleted_when_no_state_opens() {
    let (mut fixture, [older, newer]) = rewritten();
    fixture.put("in a segment", "that no manifest names").unwrap();
    fixture.maintain();
    assert!(!unnamed_files(&fixture.disk).is_empty());
    for (what, corrupt) in CORRUPTIONS {
        // The older manifest is either corrupt too, or the log does not reach it.
        for is_purged in [false, true] {
            let disk = fixture.disk.fork();
            corrupt(&disk, &newer);
            if !is_purged {
                corrupt(&disk, &older);
            }
            let before = files(&disk, &member_dir());
            let purged = Some(older.position.index + u64::from(is_purged));
            let opened = Fixture::with(disk.clone(), Vec::new(), purged).map(drop);
            assert!(matches!(opened, Err(OpenError::NeedsSnapshot { .. })), "{what}: {opened:?}");
            assert_eq!(files(&disk, &member_dir()), before, "{what}");
        }
    }
}

#[test]
fn a_segment_that_only_the_older_manifest_names_stays_until_that_manifest_is_gone() {
    for restarts in [false, true] {
        let (mut fixture, [older, _]) = rewritten();
        let segments = named_segments(&fixture.disk, &older.path);
        if restarts {
            fixture = fixture.restart().unwrap();
        }
        fixture.maintain();
        // No age of a replaced segment counts while a manifest names it.
        fixture.checkpoints.remove_unused_segments(fixture.options.view_age_max * 10);
        let disk = fixture.disk.clone();
        let existing = || segments.iter().filter(|(path, _)| disk.exists(path).unwrap()).count();
        assert_eq!(existing(), segments.len());
        assert!(fixture.checkpoints.has_obsolete());

        // A manifest that cannot be deleted keeps them too, until the next start.
        fixture.put("a", "1").unwrap();
        disk.fail_nth(Some(OpKind::Remove), 1, io::ErrorKind::Other);
        fixture.checkpoint().unwrap();
        assert_eq!((disk.exists(&older.path).unwrap(), existing()), (true, segments.len()));
        assert!(!fixture.checkpoints.has_obsolete());
        fixture.reopen().unwrap();
        assert_eq!((disk.exists(&older.path).unwrap(), existing()), (false, 0));
    }
}

#[test]
fn a_manifest_that_cannot_be_read_is_not_taken_for_corrupt() {
    let (fixture, [older, newer]) = rewritten();
    let fallback = || fixture.checkpoints.fallback().map(|info| info.position);
    for kind in [OpKind::Open, OpKind::Read] {
        fixture.disk.fail_nth(Some(kind), 1, io::ErrorKind::Other);
        let errors = fixture.checkpoints.examine();
        assert!(
            matches!(&errors[..], [CheckpointError::Io { path, .. }] if *path == newer.path),
            "{errors:?}"
        );
        fixture.disk.fail_nth(Some(kind), 1, io::ErrorKind::Other);
        assert!(matches!(fixture.checkpoints.read(&newer, None), Err(CheckpointError::Io { .. })));
        assert_eq!(fallback(), Some(older.position));

        let disk = fixture.disk.fork();
        disk.fail_nth(Some(kind), 1, io::ErrorKind::Other);
        let opened = Fixture::with(disk.clone(), Vec::new(), None).map(drop);
        assert!(
            matches!(opened, Err(OpenError::Checkpoint(CheckpointError::Io { .. }))),
            "{opened:?}"
        );
        assert_eq!(files(&disk, &member_dir()), files(&fixture.disk, &member_dir()));
    }
    assert!(fixture.checkpoints.examine().is_empty());
}

#[test]
fn dropping_the_fallback_frees_the_segments_that_only_it_names() {
    for restarts in [false, true] {
        let (mut fixture, [_, newer]) = rewritten();
        if restarts {
            fixture = fixture.restart().unwrap();
        }
        let before = used_bytes(&fixture.disk);
        fixture.checkpoints.drop_fallback();
        fixture.checkpoints.free_all_unused();
        assert!(used_bytes(&fixture.disk) < before / 2);
        assert_eq!(manifest_indexes(&fixture.disk), [newer.position.index]);
        assert!(unnamed_files(&fixture.disk).is_empty());
        assert!(fixture.checkpoints.fallback().is_none(), "the log must not be purged further");

        // The last manifest is never dropped, and becomes the next fallback.
        fixture.checkpoints.drop_fallback();
        fixture.put("a", "1").unwrap();
        fixture.checkpoint().unwrap();
        assert_eq!(fixture.checkpoints.fallback().unwrap().position, newer.position);
    }
}

/// A member that starts on a full disk asks for this before its maintainer has run.
#[test]
fn the_fallback_stays_if_dropping_it_frees_no_segment() {
    let mut fixture = populated(40);
    let older = fixture.checkpoint().unwrap();
    fixture.put("a", "1").unwrap();
    fixture.checkpoint().unwrap();
    let stays = |fixture: &Fixture| {
        fixture.checkpoints.drop_fallback();
        fixture.checkpoints.fallback().is_some_and(|fallback| fallback.path == older.path)
    };
    assert!(stays(&fixture));
    let mut fixture = fixture.reopen().unwrap();
    assert!(stays(&fixture), "after a start");
    assert!(!fixture.checkpoints.has_obsolete(), "before the maintainer's first step");
    fixture.compact(fixture.view().revision()).unwrap();
    fixture.maintain();
    assert!(fixture.checkpoints.has_obsolete());
    assert!(stays(&fixture), "both manifests name the replaced segment");
}

#[test]
fn the_fallback_stays_if_the_newest_manifest_is_damaged() {
    for is_known in [true, false] {
        let (fixture, [older, newer]) = rewritten();
        fixture.disk.flip(&newer.path, newer.bytes / 2, 1).unwrap();
        if is_known {
            assert_eq!(fixture.checkpoints.examine().len(), 1);
        }
        fixture.checkpoints.drop_fallback();
        fixture.checkpoints.free_all_unused();
        assert_eq!(fixture.restart().unwrap().origin, Origin::Checkpoint(older.position));
    }
}

#[test]
fn a_checkpoint_of_a_newer_version_is_neither_used_nor_deleted() {
    let mut fixture = populated(9);
    let info = fixture.checkpoint().unwrap();
    let mut bytes = fixture.disk.contents(&info.path).unwrap();
    // The version follows the magic. The header ends with its checksum, after the metadata.
    bytes[8] = 99;
    let end = header_end(&bytes);
    let crc = crc32c::crc32c(&bytes[..end]);
    bytes[end..end + 4].copy_from_slice(&crc.to_le_bytes());
    fixture.disk.set_contents(&info.path, &bytes).unwrap();
    let disk = fixture.disk.clone();
    let before = files(&disk, &member_dir());
    let Err(OpenError::Checkpoint(error)) = fixture.restart().map(|_| ()) else { panic!("opens") };
    assert!(matches!(error, CheckpointError::UnknownFormatVersion { found: 99, .. }), "{error}");
    assert_eq!(files(&disk, &member_dir()), before);
}

#[test]
fn the_newest_two_are_retained() {
    let mut fixture = Fixture::new();
    let mut infos: Vec<CheckpointInfo> = Vec::new();
    for number in 0..5 {
        fixture.put("a", &number.to_string()).unwrap();
        infos.push(fixture.checkpoint().unwrap());
    }
    assert_eq!(manifest_indexes(&fixture.disk), [3, 4]);
    assert_eq!(fixture.checkpoints.latest().unwrap().position, infos[4].position);
    assert_eq!(fixture.checkpoints.fallback().unwrap().position, infos[3].position);
    assert!(matches!(fixture.checkpoints.read(&infos[2], None), Err(CheckpointError::Replaced)));
}

/// An idle member frees replaced segments in this way.
#[test]
fn further_checkpoints_of_the_same_position_replace_the_first() {
    let mut fixture = populated(100);
    fixture.compact(fixture.view().revision()).unwrap();
    let first = fixture.checkpoint().unwrap();
    fixture.maintain();
    let before = used_bytes(&fixture.disk);
    for _ in 0..2 {
        assert!(fixture.checkpoints.has_obsolete());
        fixture.checkpoint().unwrap();
    }
    assert!(!fixture.checkpoints.has_obsolete() && used_bytes(&fixture.disk) < before / 2);
    assert_eq!(manifest_indexes(&fixture.disk), [first.position.index; 2]);
    let latest = fixture.checkpoints.latest().unwrap();
    assert_eq!(fixture.reopen().unwrap().checkpoints.latest().unwrap().path, latest.path);
}

#[test]
fn a_manifest_proves_a_synced_entry_only_if_its_writer_was_notified_of_it() {
    let mut fixture = populated(3);
    let evidence = |fixture: &Fixture| {
        let evidence = LogEvidence::read(&fixture.disk, &member_dir(), &[]).unwrap();
        (evidence.has_state(), evidence.synced_index())
    };
    assert_eq!(evidence(&fixture), (false, None));
    let info = fixture.checkpoint().unwrap();
    assert_eq!(evidence(&fixture), (true, Some(info.position.index)));
    fixture.put("a", "1").unwrap();
    let mut writer = fixture.begin_checkpoint();
    fixture.maintain();
    while !matches!(writer.step(|_| false).unwrap(), CheckpointStep::Done(_)) {}
    assert_eq!(evidence(&fixture), (true, None));
}

#[test]
fn a_manifest_that_cannot_be_read_is_not_taken_for_one_that_proves_nothing() {
    let mut fixture = populated(3);
    fixture.checkpoint().unwrap();
    fixture.disk.fail_next_on("manifest-", OpKind::Read, io::ErrorKind::Other);
    LogEvidence::read(&fixture.disk, &member_dir(), &[]).unwrap_err();
}

/// The log may begin right after the corrupt checkpoint, and the previous one can still be used to rebuild the state.
#[test]
fn a_checkpoint_corrupted_while_the_member_runs_stays_until_the_next_and_is_no_fallback() {
    let mut fixture = populated(3);
    let first = fixture.checkpoint().unwrap();
    fixture.put("a", "1").unwrap();
    let second = fixture.checkpoint().unwrap();
    let checkpoints = fixture.checkpoints.clone();
    let fallback = || checkpoints.fallback().map(|info| info.position);
    assert!(checkpoints.examine().is_empty());
    assert_eq!((fallback(), checkpoints.has_obsolete()), (Some(first.position), false));

    fixture.disk.flip(&second.path, second.bytes / 2, 0x10).unwrap();
    assert!(matches!(checkpoints.examine()[..], [CheckpointError::Corrupt { .. }]));
    assert_eq!((fallback(), checkpoints.has_obsolete()), (None, true));
    assert_eq!(checkpoints.latest().unwrap().position, second.position);

    fixture.put("a", "2").unwrap();
    let third = fixture.checkpoint().unwrap();
    let left: Vec<_> = checkpoints.newest_first().iter().map(|info| info.position).collect();
    assert_eq!((left, fallback()), (vec![third.position, first.position], Some(first.position)));
}

#[test]
fn a_full_disk_ends_a_checkpoint_and_takes_nothing() {
    let mut failure_count = 0;
    for free_bytes in (0..).step_by(37) {
        let mut fixture = populated(20);
        let first = fixture.checkpoint().unwrap();
        fixture.put("a", &"large".repeat(200)).unwrap();
        fixture.disk.set_capacity(Some(used_bytes(&fixture.disk) + free_bytes));
        let Err(error) = fixture.checkpoint() else { break };
        failure_count += 1;
        assert!(error.downcast_ref().is_none_or(CheckpointError::is_out_of_space), "{error}");
        assert_eq!(fixture.checkpoints.latest().unwrap().position, first.position);
        assert_eq!(state_files(&fixture.disk, "new-"), [] as [PathBuf; 0]);

        fixture.put("b", "reads and writes go on").unwrap();
        fixture.disk.set_capacity(None);
        assert!(fixture.checkpoint().unwrap().position > first.position);
        let expected = state(&fixture.machine);
        fixture.disk.power_loss_taking_all();
        assert_eq!(state(&fixture.reopen().unwrap().machine), expected, "{free_bytes} bytes free");
    }
    assert!(failure_count > 30, "{failure_count}");
}

/// The components of a machine are used by several threads.
#[test]
fn components_can_be_sent_between_threads() {
    fn is_send<T: Send>() {}
    fn is_shared<T: Send + Sync + Clone>() {}
    is_send::<kvorum_machine::Machine>();
    is_send::<kvorum_machine::Pin>();
    is_send::<kvorum_machine::Checkpoint>();
    is_send::<kvorum_machine::CheckpointWriter>();
    is_send::<kvorum_machine::CheckpointReader>();
    is_send::<kvorum_machine::CheckpointReceiver>();
    is_send::<kvorum_machine::stream::Chunks<View>>();
    is_shared::<kvorum_machine::MachineReader>();
    is_shared::<Checkpoints>();
}

/// With `UPDATE_GOLDENFILES` set, this rewrites the example files. The format has then changed and needs a new version.
#[test]
fn the_format_of_a_manifest_is_the_pinned_one() {
    let mut fixture = pinned_state();
    let info = fixture.checkpoint().unwrap();
    let (segment, _) = named_segments(&fixture.disk, &info.path).remove(0);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        for (path, name) in [(&info.path, "manifest_v1.bin"), (&segment, "manifest_v1_segment.bin")]
        {
            std::fs::write(pinned_path(name), fixture.disk.contents(path).unwrap()).unwrap();
        }
    }
    let pinned = |name| std::fs::read(pinned_path(name)).unwrap();
    assert_eq!(fixture.disk.contents(&info.path).unwrap(), pinned("manifest_v1.bin"));

    let disk = FaultyDisk::new();
    disk.create_dir_all(&state_dir()).unwrap();
    for (name, pinned_name) in [
        ("manifest-00000000000000000018-000001", "manifest_v1.bin"),
        ("segment-000000000001", "manifest_v1_segment.bin"),
    ] {
        disk.set_contents(&state_dir().join(name), &pinned(pinned_name)).unwrap();
    }
    let opened = Fixture::with(disk, Vec::new(), Some(18)).unwrap();
    assert_eq!(state(&opened.machine), state(&fixture.machine));
    assert_eq!(opened.machine.reader().store().corrupt_segment_count(), 0);
}
