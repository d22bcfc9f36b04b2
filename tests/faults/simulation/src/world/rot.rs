//! Corruption in synced data: flipped bits in logs and manifests, and log records that were never written or were
//! overwritten.
//!
//! A corrupt manifest is not used. The log reaches back to the previous checkpoint, or to the log's beginning if
//! there is none, so the member recovers everything without its peers. For corruption that needs them, see `state_corruption`.
//!
//! A corrupt log cannot be repaired. The member has to notice the corruption when it opens the log or reads there, and must
//! stop: later entries may have been acknowledged. Its machine is then as good as lost. If the corrupt file was purged
//! before it was read, nothing has happened.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_consensus::Reconfiguration;
use kvorum_disk::FaultyDisk;
use kvorum_wal::inspect::{self, InspectedRecord};

use super::World;
use super::disk_layout::{MANIFEST, checkpoints, state_files};
use super::state_corruption::are_manifests_intact;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The longest time that a member runs on before it is started on the corrupt log, in milliseconds.
const UNNOTICED_MILLIS: u64 = 5_000;

/// The number of starts on a corrupt log before the run is reported, and the time limit of each.
const STARTS: (u32, Duration) = (5, Duration::from_secs(3));

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(20);

/// The state of the corruption in a log.
enum RotSeen {
    /// The corrupt part has not been read yet.
    Nothing,
    /// The corrupt file was purged.
    Gone,
    /// The member refused the log, or its machine is gone.
    Found,
}

/// The place of the corruption in a log.
#[derive(Debug)]
pub(super) struct Rot {
    path: PathBuf,
    /// The offset of the first wrong byte.
    offset: u64,
    /// The value of that byte.
    byte: u8,
    /// True if the member has refused the log for this corruption.
    pub is_found: bool,
}

impl Rot {
    /// True if the corruption is still on the disk: files are purged when they are no longer needed.
    pub fn is_on(&self, disk: &FaultyDisk) -> bool {
        byte_at(disk, &self.path, self.offset) == Some(self.byte)
    }
}

fn byte_at(disk: &FaultyDisk, path: &Path, offset: u64) -> Option<u8> {
    disk.contents(path).ok()?.get(usize::try_from(offset).ok()?).copied()
}

impl World {
    /// Corrupts the middle of a member's log and restarts the member on it. If the member refuses the log, another one
    /// replaces it.
    pub async fn rot_log(&self, id: MachineId, rules: Reconfiguration) {
        if !self.corrupt_log(id) {
            return;
        }
        self.sleep(Duration::from_millis(self.random(UNNOTICED_MILLIS))).await;
        let (starts, patience) = STARTS;
        for _ in 0..starts {
            self.kill(id);
            self.sleep(LOOK).await;
            self.start(id);
            let deadline = self.now() + super::nanos(patience);
            while self.now() < deadline {
                match self.rot_of(id) {
                    RotSeen::Nothing => self.sleep(LOOK).await,
                    RotSeen::Gone => return,
                    RotSeen::Found => return self.replace(id, rules).await,
                }
            }
        }
        self.record_error(format_args!("{id} neither refuses its damaged log nor works with it"));
        self.replace(id, rules).await;
    }

    /// Cuts a machine's power, and corrupts the newest checkpoint. The checkpoint stays whole if the
    /// state could not be recovered without it.
    pub fn rot_checkpoint(&self, id: MachineId) {
        self.cut_power(id);
        self.flip_in_checkpoint(id);
    }

    /// Flips a bit in a member's newest checkpoint, if its state could be recovered without it.
    pub fn flip_in_checkpoint(&self, id: MachineId) {
        let disk = self.on_disk(id, FaultyDisk::clone).filter(|_| !self.is_corrupt(id));
        let Some(disk) = disk else { return };
        let Ok(log) = inspect::verify(&disk.fork(), self.wal_dir(id)) else { return };
        let purged = log.purged.map(|purged| purged.index);
        // A checkpoint that waits to be installed is all that the member has: the member stops if it is corrupt.
        let applied = self.member(id).map(|member| member.status().applied_index);
        let is_installed = |index: u64| applied.is_none_or(|applied| Some(index) <= applied);
        let mut usable = checkpoints(&disk);
        usable.retain(|index| Some(*index) >= purged && is_installed(*index));
        let Some(newest) = usable.pop().filter(|_| purged.is_none() || !usable.is_empty()) else {
            return;
        };
        // Until the log knows of an installed snapshot, that alone holds what the member has acknowledged. Without it the
        // member rightly stops as it would on a stale disk.
        if Some(newest) > purged.max(log.last.map(|last| last.index)) {
            return;
        }
        // The previous checkpoint may be corrupt too without anybody having noticed.
        if !are_manifests_intact(&disk) || checkpoints(&disk).last() != Some(&newest) {
            return;
        }
        let Some(path) = state_files(&disk, MANIFEST).pop() else { return };
        let bytes = disk.contents(&path).map_or(0, |bytes| bytes.len() as u64);
        let (offset, bit) = (self.random(bytes.max(1)), self.random(8));
        self.record(format_args!(
            "{id}: bit {bit} flips at {offset} of the checkpoint at {newest}"
        ));
        let _ = disk.flip(&path, offset, 1 << bit);
    }

