//! Pins the layout of the files: a log written by an earlier build must always open.
//!
//! `UPDATE_EXAMPLE=1 cargo test -p kvorum-wal --test format` rewrites the example after an intended change of the
//! format. Update `docs/formats/wal.md` and the format version along with it.

use std::path::{Path, PathBuf};

use crate::harness::{CLUSTER, DIR, Harness, MEMBER, entries, entry};
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_types::{MemberId, Position};
use kvorum_wal::{OpenError, Options, Vote, inspect, raise_identity_format};

const FILES: [&str; 3] = ["identity", "0000000000000001.wal", "0000000000000002.wal"];
const IDENTITY_V2: &str = "../identity_v2";

fn example_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/example").join(name)
}

fn options() -> Options {
    Options { segment_bytes: 1200, ..crate::harness::small() }
}

/// Writes a log of two segments that holds every type of record.
fn write_example() -> FaultyDisk {
    let mut harness = Harness::new(options());
    let vote = Vote { term: 3, candidate: Some(MemberId(0x22)), committed: true };
    harness.save_vote(vote);
    harness.append(entries(2, 0..4));
    harness.write_all();
    harness.log().set_committed(Position::new(2, 1));
    harness.truncate_after(Some(2));
    harness.append(vec![entry(3, 3, b""), entry(3, 4, &[0xab; 300])]);
    harness.write_all();
    harness.log().purge(Position::new(2, 1));
    harness.append(vec![entry(3, 5, b"the next segment")]);
    harness.write_all();
    harness.disk.clone()
}

/// Returns a file without the zeroes after its last record.
fn written_part(disk: &FaultyDisk, name: &str) -> Vec<u8> {
    let mut bytes = disk.contents(&Path::new(DIR).join(name)).expect("it is there");
    let mut end = None;
    inspect::dump(disk, Path::new(DIR), &mut |dumped_record| {
        if crate::harness::segment_path(dumped_record.segment).ends_with(name) {
            end = Some(dumped_record.offset + dumped_record.bytes);
        }
    })
    .expect("the log is sound");
    bytes.truncate(end.map_or(bytes.len(), |end| end as usize));
    bytes
}

#[test]
fn the_example_is_written_byte_for_byte() {
    let disk = write_example();
    for name in FILES {
        let bytes = written_part(&disk, name);
        // The identity of the example stays in format 1, as released versions wrote it.
        let name = if name == "identity" { IDENTITY_V2 } else { name };
        if std::env::var_os("UPDATE_EXAMPLE").is_some() {
            std::fs::create_dir_all(example_path("")).expect("the directory can be made");
            std::fs::write(example_path(name), &bytes).expect("the example can be written");
        }
        let example = std::fs::read(example_path(name)).expect("the example is there");
        assert_eq!(bytes, example, "{name}");
    }
    assert_eq!(disk.list(Path::new(DIR)).expect("it is there").len(), FILES.len());
}

fn example_disk() -> FaultyDisk {
    let disk = FaultyDisk::new();
    disk.create_dir_all(Path::new(DIR)).expect("the disk works");
    for name in FILES {
        let bytes = std::fs::read(example_path(name)).expect("the example is there");
        disk.set_contents(&Path::new(DIR).join(name), &bytes).expect("the disk works");
    }
    disk
}

fn identity_bytes(disk: &FaultyDisk) -> Vec<u8> {
    disk.contents(&Path::new(DIR).join("identity")).expect("it is there")
}

#[test]
fn the_example_is_read_with_either_identity() {
    for identity in ["identity", IDENTITY_V2] {
        let (disk, bytes) =
            (example_disk(), std::fs::read(example_path(identity)).expect("it is there"));
        disk.set_contents(&Path::new(DIR).join("identity"), &bytes).expect("the disk works");
        read_example(disk.clone());
        assert_eq!(identity_bytes(&disk)[..12], bytes[..12], "an open keeps the format version");
    }
}

