//! Manifests: a checkpoint that names segments in place of holding blocks. Drawn in `docs/formats/checkpoint.md`.
//!
//! Each manifest has all leases, users and roles, so the two retained ones share nothing but segments.

use std::fmt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kvorum_disk::{Disk, OpenMode};
use kvorum_lease::Table;
use kvorum_mvcc::Listing;
use kvorum_types::Position;

use super::format::{CheckpointError, Kind};
use super::metadata::ManifestMetadata;
use super::scanner::{Ending, Scanner};
use crate::layout::Layout;
use crate::state::State;

const PREFIX: &str = "manifest-";

/// The header of a checkpoint, and its manifest.
#[derive(Clone, Debug)]
pub struct CheckpointInfo {
    /// The last log entry included in the checkpoint.
    pub position: Position,
    /// The membership at that position: the position of the entry that set it, and openraft's own encoding.
    pub membership: Option<(Position, Bytes)>,
    /// The current revision.
    pub revision: i64,
    /// The compaction revision.
    pub compact_revision: i64,
    /// The manifest.
    pub path: PathBuf,
    /// The length of the manifest, without its segments.
    pub bytes: u64,
}

/// The name of a manifest. Names sort by age: a state may get a second manifest after its segments were rewritten.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ManifestName {
    pub(crate) index: u64,
    pub(super) number: u64,
}

impl fmt::Display for ManifestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:020}-{:06}", self.index, self.number)
    }
}

/// The files of all manifests, corrupt ones included; newest last. Changes nothing.
pub(crate) fn manifest_files(
    disk: &dyn Disk,
    layout: &Layout,
) -> Result<Vec<(ManifestName, PathBuf)>, CheckpointError> {
    let dir = layout.state();
    let file = |name: &String| {
        let (index, number) = name.strip_prefix(PREFIX)?.split_once('-')?;
        let index = index.parse().ok()?;
        let number = number.parse().ok()?;
        Some((ManifestName { index, number }, dir.join(name)))
    };
    let mut files: Vec<_> = names_in(disk, &dir)?.iter().filter_map(file).collect();
    files.sort();
    Ok(files)
}

/// The log index in the name of the newest manifest below a member's directory, corrupt or not. Changes nothing.
pub fn newest_manifest_index(disk: &dyn Disk, dir: &Path) -> Result<Option<u64>, CheckpointError> {
    let newest = manifest_files(disk, &Layout { dir: dir.to_owned() })?.pop();
    Ok(newest.map(|(name, _)| name.index))
}

/// The verified header of a manifest.
pub(crate) struct Manifest {
    pub(crate) info: CheckpointInfo,
    /// The state without users and roles.
    pub(crate) state: State,
    pub(crate) listing: Listing,
    /// True if the member's log had synced the entry at this position.
    pub(crate) is_in_log: bool,
}

impl Manifest {
    /// Reads the header of a manifest.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Manifest, CheckpointError> {
        let file = disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let bytes = file.len().map_err(CheckpointError::io(path))?;
        let (scanner, header, state) = Scanner::begin(&*file, path, Kind::Manifest, Ending::Bare)?;
        let metadata = ManifestMetadata::decode(&header.state);
        let metadata =
            metadata.ok_or_else(|| scanner.corrupt("the list of segments is malformed"))?;
        let info = CheckpointInfo {
            position: header.position,
            membership: state.membership.clone(),
            revision: header.revision,
            compact_revision: header.compact_revision,
            path: path.to_owned(),
            bytes,
        };
        Ok(Manifest { info, state, listing: metadata.listing, is_in_log: metadata.is_in_log })
    }

    /// Verifies a whole manifest. Returns its state with users and roles, and its leases without their keys.
    pub(crate) fn read_state(
        disk: &dyn Disk,
        path: &Path,
    ) -> Result<(State, Table), CheckpointError> {
        let file = disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let (mut scanner, _, mut state) =
            Scanner::begin(&*file, path, Kind::Manifest, Ending::Bare)?;
        let leases;
        (state.auth, leases) = scanner.leases()?;
        scanner.finish()?;
        Ok((state, leases))
    }
}

/// The names in a directory; none if it is missing.
fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, CheckpointError> {
    let io = CheckpointError::io(dir);
    if disk.exists(dir).map_err(&io)? { disk.list(dir).map_err(io) } else { Ok(Vec::new()) }
}
