//! Tests of salvage: it gets all that is left out of a corrupt directory, says what is lost, and changes nothing.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::salvage::{
    Losses, REGRANTED_TTL, ReadableLog, SalvageError, Salvaged, salvage,
};
use kvorum_machine::{CheckpointInfo, Origin, Payload, SnapshotFile};
use kvorum_mvcc::Read;
use kvorum_types::{ClusterId, LeaseId, Position};

use crate::checkpoint::contents;
use crate::fixture::{Fixture, member_dir, named_segments, position};
use crate::increments::{read, restored, verify};
use crate::snapshot_files::add_file;

/// A log of which only some entries are readable.
struct PartialLog<'a> {
    entries: &'a [Payload],
    readable: Range<u64>,
}

impl ReadableLog for PartialLog<'_> {
    fn term_at(&self, index: u64) -> Option<u64> {
        (self.readable.contains(&index) && index < self.entries.len() as u64)
            .then(|| position(index).term)
    }

    fn payload(&mut self, index: u64) -> io::Result<Payload> {
        Ok(self.entries[index as usize].clone())
    }
}

/// The report of a salvage, and the cluster restored from its backup.
struct Saved {
    origin: Origin,
    position: Position,
    losses: Losses,
    rejected_count: usize,
    restored: Fixture,
}

fn save(fixture: &Fixture, readable: Range<u64>) -> Result<Saved, SalvageError> {
    save_with(fixture, readable, &[])
}

fn save_with(
    fixture: &Fixture,
    readable: Range<u64>,
    files: &[SnapshotFile],
) -> Result<Saved, SalvageError> {
    let (disk, mut log) = (fixture.disk.fork(), PartialLog { entries: &fixture.log, readable });
    disk.list_ops();
    let dirs = (&*member_dir(), Path::new("/scratch"));
    let salvaged = salvage(Arc::new(disk.clone()), dirs, files, ClusterId(7), &mut log);
    let mut changes = disk.take_ops().into_iter().filter(|op| op.kind.changes());
    assert_eq!(changes.find(|op| !op.path.starts_with("/scratch")), None);
    let Salvaged { backup, origin, position, losses, rejected, .. } = salvaged?;
    let restored = restored(&verify(&[read(backup)]).unwrap());
    Ok(Saved { origin, position, losses, rejected_count: rejected.len(), restored })
}

/// A member with two checkpoints, of which the second adds one segment, and one entry after them.
fn member() -> (Fixture, [CheckpointInfo; 2]) {
    let mut fixture = Fixture::new();
    fixture.grant(7, 60).unwrap();
    fixture.put("a", "value of a").unwrap();
    fixture.put("b", "old value of b").unwrap();
    let older = fixture.checkpoint().unwrap();
    fixture.put("b", "new value of b").unwrap();
    fixture.put_leased("c", "value of c", 7).unwrap();
    fixture.put("d", "value of d").unwrap();
    let newer = fixture.checkpoint().unwrap();
    fixture.put("e", "value of e").unwrap();
    (fixture, [older, newer])
}

/// The entries after the newer checkpoint, and those after the older one.
const SHORT_LOG: Range<u64> = 6..7;
const LONG_LOG: Range<u64> = 3..7;

fn corrupt_value(disk: &FaultyDisk, info: &CheckpointInfo, value: &str) {
    let (path, _) = named_segments(disk, &info.path).pop().unwrap();
    let bytes = disk.contents(&path).unwrap();
    let offset = bytes.windows(value.len()).position(|found| found == value.as_bytes()).unwrap();
    disk.flip(&path, offset as u64, 1).unwrap();
}

fn corrupt_key_table(disk: &FaultyDisk, info: &CheckpointInfo) {
    let (path, table_offset) = named_segments(disk, &info.path).pop().unwrap();
    disk.flip(&path, table_offset, 1).unwrap();
}

/// The values of the keys `a` to `e`; a dash for a key that is missing.
fn values(fixture: &Fixture) -> [String; 5] {
    ["a", "b", "c", "d", "e"].map(|key| {
        let record = fixture.view().get(key.as_bytes(), 0).unwrap();
        record.map_or("-".into(), |record| String::from_utf8_lossy(record.value()).into())
    })
}

#[test]
fn an_intact_member_is_salvaged_as_far_as_its_log_has_no_gap() {
    let (mut fixture, [_, newer]) = member();
    let expected = contents(&fixture.view());
    fixture.put("f", "not readable").unwrap();
    let saved = save(&fixture, SHORT_LOG).unwrap();
    assert_eq!((saved.origin, saved.position), (Origin::Checkpoint(newer.position), position(6)));
    assert_eq!((saved.losses, saved.rejected_count), (Losses::default(), 0));
    assert_eq!(contents(&saved.restored.view()), expected);
    assert_eq!(save(&fixture, 7..8).unwrap().position, newer.position);
}

#[test]
fn a_corrupt_record_loses_only_its_value() {
    let (fixture, [_, newer]) = member();
    corrupt_value(&fixture.disk, &newer, "value of c");
    let Saved { losses, restored, .. } = save(&fixture, SHORT_LOG).unwrap();
    let emptied: Vec<_> =
        losses.changes.emptied.iter().map(|lost| (&lost.key[..], lost.revision.main)).collect();
    assert_eq!((emptied, losses.changes.dropped_count), (vec![(&b"c"[..], 5)], 0));
    assert_eq!(values(&restored), ["value of a", "new value of b", "", "value of d", "value of e"]);
    assert_eq!(restored.keys_of(7).unwrap(), ["c"]);
}

