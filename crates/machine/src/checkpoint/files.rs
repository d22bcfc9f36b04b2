//! The checkpoint directory: the list of checkpoints and the rule for deleting old ones.
//!
//! ```text
//!     deleted      own: at or below the applied index      ahead: received, not installed
//!   -----------  ------------------------------------  --------------------------------------
//!   older ones   second newest: fallback    newest     those that may be installed    newest
//!                |
//!                the log reaches back to here, or to its beginning while there is no fallback
//! ```
//!
//! - The newest own checkpoint and the fallback are kept until the machine has written or installed a newer one. A
//!   checkpoint that was only received replaces neither.
//! - A checkpoint found damaged while the member runs is kept as long as it is the newest, since the log may begin
//!   right after it. It never serves as the fallback, and is deleted once a newer one exists.
//! - A received checkpoint that the log has overtaken counts as an own one: like every checkpoint a leader sends, it
//!   holds committed state.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_disk::{Disk, DiskFile, OpenMode, RemovedFiles};
use kvorum_lease::Table;
use kvorum_types::Position;
use parking_lot::Mutex;

use super::format::CheckpointError;
use super::reader::{Checkpoint, CheckpointReader};
use super::scanner::Scanner;
use crate::layout::Layout;
use crate::reader::AppliedReader;
use crate::state::State;

/// The number of own checkpoints kept: the newest, and a fallback in case the newest turns out damaged.
const OWN_COUNT: usize = 2;

const SUFFIX: &str = ".ckpt";
const TEMPORARY_SUFFIX: &str = ".tmp";
/// The suffix given to damaged checkpoints. They are kept for inspection until the next checkpoint is written.
const REFUSED_SUFFIX: &str = ".refused";

/// The durable checkpoints of a member. Clones refer to the same directory.
#[derive(Clone)]
pub struct Checkpoints {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    files: Mutex<Files>,
    /// Cloned by every open checkpoint: a count above one means that some checkpoint is being read.
    readers: Arc<()>,
    removed: RemovedFiles,
}

#[derive(Default)]
struct Files {
    /// Sorted by index, newest last.
    known: Vec<Known>,
    /// The number of temporary files named so far, for received checkpoints and backups.
    temporary_count: u64,
    /// The machine's applied index. None before the machine is open; until then no checkpoint is deleted.
    applied: Option<AppliedReader>,
}

struct Known {
    info: CheckpointInfo,
    /// Alive while the receiver of this checkpoint may still install it.
    receiver: Weak<()>,
    /// True when a second read found the file damaged.
    is_damaged: bool,
}

impl Files {
    /// The number of known checkpoints that lie at or below the machine's applied index.
    fn own_count(&self) -> usize {
        let applied = self.applied.as_ref().and_then(AppliedReader::index);
        self.known.partition_point(|known| Some(known.info.position.index) <= applied)
    }

    /// The position in `known` of the second newest intact checkpoint among the first `own`.
    fn fallback(&self, own: usize) -> Option<usize> {
        let own = self.known.iter().enumerate().take(own).rev();
        let mut whole = own.filter(|(_, known)| !known.is_damaged);
        whole.nth(OWN_COUNT - 1).map(|(place, _)| place)
    }

    /// Removes the checkpoints that are no longer needed from the list and returns them.
    fn take_unneeded(&mut self) -> Vec<CheckpointInfo> {
        if self.applied.is_none() {
            return Vec::new();
        }
        let look = |known: &Known| (known.receiver.strong_count() > 0, known.is_damaged);
        let seen: Vec<(bool, bool)> = self.known.iter().map(look).collect();
        // Read after `seen`: a checkpoint released because it was installed is then already at or below the applied
        // index.
        let own = self.own_count();
        let (fallback, newest) = (self.fallback(own), seen.len().saturating_sub(1));
        let stays = |(place, (is_held, is_damaged)): (usize, (bool, bool))| match place < own {
            true => place + 1 == own || (!is_damaged && Some(place) >= fallback),
            false => is_held || place == newest,
        };
        let mut stays = seen.into_iter().enumerate().map(stays);
        let unneeded = self.known.extract_if(.., |_| stays.next() == Some(false));
        unneeded.map(|known| known.info).collect()
    }
}

