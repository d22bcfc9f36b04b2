//! Tests of increments: a full backup and all increments are the state that a full backup of the last moment would be.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{
    Backup, BackupBase, BackupChain, BackupCheck, BackupError, BackupFile, BackupLabel, Bootstrap,
    CheckpointError, IncrementError, InitialState, MemberSeed, bootstrap,
};
use kvorum_mvcc::Read;
use kvorum_proto::entry::{CommandKind, MemberAttributes};
use kvorum_types::{ClusterId, LeaseId, MemberId};
use prost::Message;

use crate::checkpoint::{contents, populated};
use crate::fixture::{Fixture, files, member_dir};
use crate::random::Random;

const CLUSTER: ClusterId = ClusterId(7);

pub fn read(mut backup: Backup) -> Vec<u8> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < backup.bytes() {
        bytes.extend(backup.read_at(bytes.len() as u64, usize::MAX).unwrap());
    }
    bytes
}

pub fn full(fixture: &Fixture) -> Vec<u8> {
    let pin = fixture.machine.pin().unwrap();
    read(fixture.checkpoints.backup(pin, CLUSTER, None))
}

/// The description of a backup that a client sends: the header and the digest of its file.
fn base_of(backup: &[u8]) -> BackupBase {
    let state_bytes = u32::from_le_bytes(backup[12..16].try_into().unwrap()) as usize;
    let header = Bytes::copy_from_slice(&backup[..48 + state_bytes + 4]);
    BackupBase::parse(&header, &backup[backup.len() - 32..]).unwrap()
}

fn increment_of(
    cluster: ClusterId,
    fixture: &Fixture,
    base: &[u8],
) -> Result<Vec<u8>, IncrementError> {
    let pin = fixture.machine.pin().unwrap();
    let base = base_of(base).check(&pin, cluster)?;
    Ok(read(fixture.checkpoints.backup(pin, cluster, Some(base))))
}

pub fn increment(fixture: &Fixture, base: &[u8]) -> Result<Vec<u8>, IncrementError> {
    increment_of(CLUSTER, fixture, base)
}

/// Saves files as `0`, `1` and so on. Returns their paths.
fn save(parts: &[Vec<u8>]) -> (FaultyDisk, Vec<PathBuf>) {
    let (disk, dir) = (FaultyDisk::new(), Path::new("/saved"));
    disk.create_dir_all(dir).unwrap();
    let paths = (0..parts.len()).map(|number| dir.join(number.to_string()));
    let paths: Vec<PathBuf> = paths.collect();
    for (path, part) in paths.iter().zip(parts) {
        disk.set_contents(path, part).unwrap();
    }
    (disk, paths)
}

pub fn verify(parts: &[Vec<u8>]) -> Result<BackupChain, BackupError> {
    let (disk, paths) = save(parts);
    let (last, earlier) = paths.split_last().unwrap();
    BackupChain::verify(&disk, earlier, last, BackupCheck::Digest)
}

/// The first machine of a cluster that was restored from these files.
pub fn restored(chain: &BackupChain) -> Fixture {
    let members = vec![MemberSeed {
        id: MemberId(9),
        name: "new".to_owned(),
        peer_urls: vec!["http://new:2380".to_owned()],
        is_learner: false,
    }];
    let membership = Bytes::from_static(b"new engine");
    let new_cluster = Bootstrap { membership, members, bump_revision: 0, mark_compacted: false };
    let disk = FaultyDisk::new();
    bootstrap(chain, Arc::new(disk.clone()), &member_dir(), new_cluster).unwrap();
    Fixture::with(disk, Vec::new(), Some(0)).unwrap()
}

fn announce(fixture: &mut Fixture, history_mark: u64) {
    let client_urls = vec!["http://m1:2379".to_owned()];
    let attributes =
        MemberAttributes { member_id: 1, name: "m1".to_owned(), client_urls, history_mark };
    fixture.command(CommandKind::MemberAttributes, attributes.encode_to_vec().into()).unwrap();
}

/// A cluster whose members have announced themselves.
pub fn announced(keys: usize, history_mark: u64) -> Fixture {
    let mut fixture = populated(keys);
    announce(&mut fixture, history_mark);
    fixture
}

/// All leases with their keys.
fn leases(fixture: &Fixture) -> Vec<(LeaseId, i64, Vec<String>)> {
    let view = fixture.machine.reader().leases();
    view.iter().map(|(id, lease)| (id, lease.ttl, fixture.keys_of(id.0).unwrap())).collect()
}