    fn rot_of(&self, id: MachineId) -> RotSeen {
        match self.state().nodes.get(&id).map(|node| node.rot.as_ref()) {
            Some(Some(rot)) if !rot.is_found => RotSeen::Nothing,
            Some(None) => RotSeen::Gone,
            Some(Some(_)) | None => RotSeen::Found,
        }
    }

    /// Corrupts a record that was certainly synced, as later batches follow it. False if there is none.
    fn corrupt_log(&self, id: MachineId) -> bool {
        let Some(disk) = self.on_disk(id, FaultyDisk::clone) else { return false };
        let mut records = Vec::new();
        let dumped = inspect::dump(&disk.fork(), self.wal_dir(id), &mut |shown| {
            records.push((shown.batch, Place::of(self.wal_dir(id), &shown)));
        });
        let last = records.last().map_or(0, |(batch, _)| *batch);
        // The last batch may not be synced yet.
        records.retain(|(batch, _)| batch + 2 <= last);
        if dumped.is_err() || records.is_empty() {
            return false;
        }
        let any = || records.get(self.random(records.len() as u64) as usize);
        let (Some((batch, place)), Some((_, other))) = (any(), any()) else { return false };
        let (before, other) = (place.read(&disk), other.read(&disk));
        let (after, how) = self.corrupt(&before, &other);
        let changed = before.iter().zip(&after).position(|(before, after)| before != after);
        let (Some(at), path) = (changed, place.path()) else { return false };
        for (offset, (before, after)) in (place.offset..).zip(before.iter().zip(&after)) {
            if disk.flip(&path, offset, before ^ after).is_err() {
                return false;
            }
        }
        let Place { segment, offset, .. } = place;
        self.record(format_args!(
            "{id}: the record at {offset} of segment {segment}, in batch {batch} of {last}, {how}"
        ));
        let rot = Rot { path, offset: offset + at as u64, byte: after[at], is_found: false };
        if let Some(node) = self.state().nodes.get_mut(&id) {
            node.rot = Some(rot);
        }
        true
    }

    /// Corrupts a record as a disk may: a flipped bit, a missing write, or another record in its place. Also returns a
    /// description.
    fn corrupt(&self, record: &[u8], other: &[u8]) -> (Vec<u8>, &'static str) {
        let mut corrupted = record.to_vec();
        match self.random(4) {
            0 => {
                corrupted.fill(0);
                (corrupted, "was never written")
            }
            1 => {
                corrupted.iter_mut().zip(other).for_each(|(byte, other)| *byte = *other);
                (corrupted, "is overwritten by another one")
            }
            _ => {
                let (at, bit) = (self.random(record.len() as u64) as usize, self.random(8));
                corrupted.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << bit);
                (corrupted, "has a flipped bit")
            }
        }
    }
}

/// The position of a record in a log.
struct Place {
    dir: &'static Path,
    segment: u64,
    offset: u64,
    bytes: u64,
}

impl Place {
    fn of(dir: &'static Path, shown: &InspectedRecord<'_>) -> Place {
        Place { dir, segment: shown.segment, offset: shown.offset, bytes: shown.bytes }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(format!("{:016x}.wal", self.segment))
    }

    /// The bytes at this position; empty if the file is gone.
    fn read(&self, disk: &FaultyDisk) -> Vec<u8> {
        let file = disk.contents(&self.path()).unwrap_or_default();
        let (start, end) = (self.offset as usize, (self.offset + self.bytes) as usize);
        file.get(start..end).unwrap_or_default().to_vec()
    }
}