/// The header of a checkpoint, and its file.
#[derive(Clone, Debug)]
pub struct CheckpointInfo {
    /// The last log entry included in the checkpoint.
    pub position: Position,
    /// The membership at that position: the position of the entry that set it, and the consensus engine's own encoding.
    pub membership: Option<(Position, Bytes)>,
    /// The current revision.
    pub revision: i64,
    /// The compaction revision.
    pub compact_revision: i64,
    /// The file.
    pub path: PathBuf,
    /// The length of the file.
    pub bytes: u64,
}

/// The files of all checkpoints, damaged ones included, each with the index in its name; newest last. Changes nothing.
pub(crate) fn checkpoint_files(
    disk: &dyn Disk,
    layout: &Layout,
) -> Result<Vec<(u64, PathBuf)>, CheckpointError> {
    let dir = layout.checkpoints();
    if !disk.exists(&dir).map_err(CheckpointError::io(&dir))? {
        return Ok(Vec::new());
    }
    let file = |name: &String| {
        let index = name.strip_suffix(REFUSED_SUFFIX).unwrap_or(name).strip_suffix(SUFFIX)?;
        Some((index.parse().ok()?, dir.join(name)))
    };
    Ok(disk.list(&dir).map_err(CheckpointError::io(&dir))?.iter().filter_map(file).collect())
}

impl Checkpoints {
    /// Lists the checkpoints in a member's directory and deletes files that a crash left incomplete. A file whose
    /// header does not verify is renamed with the suffix for damaged ones.
    pub fn find(disk: Arc<dyn Disk>, member_dir: &Path) -> Result<Checkpoints, CheckpointError> {
        let dir = Layout { dir: member_dir.to_owned() }.checkpoints();
        disk.create_dir_all(&dir).map_err(CheckpointError::io(&dir))?;
        let names = disk.list(&dir).map_err(CheckpointError::io(&dir))?;
        let (files, readers, removed) = Default::default();
        let shared = Shared { disk, dir, files, readers, removed };
        let checkpoints = Checkpoints { shared: Arc::new(shared) };
        for name in names {
            let path = checkpoints.shared.dir.join(&name);
            if name.ends_with(TEMPORARY_SUFFIX) {
                checkpoints.shared.disk.remove(&path).map_err(CheckpointError::io(&path))?;
            } else if name.ends_with(SUFFIX) {
                checkpoints.take_in(&path)?;
            }
        }
        Ok(checkpoints)
    }

    fn take_in(&self, path: &Path) -> Result<(), CheckpointError> {
        match self.shared.read_info(path) {
            Ok(info) => {
                self.shared.insert(info, Weak::new());
                Ok(())
            }
            Err(error) if error.is_damage() => self.shared.set_aside(path),
            Err(error) => Err(error),
        }
    }

    /// The newest durable checkpoint.
    pub fn latest(&self) -> Option<CheckpointInfo> {
        self.shared.files.lock().known.last().map(|known| known.info.clone())
    }

    /// All durable checkpoints, the newest first.
    pub fn newest_first(&self) -> Vec<CheckpointInfo> {
        self.shared.files.lock().known.iter().rev().map(|known| known.info.clone()).collect()
    }

    /// The memberships in all checkpoints, and in damaged ones whose header is still readable; newest last.
    pub fn memberships(&self) -> Vec<Bytes> {
        let names = self.shared.disk.list(&self.shared.dir).unwrap_or_default();
        let refused = names.iter().filter(|name| name.ends_with(REFUSED_SUFFIX));
        let refused =
            refused.filter_map(|name| self.shared.read_info(&self.shared.dir.join(name)).ok());
        let mut infos: Vec<CheckpointInfo> = refused.chain(self.newest_first()).collect();
        infos.sort_by_key(|info| info.position);
        infos.into_iter().filter_map(|info| Some(info.membership?.1)).collect()
    }