#[test]
fn random_histories_are_restored_from_a_chain_as_from_a_full_backup() {
    let (mut made, mut refused) = (0, 0);
    for seed in 0..30 {
        let (mut random, mut fixture) = (Random::new(seed), announced(30, 5));
        let mut parts = vec![full(&fixture)];
        for step in 0..120 {
            let (key, lease) = (format!("key{}", random.below(40)), 1 + random.below(6) as i64);
            // Many of these are refused, such as a second grant of a lease.
            let _ = match random.below(12) {
                0..=4 => fixture.put(&key, &"v".repeat(random.below(50) as usize)),
                5 => fixture.put_leased(&key, "leased", lease),
                6 => fixture.grant_reply(lease, 60 + step),
                7 => fixture.revoke(lease),
                8 => fixture.compact(fixture.view().revision() - random.below(20) as i64),
                _ => fixture.delete(&key, ""),
            };
            if random.one_in(4) {
                fixture.maintain();
            }
            if random.one_in(40) {
                // Every second member starts from a new checkpoint.
                if random.one_in(2) {
                    fixture.checkpoint().unwrap();
                }
                fixture = fixture.restart().unwrap();
            }
            if !random.one_in(15) {
                continue;
            }
            match increment(&fixture, parts.last().unwrap()) {
                Ok(next) => {
                    parts.push(next);
                    made += 1;
                }
                Err(IncrementError::DeletionsDropped { .. }) => {
                    parts = vec![full(&fixture)];
                    refused += 1;
                }
                Err(error) => panic!("seed {seed}: {error}"),
            }
            let chain = verify(&parts).unwrap();
            let whole = verify(&[full(&fixture)]).unwrap();
            assert_eq!(chain.auth().encode(), whole.auth().encode());
            let (chain, whole) = (restored(&chain), restored(&whole));
            assert_eq!(contents(&chain.view()), contents(&fixture.view()), "seed {seed}");
            assert_eq!(contents(&whole.view()), contents(&fixture.view()), "seed {seed}");
            assert_eq!(leases(&chain), leases(&fixture), "seed {seed}");
        }
    }
    assert!(made > 100, "{made} made, {refused} refused");
}

#[test]
fn an_increment_is_refused_where_it_would_not_continue_the_backup() {
    let (mut ours, mut same_settings) = (announced(40, 1), announced(40, 2));
    let backup = full(&ours);
    let refusal = |made: Result<Vec<u8>, IncrementError>| made.unwrap_err();
    let other_cluster = increment_of(ClusterId(8), &ours, &backup);
    let (theirs, not_ours) = (CLUSTER, ClusterId(8));
    assert_eq!(refusal(other_cluster), IncrementError::OtherCluster { theirs, ours: not_ours });
    same_settings.put("key1", "x").unwrap();
    assert_eq!(refusal(increment(&same_settings, &backup)), IncrementError::OtherHistory);
    let unnamed = ours.checkpoints.backup(ours.machine.pin().unwrap(), ClusterId::default(), None);
    let unnamed = read(unnamed);
    assert_eq!(refusal(increment(&ours, &unnamed)), IncrementError::Unnamed);

    // A member that lacks the last writes.
    let behind = announced(39, 1);
    let ahead = refusal(increment(&behind, &backup));
    assert!(matches!(ahead, IncrementError::Ahead { .. }), "{ahead}");

    // Nothing has changed, then one key.
    let empty = increment(&ours, &backup).unwrap();
    ours.put("key1", "after").unwrap();
    let next = increment(&ours, &empty).unwrap();
    let chain = verify(&[backup, empty, next]).unwrap();
    assert_eq!(chain.increment_count(), 2);
    assert_eq!(contents(&restored(&chain).view()), contents(&ours.view()));
}

