//! The evidence that a member's state gives about its log, read before either is opened.
//!
//! A manifest says if the log had synced its entry when it was written. A log that ends before such an entry has lost
//! what the member acknowledged.

use std::path::Path;

use bytes::Bytes;
use kvorum_disk::Disk;

use crate::checkpoint::{Manifest, manifest_files, old_checkpoint_files};
use crate::layout::Layout;
use crate::open::OpenError;

/// The facts about a member's log that its manifests and checkpoints prove.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogEvidence {
    has_state: bool,
    synced_index: Option<u64>,
}

impl LogEvidence {
    /// Reads the names of the files below `dir`, and the header of the newest manifest. Changes nothing.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<LogEvidence, OpenError> {
        let layout = Layout { dir: dir.to_owned() };
        let old = old_checkpoint_files(disk, &layout)?.pop().map(|(index, _)| index);
        let newest = manifest_files(disk, &layout)?.pop();
        let has_state = old.is_some() || newest.is_some();
        // An older manifest proves nothing: a newer snapshot may have replaced the log.
        let newest = newest.filter(|(name, _)| Some(name.index) >= old);
        let manifest = match newest.map(|(_, path)| Manifest::read(disk, &path)).transpose() {
            Err(error) if error.is_damage() => None,
            read => read?,
        };
        let synced = manifest.filter(|manifest| manifest.is_in_log);
        Ok(LogEvidence { has_state, synced_index: synced.map(|synced| synced.info.position.index) })
    }

    /// The Raft membership in the newest manifest below `dir`, in openraft's encoding. None if there is no intact one.
    pub fn membership(disk: &dyn Disk, dir: &Path) -> Option<Bytes> {
        let (_, path) = manifest_files(disk, &Layout { dir: dir.to_owned() }).ok()?.pop()?;
        Some(Manifest::read(disk, &path).ok()?.info.membership?.1)
    }

    /// True if the state is not empty, so that the member has had a log.
    pub fn has_state(&self) -> bool {
        self.has_state
    }

    /// The newest entry that is known to have been synced in the log.
    pub fn synced_index(&self) -> Option<u64> {
        self.synced_index
    }
}