    /// The checkpoint to rebuild the state from if the newest turns out damaged: the second newest intact one at or
    /// below the machine's applied index. The log must reach back to it, or to its own beginning while there is none.
    pub fn fallback(&self) -> Option<CheckpointInfo> {
        let files = self.shared.files.lock();
        let place = files.fallback(files.own_count())?;
        files.known.get(place).map(|known| known.info.clone())
    }

    /// Sets the source of the applied index, which decides from now on which checkpoints are kept.
    pub(crate) fn follow(&self, applied: AppliedReader) {
        self.shared.files.lock().applied = Some(applied);
        self.remove_unneeded();
    }

    /// Deletes the checkpoints that are no longer needed. Call it after an install; writing or receiving a checkpoint
    /// does it automatically.
    pub fn remove_unneeded(&self) {
        self.shared.remove_unneeded();
    }

    /// Frees the next part of the deleted files' disk space. Returns true when there is more to free; call again after
    /// [a pause](RemovedFiles::PAUSE).
    pub fn free_piece(&self) -> bool {
        self.shared.removed.free_piece()
    }

    /// True when the disk has room for a checkpoint of about `bytes` bytes plus a quarter, or does not report its free
    /// space.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(bytes / 4);
        self.available_bytes().is_none_or(|available| available >= needed)
    }

    /// The free bytes on the disk. None when the disk does not report them.
    pub fn available_bytes(&self) -> Option<u64> {
        self.shared.disk.available_bytes(&self.shared.dir).ok()
    }

    /// The error for a checkpoint that stops because the disk is full.
    pub fn no_room(&self) -> CheckpointError {
        let path = self.shared.dir.clone();
        CheckpointError::Io { path, source: io::ErrorKind::StorageFull.into() }
    }

    /// Opens a checkpoint to send its bytes unchecked: the receiver verifies them.
    pub fn open(&self, info: &CheckpointInfo) -> Result<CheckpointReader, CheckpointError> {
        let reading = self.shared.reading();
        Ok(CheckpointReader::open(&*self.shared.disk, &info.path)?.mark_in_use(reading))
    }

    pub(super) fn into_shared(self) -> Arc<Shared> {
        self.shared
    }

    /// Reads and verifies a whole checkpoint. A damaged one is renamed and dropped from the list.
    pub fn verify(&self, info: &CheckpointInfo) -> Result<Checkpoint, CheckpointError> {
        let reading = self.shared.reading();
        let verified = Checkpoint::verify(&*self.shared.disk, &info.path);
        let verified = verified.map(|checkpoint| checkpoint.mark_in_use(reading));
        if let Err(error) = &verified
            && error.is_damage()
        {
            self.refuse(info)?;
        }
        verified
    }

    /// Reads and verifies a whole checkpoint while the member runs. A damaged one stays in place until a newer one
    /// exists; see [`Checkpoints::is_damaged`].
    pub fn examine(&self, info: &CheckpointInfo) -> Result<(), CheckpointError> {
        let _reading = self.shared.reading();
        let verified = Checkpoint::verify(&*self.shared.disk, &info.path);
        if verified.as_ref().is_err_and(CheckpointError::is_damage) {
            let mut files = self.shared.files.lock();
            let mut known = files.known.iter_mut();
            if let Some(known) = known.find(|known| known.info.path == info.path) {
                known.is_damaged = true;
            }
        }
        verified.map(drop)
    }

    /// True when [`Checkpoints::examine`] found this checkpoint damaged.
    pub fn is_damaged(&self, info: &CheckpointInfo) -> bool {
        let files = self.shared.files.lock();
        files.known.iter().any(|known| known.is_damaged && known.info.path == info.path)
    }

    /// Reads the leases of a checkpoint, without their attached keys, and the small state with users and roles. Only the
    /// header and these parts are verified.
    pub(crate) fn leases(&self, info: &CheckpointInfo) -> Result<(Table, State), CheckpointError> {
        let file = self.shared.disk.open(&info.path, OpenMode::Read);
        let file = file.map_err(CheckpointError::io(&info.path))?;
        let (mut scanner, _, mut state) = Scanner::begin(&*file, &info.path)?;
        let leases = scanner.leases()?;
        state.auth = scanner.auth();
        Ok((leases, state))
    }

    /// Renames a damaged checkpoint and drops it from the list.
    pub(crate) fn refuse(&self, info: &CheckpointInfo) -> Result<(), CheckpointError> {
        self.shared.files.lock().known.retain(|known| known.info.path != info.path);
        self.shared.set_aside(&info.path)
    }
}