/// A member that was made the only one may lack what the others have committed, and writes other things in its place.
#[test]
fn a_forced_cluster_does_not_continue_the_backups_of_the_one_before() {
    use kvorum_machine::{BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, Payload};
    use kvorum_proto::entry::{Batch, Command, Entry, MemberRemove};

    let mut fixture = announced(40, 1);
    let backup = full(&fixture);
    let command = Command {
        kind: CommandKind::MemberRemove.into(),
        format_version: COMMAND_FORMAT_VERSION,
        request: MemberRemove { member_id: 2 }.encode_to_vec().into(),
        ..Command::default()
    };
    let batch = Batch {
        origin: 1,
        commands: vec![command],
        format_version: BATCH_FORMAT_VERSION,
        ..Batch::default()
    };
    let entry = Entry { batches: vec![batch], second: None };
    fixture.apply(Payload::Commands(entry.encode_to_vec().into()));
    assert_eq!(increment(&fixture, &backup).unwrap_err(), IncrementError::OtherHistory);
    let backup = full(&fixture);
    fixture.put("key1", "after").unwrap();
    increment(&fixture, &backup).unwrap();
}

#[test]
fn files_that_do_not_belong_together_are_refused() {
    let mut fixture = announced(40, 1);
    let first = full(&fixture);
    fixture.put("key1", "one").unwrap();
    let second = increment(&fixture, &first).unwrap();
    fixture.put("key1", "two").unwrap();
    let third = increment(&fixture, &second).unwrap();
    let parts = |parts: &[&Vec<u8>]| parts.iter().map(|part| part.to_vec()).collect::<Vec<_>>();
    verify(&parts(&[&first, &second, &third])).unwrap();

    let left_out = verify(&parts(&[&first, &third])).unwrap_err();
    assert!(matches!(left_out, BackupError::OtherBase { .. }), "{left_out}");
    let two_full = verify(&parts(&[&first, &first])).unwrap_err();
    assert!(matches!(two_full, BackupError::NoIncrement { .. }), "{two_full}");
    let alone = verify(&parts(&[&third])).unwrap_err();
    let is_alone =
        |error| matches!(error, BackupError::Checkpoint(CheckpointError::Increment { .. }));
    assert!(is_alone(alone));

    // Whoever expects a full backup, or a checkpoint, does not take an increment for one.
    let (disk, paths) = save(&parts(&[&second]));
    assert!(is_alone(BackupFile::verify(&disk, &paths[0], BackupCheck::Digest).unwrap_err()));
    let member = announced(3, 1);
    let refused = crate::fixture::receive(&member.checkpoints, &second);
    assert!(matches!(refused, Err(CheckpointError::Increment { .. })), "{refused:?}");
    let file = crate::snapshot_files::add_file(&member.disk, 9999, &second);
    let imported = crate::snapshot_files::import(&member.disk, None, &[file]).map(drop);
    assert!(imported.is_err());

    let label = BackupLabel::read(&disk, &paths[0]).unwrap();
    assert_eq!(label.base.unwrap().digest, first[first.len() - 32..]);
    assert_eq!(label.digest.unwrap(), second[second.len() - 32..]);
}

#[test]
fn an_increment_with_any_byte_flipped_or_missing_is_refused() {
    let mut fixture = announced(9, 1);
    let first = full(&fixture);
    fixture.put("key1", "one").unwrap();
    let second = increment(&fixture, &first).unwrap();
    verify(&[first.clone(), second.clone()]).unwrap();
    for offset in 0..second.len() {
        let mut corrupted = second.clone();
        corrupted[offset] ^= 1 << (offset % 8);
        assert!(verify(&[first.clone(), corrupted]).is_err(), "byte {offset}");
        let cut = second[..offset].to_vec();
        assert!(verify(&[first.clone(), cut]).is_err(), "cut at {offset}");
    }
    for corrupt_header in [&b""[..], &first[..40], &first[1..200]] {
        let header = Bytes::copy_from_slice(corrupt_header);
        assert!(BackupBase::parse(&header, &first[first.len() - 32..]).is_err());
    }
}

#[test]
fn an_aborted_increment_leaves_nothing_behind() {
    let mut fixture = announced(9, 1);
    let first = full(&fixture);
    for number in 0..200 {
        fixture.put(&format!("key{number}"), &"x".repeat(20_000)).unwrap();
    }
    let before = files(&fixture.disk, &member_dir());
    let pin = fixture.machine.pin().unwrap();
    let base = base_of(&first).check(&pin, CLUSTER).unwrap();
    let mut backup = fixture.checkpoints.backup(pin, CLUSTER, Some(base));
    assert!(
        (backup.read_at(0, usize::MAX).unwrap().len() as u64) < backup.bytes(),
        "there is more"
    );
    assert_eq!(files(&fixture.disk, &member_dir()), before, "it needs no file");
    drop(backup);
    assert_eq!(files(&fixture.disk, &member_dir()), before);
}
