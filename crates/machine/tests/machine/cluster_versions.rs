//! Tests of the cluster version: raising it, storing it, and the error of a version that is too old for it.

use kvorum_machine::cluster_version::{CLUSTER_VERSION_MAX, first_version};
use kvorum_machine::{Outcome, Reply};
use kvorum_proto::entry::{CommandKind, RaiseClusterVersion};
use prost::Message;

use crate::fixture::{Fixture, commands, member_dir, position, receive, transfer};

/// The offsets of a checkpoint's metadata and of its length.
const STATE_OFFSET: usize = 48;
const STATE_LENGTH_OFFSET: usize = 12;
const CRC_BYTES: usize = 4;

fn raise(fixture: &mut Fixture, cluster_version: u32) -> Outcome {
    fixture
        .command(CommandKind::RaiseClusterVersion, request(cluster_version).encode_to_vec().into())
}

fn request(cluster_version: u32) -> RaiseClusterVersion {
    RaiseClusterVersion { cluster_version, first_version: "9.8.7".to_owned() }
}

fn checkpoint_bytes(fixture: &mut Fixture) -> Vec<u8> {
    fixture.checkpoint().unwrap();
    fixture.snapshot()
}

#[test]
fn a_raised_cluster_version_outlives_restart_and_snapshot_and_never_falls() {
    let mut fixture = Fixture::new();
    fixture.put("a", "1").unwrap();
    assert_eq!(fixture.machine.reader().cluster_version(), 0);
    assert_eq!(raise(&mut fixture, 1), Ok(Reply::ClusterVersionRaised));
    assert_eq!(raise(&mut fixture, 0), Ok(Reply::ClusterVersionRaised));
    assert_eq!(fixture.machine.reader().cluster_version(), 1);
    fixture.maintain();
    let info = fixture.checkpoint().unwrap();

    let mut other = Fixture::new();
    let sent = transfer(&fixture.checkpoints, &info, &other.checkpoints, 1000).unwrap();
    other.machine.install(sent).unwrap();
    assert_eq!(other.machine.reader().cluster_version(), 1);

    let fixture = fixture.restart().unwrap();
    assert_eq!(fixture.machine.reader().cluster_version(), 1, "{:?}", fixture.origin);
}

/// Version 0.1.0 reads format version 1 of the metadata and refuses any other.
#[test]
fn the_metadata_changes_only_when_the_cluster_version_rises() {
    let mut fixture = Fixture::new();
    fixture.put("a", "1").unwrap();
    let before = checkpoint_bytes(&mut fixture);
    assert_eq!(before[STATE_OFFSET..][..2], [0x08, 1]);
    raise(&mut fixture, 1).unwrap();
    let after = checkpoint_bytes(&mut fixture);
    assert_eq!(after[STATE_OFFSET..][..2], [0x08, 2]);
}

#[test]
fn a_cluster_version_that_this_version_does_not_understand_stops_the_machine() {
    let mut fixture = Fixture::new();
    let request = request(CLUSTER_VERSION_MAX + 1).encode_to_vec().into();
    let payload = commands([(CommandKind::RaiseClusterVersion, request)]);
    let error = fixture.machine.apply(position(0), payload, None).unwrap_err().to_string();
    assert!(error.contains("needs kvorum 9.8.7 or newer"), "{error}");
    assert_eq!(fixture.machine.applied(), None);
}

#[test]
fn a_checkpoint_of_a_later_cluster_version_is_refused_and_names_the_version_it_needs() {
    let mut fixture = Fixture::new();
    raise(&mut fixture, CLUSTER_VERSION_MAX).unwrap();
    let info = fixture.checkpoint().unwrap();
    let (mut snapshot, mut bytes) =
        (fixture.snapshot(), fixture.disk.contents(&info.path).unwrap());
    set_cluster_version(&mut snapshot, CLUSTER_VERSION_MAX + 1);
    set_cluster_version(&mut bytes, CLUSTER_VERSION_MAX + 1);
    fixture.disk.set_contents(&info.path, &bytes).unwrap();

    let other = Fixture::new();
    let sent = receive(&other.checkpoints, &snapshot);
    let refused = sent.map(drop).unwrap_err().to_string();
    assert!(refused.contains("needs kvorum 9.8.7 or newer"), "{refused}");

    let Fixture { disk, log, .. } = fixture;
    let started = Fixture::with(disk.clone(), log, None);
    let refused = started.map(drop).unwrap_err().to_string();
    assert!(refused.contains("needs kvorum 9.8.7 or newer"), "{refused}");
    let name = info.path.strip_prefix(member_dir()).unwrap();
    assert_eq!(disk.contents(&info.path).unwrap(), bytes, "{} was changed", name.display());
}

/// Writes another cluster version into a checkpoint and corrects its checksums.
fn set_cluster_version(bytes: &mut [u8], cluster_version: u32) {
    let length = bytes[STATE_LENGTH_OFFSET..][..4].try_into().unwrap();
    let end = STATE_OFFSET + u32::from_le_bytes(length) as usize;
    // Field 9, a number, followed by the tag of field 10, a string.
    let field = [0x48, CLUSTER_VERSION_MAX as u8, 0x52];
    let state = &mut bytes[STATE_OFFSET..end];
    let at = state.windows(field.len()).position(|found| found == field).expect("it has a level");
    state[at + 1] = u8::try_from(cluster_version).unwrap();
    let header_crc = crc32c::crc32c(&bytes[..end]);
    bytes[end..][..CRC_BYTES].copy_from_slice(&header_crc.to_le_bytes());
    let trailer = bytes.len() - CRC_BYTES;
    let crc = crc32c::crc32c(&bytes[..trailer]);
    bytes[trailer..].copy_from_slice(&crc.to_le_bytes());
}

#[test]
fn every_cluster_version_has_a_first_version() {
    assert_eq!(first_version(0), "0.1.0");
    for cluster_version in 1..=CLUSTER_VERSION_MAX {
        assert_ne!(first_version(cluster_version), first_version(cluster_version - 1));
    }
}