impl Shared {
    /// A temporary path that no other file uses.
    pub(super) fn next_temporary(&self, what: &str) -> PathBuf {
        let mut files = self.files.lock();
        files.temporary_count += 1;
        self.dir.join(format!("{what}-{}{TEMPORARY_SUFFIX}", files.temporary_count))
    }

    /// The final path of the checkpoint at a position.
    pub(super) fn path_of(&self, position: Position) -> PathBuf {
        self.dir.join(format!("{:020}{SUFFIX}", position.index))
    }

    /// The path of that checkpoint while it is being written.
    pub(super) fn temporary_path_of(&self, position: Position) -> PathBuf {
        self.dir.join(format!("{:020}{SUFFIX}{TEMPORARY_SUFFIX}", position.index))
    }

    /// Renames a complete and synced file to its final name and deletes checkpoints that are no longer needed. The new
    /// name is durable on return. `receiver` is alive as long as the checkpoint may still be installed.
    pub(super) fn complete(
        &self,
        temporary: &Path,
        position: Position,
        receiver: Weak<()>,
    ) -> Result<CheckpointInfo, CheckpointError> {
        let path = self.path_of(position);
        self.disk.rename(temporary, &path).map_err(CheckpointError::io(&path))?;
        let info = self.read_info(&path)?;
        self.insert(info.clone(), receiver);
        self.remove_unneeded();
        self.remove_refused();
        Ok(info)
    }

    fn insert(&self, info: CheckpointInfo, receiver: Weak<()>) {
        let mut files = self.files.lock();
        files.known.retain(|known| known.info.path != info.path);
        files.known.push(Known { info, receiver, is_damaged: false });
        files.known.sort_by_key(|known| known.info.position.index);
    }

    /// A token to hold while a checkpoint is open. Take it before opening the file.
    pub(super) fn reading(&self) -> Arc<()> {
        self.readers.clone()
    }

    /// Deletes the checkpoints that are no longer needed. One that cannot be deleted only costs space until the next
    /// start.
    fn remove_unneeded(&self) {
        let unneeded = self.files.lock().take_unneeded();
        for info in unneeded {
            // A reader takes its token before it opens a file, so after the unlink no new reader can find this name.
            let is_read = || Arc::strong_count(&self.readers) > 1;
            let _ = self.removed.remove(&*self.disk, &info.path, is_read);
        }
    }

    /// Deletes an incomplete file, which nobody reads. If that fails, the next start deletes it.
    pub(super) fn remove_if_there(&self, path: &Path) {
        if self.disk.exists(path).unwrap_or(false) {
            let _ = self.removed.remove(&*self.disk, path, || false);
        }
    }

    /// Frees the space of a file that has no name, piece by piece.
    pub(super) fn free(&self, file: Box<dyn DiskFile>) {
        self.removed.add(file);
    }

    /// Deletes the damaged checkpoints that were kept for inspection.
    fn remove_refused(&self) {
        for name in self.disk.list(&self.dir).unwrap_or_default() {
            if name.ends_with(REFUSED_SUFFIX) {
                let _ = self.disk.remove(&self.dir.join(name));
            }
        }
    }

    fn read_info(&self, path: &Path) -> Result<CheckpointInfo, CheckpointError> {
        let file = self.disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let bytes = file.len().map_err(CheckpointError::io(path))?;
        let (_, header, state) = Scanner::begin(&*file, path)?;
        Ok(CheckpointInfo {
            position: header.position,
            membership: state.membership,
            revision: header.revision,
            compact_revision: header.compact_revision,
            path: path.to_owned(),
            bytes,
        })
    }

    fn set_aside(&self, path: &Path) -> Result<(), CheckpointError> {
        let mut name = path.as_os_str().to_owned();
        name.push(REFUSED_SUFFIX);
        self.disk.rename(path, Path::new(&name)).map_err(CheckpointError::io(path))
    }
}
