//! Corruption in segments and manifests: flipped bits, and writes that were lost or went to another place.
//!
//! One member at a time has such corruption, so another one has a copy of every record that is needed. No read may return
//! wrong data meanwhile, and in the end no corrupt file may be left.
//!
//! A member that lags may need a record that all its peers have compacted. One that has lost all its manifests may
//! know none of today's members. Either stops, and another one replaces it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{FatalError, Reconfiguration};
use kvorum_disk::FaultyDisk;
use kvorum_machine::{self as machine, Checkpoints};
use kvorum_mvcc::Scrub;
use kvorum_types::Revision;

use super::disk_layout::{DATA_DIR, MANIFEST, NEW_MANIFEST, SEGMENT, state_files};
use super::{World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The longest time that a member is down with its corruption, and that it runs before its disk is checked, in milliseconds.
const DOWN_MILLIS: u64 = 3_000;
const UNCHECKED_MILLIS: u64 = 6_000;

/// The most places that are corrupted at once, and the most bytes of a write that went astray earlier.
const PLACES_MAX: u64 = 3;
const WRITE_BYTES_MAX: u64 = 1_024;

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(500);

/// The time in which the corruption has to be gone once there are no other faults.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(90);

impl World {
    /// Corrupts the state of a member while it runs or while it is down, and returns when the corruption is gone.
    pub async fn corrupt_state(&self, id: MachineId, rules: Reconfiguration) {
        self.change_node(id, |node| node.is_corrupt = true);
        match self.random(3) {
            0 => self.plan_stray_write(id),
            1 => self.corrupt_some_files(id),
            _ => {
                if self.random(2) == 0 {
                    self.kill(id)
                } else {
                    self.cut_power(id)
                }
                self.corrupt_some_files(id);
                self.sleep(Duration::from_millis(self.random(DOWN_MILLIS))).await;
                self.wait_while_held().await;
                self.start(id);
            }
        }
        self.sleep(Duration::from_millis(self.random(UNCHECKED_MILLIS))).await;
        self.on_disk(id, FaultyDisk::clear_faults);
        self.change_node(id, |node| node.corrupt_files.take_from(&node.disk));
        let mut time_left = nanos(REPAIR_TIME_MAX);
        while self.has_corrupt_files(id) {
            self.wait_while_held().await;
            if self.node_is(id, |node| node.has_lost_record) && !self.has_autopilot() {
                self.record_fault("damaged record that the peers have compacted", id);
                return self.replace(id, rules).await;
            }
            self.start(id);
            self.check_disk(id);
            self.sleep(LOOK).await;
            time_left -= if self.is_over() { nanos(LOOK) } else { 0 };
            if time_left == 0 && self.knows_no_peer(id) && !self.has_autopilot() {
                self.record_fault("damaged manifests that alone named the peers", id);
                return self.replace(id, rules).await;
            }
            if time_left == 0 {
                let left = self.describe_corruption(id);
                return self.record_error(format_args!("damage is not mended: {id} has {left}"));
            }
        }
        // A member that has stopped for its corruption may have deleted the file.
        self.sleep(LOOK).await;
        self.change_node(id, |node| (node.is_corrupt, node.corrupt_files) = Default::default());
        self.record(format_args!("{id}: the damage is gone"));
        self.wait_while_held().await;
        self.start(id);
    }

    /// True if a member still has a file that was corrupted, or a corrupt manifest. A manifest is renamed after it was written.
    fn has_corrupt_files(&self, id: MachineId) -> bool {
        !self.corrupt_files(id).is_empty() || self.on_disk(id, are_manifests_intact) == Some(false)
    }

    /// True if a member has no readable manifest, and all others that it was given at first have left the cluster.
    fn knows_no_peer(&self, id: MachineId) -> bool {
        let mut peers = self.roster();
        peers.retain(|peer| peer.id != id.assigned_member());
        let was_given_one =
            self.node_is(id, |node| peers.iter().any(|peer| node.first_members.contains(&peer.id)));
        let is_unreadable = |disk: &FaultyDisk| {
            checkpoints_of(disk).is_some_and(|it| it.memberships(&[]).is_empty())
        };
        !peers.is_empty() && !was_given_one && self.on_disk(id, is_unreadable) == Some(true)
    }

    fn corrupt_files(&self, id: MachineId) -> BTreeSet<PathBuf> {
        self.state()
            .nodes
            .get(&id)
            .map(|node| node.corrupt_files.left_on(&node.disk))
            .unwrap_or_default()
    }

    /// The corrupt files that a member still has, and what its store knows of them.
    fn describe_corruption(&self, id: MachineId) -> String {
        let left = self.corrupt_files(id);
        let Some(member) = self.member(id) else { return format!("{left:?}, and is down") };
        let store = member.reader().store().clone();
        format!(
            "{left:?}; {} damaged segments in use, {} bytes replaced, compacted at {}, missing: {:?}",
            store.corrupt_segment_count(),
            store.retired_bytes(),
            store.compact_revision(),
            store.missing_records(Revision::default(), PLACES_MAX as usize),
        )
    }

    /// True if a fault may have corrupted the segments of a member.
    pub(super) fn is_corrupt(&self, id: MachineId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.is_corrupt)
    }

    /// True if the corruption of a member excuses this failure. Records it if the member has to be replaced.
    pub(super) fn corruption_explains(&self, id: MachineId, failure: &FatalError) -> bool {
        match failure {
            _ if !self.is_corrupt(id) => false,
            // A new manifest is read back.
            FatalError::Checkpoint(error) => error.is_corruption(),
            FatalError::Machine(error) => {
                let machine::FatalError::RecordLost { record, .. } = &**error else { return false };
                self.change_node(id, |node| node.has_lost_record = true);
                let others = self.machines().into_iter().filter(|other| *other != id);
                let mut running = others.filter_map(|other| self.connection(other));
                running.all(|other| other.reader.store().compact_revision() > record.revision.main)
            }
            _ => false,
        }
    }

    /// Lets a running member read all of its files.
    fn check_disk(&self, id: MachineId) {
        let Some(member) = self.member(id) else { return };
        let mut scrub = Scrub::new(member.reader().store().clone(), 0);
        while !scrub.step().is_done {}
        self.spawn_on(id, async move { drop(member.verify_manifests().await) }.boxed());
    }

    /// Lets one of the next writes to a segment or to a manifest get lost, or go to another place.
    fn plan_stray_write(&self, id: MachineId) {
        let (prefix, nth) = if self.random(4) == 0 { (NEW_MANIFEST, 3) } else { (SEGMENT, 12) };
        let (nth, seed) = (1 + self.random(nth), self.random(u64::MAX));
        let is_lost = seed.is_multiple_of(2);
        self.record(format_args!("{id}: write {nth} to {prefix} goes astray, lost: {is_lost}"));
        self.on_disk(id, |disk| match is_lost {
            true => disk.lose_nth_write(prefix, nth),
            false => disk.misdirect_nth_write(prefix, nth, seed),
        });
    }

    /// Corrupts some of the files that exist.
    fn corrupt_some_files(&self, id: MachineId) {
        let Some(disk) = self.on_disk(id, FaultyDisk::clone) else { return };
        let before = disk.fork();
        let any = || {
            let files = state_files(&before, if self.random(4) == 0 { MANIFEST } else { SEGMENT });
            let path = files.get(self.random(files.len().max(1) as u64) as usize)?.clone();
            let bytes = before.contents(&path).ok().filter(|bytes| !bytes.is_empty())?;
            Some((path, self.random(bytes.len() as u64) as usize, bytes))
        };
        for _ in 0..=self.random(PLACES_MAX) {
            let (Some((path, offset, bytes)), Some((_, from, other))) = (any(), any()) else {
                continue;
            };
            let length = 1 + self.random(WRITE_BYTES_MAX) as usize;
            let (wrong, how) = match self.random(4) {
                0 => (vec![0; length], "was never written"),
                1 => (other[from..].iter().take(length).copied().collect(), "is overwritten"),
                _ => (vec![bytes[offset] ^ (1 << self.random(8))], "has a flipped bit"),
            };
            self.record(format_args!("{id}: {} at {offset} {how}", path.display()));
            for (at, (right, wrong)) in (offset as u64..).zip(bytes[offset..].iter().zip(wrong)) {
                let _ = disk.flip(&path, at, right ^ wrong);
            }
            if disk.contents(&path).is_ok_and(|now| now != bytes) {
                self.change_node(id, |node| node.corrupt_files.insert(path));
            }
        }
    }
}

/// True if no manifest on a disk is corrupt.
pub(super) fn are_manifests_intact(disk: &FaultyDisk) -> bool {
    let count = state_files(&disk.fork(), MANIFEST).len();
    let found = checkpoints_of(disk);
    found.is_some_and(|found| found.newest_first().len() == count && found.examine().is_empty())
}

/// The checkpoints on a copy of a disk.
fn checkpoints_of(disk: &FaultyDisk) -> Option<Checkpoints> {
    Checkpoints::find(Arc::new(disk.fork()), Path::new(DATA_DIR), Default::default()).ok()
}