#[test]
fn the_identity_changes_its_format_and_nothing_else_whenever_the_power_fails() {
    let [v1, v2] = ["identity", IDENTITY_V2]
        .map(|name| std::fs::read(example_path(name)).expect("it is there"));
    assert_eq!((&v1[8..12], &v2[8..12]), (&[1, 0, 0, 0][..], &[2, 0, 0, 0][..]));
    for changes in 0.. {
        let disk = example_disk();
        disk.set_contents(&Path::new(DIR).join("identity"), &v1).expect("the disk works");
        disk.halt_after(changes);
        let is_done = raise_identity_format(&disk, Path::new(DIR)).is_ok();
        disk.power_loss(changes);
        let found = identity_bytes(&disk);
        assert!(found == v2 || (found == v1 && !is_done), "after {changes} changes");
        raise_identity_format(&disk, Path::new(DIR)).expect("the disk works");
        assert_eq!(identity_bytes(&disk), v2);
        if is_done {
            break;
        }
    }
}

#[test]
fn an_identity_of_a_later_format_is_refused_and_left_as_it_is() {
    let disk = example_disk();
    let mut bytes = identity_bytes(&disk);
    bytes[8] = 3;
    let crc = crc32c::crc32c(&bytes[..40]);
    bytes[40..].copy_from_slice(&crc.to_le_bytes());
    disk.set_contents(&Path::new(DIR).join("identity"), &bytes).expect("the disk works");
    let opened = crate::harness::open_on(&disk, options()).map(drop);
    for refused in [opened, raise_identity_format(&disk, Path::new(DIR))] {
        assert!(matches!(refused, Err(OpenError::UnknownFormat { version: 3, .. })), "{refused:?}");
    }
    assert_eq!(identity_bytes(&disk), bytes);
}

fn read_example(disk: FaultyDisk) {
    let summary = inspect::verify(&disk, Path::new(DIR)).expect("it is sound");
    assert_eq!((summary.identity.cluster, summary.identity.member), (CLUSTER, MEMBER));
    assert_eq!((summary.records, summary.entries, summary.segments), (13, 7, (1, 2)));

    let harness = Harness::on(disk, options());
    let expected = Vote { term: 3, candidate: Some(MemberId(0x22)), committed: true };
    assert_eq!(harness.recovered().vote, Some(expected));
    assert_eq!(harness.recovered().committed, Some(Position::new(2, 1)));
    assert_eq!(harness.recovered().purged, Some(Position::new(2, 1)));
    let retained = [entries(2, 2..3), vec![entry(3, 3, b""), entry(3, 4, &[0xab; 300])]].concat();
    assert_eq!(harness.read_from(2), [retained, vec![entry(3, 5, b"the next segment")]].concat());
}

/// Checks the offsets and values drawn in `docs/formats/wal.md`.
#[test]
fn the_first_record_is_laid_out_as_drawn() {
    let disk = write_example();
    let segment = disk.contents(&crate::harness::segment_path(1)).expect("it is there");
    assert_eq!(&segment[..8], b"kvorumWL");
    assert_eq!(segment[8..12], 1_u32.to_le_bytes(), "format version");
    assert_eq!(segment[28..36], 1_u64.to_le_bytes(), "segment");
    assert_eq!(segment[36..44], CLUSTER.0.to_le_bytes());
    assert_eq!(segment[44..52], MEMBER.0.to_le_bytes());
    assert_eq!(segment[52..60], 0_u64.to_le_bytes(), "incarnation");
    assert_eq!(segment[60..64], crc32c::crc32c(&segment[..60]).to_le_bytes());

    let record = &segment[64..];
    assert_eq!(record[..4], 78_u32.to_le_bytes(), "length of a head");
    assert_eq!(record[4], 1, "type of a head");
    assert_eq!(record[5..8], [0; 3]);
    assert_eq!(record[8..16], 1_u64.to_le_bytes(), "batch");
    assert_eq!(record[16..20], [0; 4], "distance to the start of the batch");
    let seed = crc32c::crc32c(&[1_u64.to_le_bytes(), 64_u64.to_le_bytes()].concat());
    let header_crc = crc32c::crc32c_append(seed, &record[..20]);
    assert_eq!(record[20..24], header_crc.to_le_bytes());
    let payload_crc = crc32c::crc32c_append(header_crc, &record[28..28 + 78]);
    assert_eq!(record[24..28], payload_crc.to_le_bytes());
    assert_eq!(record[28 + 78..112], [0; 6], "padding");
    assert_eq!(record[112 + 4], 3, "type of a vote");
}
