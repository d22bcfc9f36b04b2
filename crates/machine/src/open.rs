//! Opens the machine at the start of a member.
//!
//! The state is that of the newest manifest that verifies, together with the key tables of its segments. No value is
//! read. If that manifest cannot be used, the one before it is: the log reaches back to it. If the log is complete, the
//! state can also begin empty. The caller then applies the rest of the log, from [`Machine::applied`] on.
//!
//! A [`SnapshotFile`] that the caller offers counts like a manifest, and is imported if it is the one to use.
//!
//! Manifests, and the segments that they name, are deleted only after a state has been opened.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::Disk;
use kvorum_mvcc as mvcc;
use kvorum_types::Position;

use crate::checkpoint::{
    CheckpointError, CheckpointInfo, Checkpoints, Loaded, Manifest, SnapshotFile, manifest_files,
};
use crate::layout::Layout;
use crate::machine::Machine;

/// The part of the log that a state must reach.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LogExtent {
    /// The last purged index. None if nothing was purged.
    pub purged: Option<u64>,
}

/// The result of [`open`]: a machine ready to apply the entry after [`Machine::applied`].
pub struct Opened {
    /// The state machine.
    pub machine: Machine,
    /// The background work of the machine's store.
    pub maintainer: mvcc::Maintainer,
    /// The member's checkpoints.
    pub checkpoints: Checkpoints,
    /// The source of the state.
    pub origin: Origin,
    /// The checkpoints that were rejected, in the order they were checked.
    pub refused: Vec<RejectedState>,
}

/// The source of the state at a start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// The manifest at this position.
    Checkpoint(Position),
    /// The snapshot file at this position.
    Imported(Position),
    /// An empty store: the log is applied from its beginning.
    Nothing,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Checkpoint(position) => write!(f, "the checkpoint at {position}"),
            Origin::Imported(position) => write!(f, "the snapshot file at {position}"),
            Origin::Nothing => f.write_str("an empty store"),
        }
    }
}

/// The corruption for which a checkpoint was rejected at a start.
#[derive(Debug, thiserror::Error)]
#[error("a checkpoint cannot be used: {0}")]
pub struct RejectedState(pub CheckpointError);

impl RejectedState {
    /// Separates corruption of one checkpoint, where another one may work, from errors that affect all of them.
    pub(crate) fn of(error: CheckpointError) -> Result<RejectedState, CheckpointError> {
        if error.is_corruption() { Ok(RejectedState(error)) } else { Err(error) }
    }
}

/// The reason the machine could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No checkpoint reaches the start of the log, so the state must come from another member.
    #[error(
        "the log is purged up to index {purged}, and no intact checkpoint reaches it: a snapshot from another member is \
         needed"
    )]
    NeedsSnapshot {
        /// The last index purged.
        purged: u64,
        /// The checkpoints that were rejected, in the order they were checked.
        refused: Vec<RejectedState>,
    },
    /// A file could not be read or written, or is of a newer version.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// A state that a start may begin with.
enum Candidate<'a> {
    File(&'a SnapshotFile),
    Manifest(CheckpointInfo),
}

/// Opens the machine whose files are below `dir`.
pub fn open(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: mvcc::Config,
    log: LogExtent,
) -> Result<Opened, OpenError> {
    open_or_import(disk, dir, options, log, &[])
}

/// Like [`open`], but one of `files` is imported if it is newer than every intact manifest. The files are not changed.
pub fn open_or_import(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: mvcc::Config,
    log: LogExtent,
    files: &[SnapshotFile],
) -> Result<Opened, OpenError> {
    let checkpoints = Checkpoints::find(disk.clone(), dir, options)?;
    let mut refused: Vec<RejectedState> =
        checkpoints.take_unreadable().into_iter().map(RejectedState).collect();
    let files = files.iter().map(|file| (file.index, Candidate::File(file)));
    let own = checkpoints.newest_first().into_iter().rev();
    let own = own.map(|info| (info.position.index, Candidate::Manifest(info)));
    let mut candidates: Vec<(u64, Candidate<'_>)> = files.chain(own).collect();
    candidates.sort_by_key(|(index, _)| *index);

    let (origin, loaded) = loop {
        let candidate = candidates.pop().filter(|(index, _)| Some(*index) >= log.purged);
        let Some((_, candidate)) = candidate else {
            match log.purged {
                Some(purged) => return Err(OpenError::NeedsSnapshot { purged, refused }),
                None => break (Origin::Nothing, Loaded::empty(checkpoints.segments())),
            }
        };
        match load(&*disk, candidate, &checkpoints) {
            Ok(found) => break found,
            Err(error) => refused.push(RejectedState::of(error)?),
        }
    };
    let (machine, maintainer) = Machine::new(loaded);
    checkpoints.follow(machine.reader().applied_reader(), log.purged)?;
    Ok(Opened { machine, maintainer, checkpoints, origin, refused })
}

fn load(
    disk: &dyn Disk,
    candidate: Candidate<'_>,
    checkpoints: &Checkpoints,
) -> Result<(Origin, Loaded), CheckpointError> {
    match candidate {
        Candidate::Manifest(info) => {
            Ok((Origin::Checkpoint(info.position), checkpoints.load(&info)?))
        }
        Candidate::File(file) => {
            checkpoints.remove_unnamed()?;
            let imported = file.import(disk, checkpoints);
            let imported = imported.inspect_err(|_| checkpoints.free_all_unused())?;
            Ok((Origin::Imported(imported.position()), imported.into_loaded()))
        }
    }
}

/// The facts about a member's log that its manifests and snapshot files prove. They are read before the log or the state
/// is opened.
///
/// A manifest says if the log had synced its entry when it was written. A log that ends before such an entry has lost
/// what the member acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogEvidence {
    has_state: bool,
    synced_index: Option<u64>,
}

impl LogEvidence {
    /// Reads the names of the files below `dir`, and the header of the newest manifest. Changes nothing.
    pub fn read(
        disk: &dyn Disk,
        dir: &Path,
        files: &[SnapshotFile],
    ) -> Result<LogEvidence, OpenError> {
        let layout = Layout { dir: dir.to_owned() };
        let file_index = files.iter().map(|file| file.index).max();
        let newest = manifest_files(disk, &layout)?.pop();
        let has_state = file_index.is_some() || newest.is_some();
        // An older manifest proves nothing: a newer snapshot may have replaced the log.
        let newest = newest.filter(|(name, _)| Some(name.index) >= file_index);
        let manifest = match newest.map(|(_, path)| Manifest::read(disk, &path)).transpose() {
            Err(error) if error.is_corruption() => None,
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