#[test]
fn a_corrupt_key_table_loses_nothing() {
    let (fixture, [_, newer]) = member();
    let expected = contents(&fixture.view());
    corrupt_key_table(&fixture.disk, &newer);
    let saved = save(&fixture, SHORT_LOG).unwrap();
    assert_eq!((saved.losses, contents(&saved.restored.view())), (Losses::default(), expected));
}

#[test]
fn a_record_that_is_corrupt_with_its_key_table_is_dropped() {
    let (fixture, [_, newer]) = member();
    corrupt_value(&fixture.disk, &newer, "new value of b");
    corrupt_key_table(&fixture.disk, &newer);
    let Saved { losses, restored, .. } = save(&fixture, SHORT_LOG).unwrap();
    assert_eq!((losses.changes.dropped_count, losses.changes.emptied.len()), (1, 0));
    assert_eq!(
        values(&restored),
        ["value of a", "old value of b", "value of c", "value of d", "value of e"]
    );
    assert_eq!(restored.view().revision(), fixture.view().revision());
}

#[test]
fn a_missing_segment_loses_only_its_changes() {
    let (fixture, [_, newer]) = member();
    fixture.disk.remove(&named_segments(&fixture.disk, &newer.path)[1].0).unwrap();
    let Saved { losses, restored, .. } = save(&fixture, SHORT_LOG).unwrap();
    assert_eq!(losses.changes.dropped_count, 3);
    assert_eq!(values(&restored), ["value of a", "old value of b", "-", "-", "value of e"]);
}

#[test]
fn a_lease_whose_grant_is_lost_is_granted_anew() {
    let (fixture, [_, newer]) = member();
    fixture.disk.flip(&newer.path, newer.bytes - 25, 1).unwrap();
    let Saved { losses, restored, rejected_count, .. } = save(&fixture, SHORT_LOG).unwrap();
    let expected =
        Losses { has_lost_leases_and_users: true, regranted_count: 1, ..Losses::default() };
    assert_eq!((losses, rejected_count), (expected, 1));
    assert_eq!(contents(&restored.view()), contents(&fixture.view()));
    assert_eq!(restored.machine.reader().leases().get(LeaseId(7)).unwrap().ttl, REGRANTED_TTL);
    assert_eq!(restored.keys_of(7).unwrap(), ["c"]);
}

#[test]
fn a_base_without_losses_is_preferred_if_it_gets_as_far() {
    let corruptions: [fn(&FaultyDisk, &CheckpointInfo); 3] = [
        |disk, info| corrupt_value(disk, info, "value of c"),
        |disk, info| disk.flip(&info.path, info.bytes - 25, 1).unwrap(),
        |disk, info| disk.flip(&info.path, 20, 1).unwrap(),
    ];
    for corrupt in corruptions {
        let (fixture, [older, newer]) = member();
        let expected = contents(&fixture.view());
        corrupt(&fixture.disk, &newer);
        let saved = save(&fixture, LONG_LOG).unwrap();
        assert_eq!(
            (saved.origin, saved.losses),
            (Origin::Checkpoint(older.position), Losses::default())
        );
        assert_eq!(contents(&saved.restored.view()), expected);

        corrupt_value(&fixture.disk, &older, "value of a");
        let saved = save(&fixture, 0..7).unwrap();
        assert_eq!((saved.origin, saved.losses), (Origin::Nothing, Losses::default()));
        assert_eq!(contents(&saved.restored.view()), expected);
    }
}

#[test]
fn a_snapshot_file_is_a_base() {
    let (mut fixture, [_, newer]) = member();
    let (snapshot, expected) = (fixture.snapshot(), contents(&fixture.view()));
    fixture.disk = FaultyDisk::new();
    let file = add_file(&fixture.disk, newer.position.index, &snapshot);
    let saved = save_with(&fixture, SHORT_LOG, &[file]).unwrap();
    assert_eq!(saved.origin, Origin::Imported(newer.position));
    assert_eq!(contents(&saved.restored.view()), expected);
}

#[test]
fn nothing_is_left_without_a_manifest_and_the_beginning_of_the_log() {
    let (fixture, infos) = member();
    infos.iter().for_each(|info| fixture.disk.flip(&info.path, 20, 1).unwrap());
    let refused = save(&fixture, LONG_LOG).map(drop);
    assert!(
        matches!(&refused, Err(SalvageError::NothingLeft(rejected)) if rejected.len() == 2),
        "{refused:?}"
    );
}

#[test]
fn any_corrupt_byte_of_a_segment_costs_at_most_one_value() {
    let (fixture, [_, newer]) = member();
    let expected = values(&fixture);
    let (path, _) = named_segments(&fixture.disk, &newer.path).pop().unwrap();
    for offset in 0..fixture.disk.contents(&path).unwrap().len() as u64 {
        fixture.disk.flip(&path, offset, 0x40).unwrap();
        let Saved { losses, restored, .. } = save(&fixture, SHORT_LOG).unwrap();
        let differing = values(&restored)
            .iter()
            .zip(&expected)
            .filter(|(found, expected)| found != expected)
            .count();
        assert!(
            differing <= 1 && differing == losses.changes.emptied.len(),
            "byte {offset}: {losses:?}"
        );
        fixture.disk.flip(&path, offset, 0x40).unwrap();
    }
}
