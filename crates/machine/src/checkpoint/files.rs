//! The directory of a member's state: its manifests, and through them its segments.
//!
//! A segment is deleted only after the last manifest that names it, and a manifest only after a newer one is durable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kvorum_disk::{Disk, DiskFile, KnownFiles, RemovedFiles};
use kvorum_lease::Table;
use kvorum_mvcc as mvcc;
use kvorum_mvcc::{Config, OutlineCache, PinnedFiles, Sealed, SegmentDirectory};
use kvorum_types::LeaseId;
use parking_lot::Mutex;

use super::format::CheckpointError;
use super::manifest::{CheckpointInfo, Manifest, ManifestName, manifest_files};
use super::retention::{RetainedCheckpoints, StoredCheckpoint};
use crate::layout::{Layout, TEMPORARY_PATTERNS};
use crate::reader::AppliedReader;
use crate::state::State;

const TEMPORARY_SUFFIX: &str = ".tmp";

/// The durable checkpoints of a member. Clones refer to the same directory.
#[derive(Clone)]
pub struct Checkpoints {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) segments: SegmentDirectory,
    pub(super) retained: Mutex<RetainedCheckpoints>,
    pub(super) outlines: OutlineCache,
    /// The last checkpoint whose segments were all in `outlines`.
    pub(super) outlined: Mutex<Option<ManifestName>>,
    /// The manifests whose header is corrupt, each with its error until a caller takes that.
    unreadable: Mutex<Vec<(PathBuf, Option<CheckpointError>)>>,
    /// The segments of manifests that could not be deleted. They stay until the next start.
    stuck: Mutex<Vec<PinnedFiles>>,
    /// The last number given to a manifest or to a temporary file.
    last_number: AtomicU64,
    removed: RemovedFiles,
}

impl Checkpoints {
    /// Reads the headers of the manifests in a member's directory, and deletes temporary files that a crash left.
    pub fn find(
        disk: Arc<dyn Disk>,
        member_dir: &Path,
        options: Config,
    ) -> Result<Checkpoints, CheckpointError> {
        let layout = Layout { dir: member_dir.to_owned() };
        let dir = layout.state();
        disk.create_dir_all(&dir).map_err(CheckpointError::io(&dir))?;
        let segments = SegmentDirectory::open(disk.clone(), &dir, options);
        let segments = segments.map_err(CheckpointError::store(&dir))?;
        let shared = Shared {
            disk,
            dir,
            segments,
            retained: Mutex::default(),
            outlines: OutlineCache::default(),
            outlined: Mutex::default(),
            unreadable: Mutex::default(),
            stuck: Mutex::default(),
            last_number: AtomicU64::default(),
            removed: RemovedFiles::default(),
        };
        for (name, path) in manifest_files(&*shared.disk, &layout)? {
            shared.take_in(name, path)?;
        }
        let temporary = KnownFiles::find(&*shared.disk, member_dir, TEMPORARY_PATTERNS);
        for file in temporary.map_err(CheckpointError::io(&shared.dir))?.files() {
            let path = member_dir.join(file);
            shared.disk.remove(&path).map_err(CheckpointError::io(&path))?;
        }
        Ok(Checkpoints { shared: Arc::new(shared) })
    }

    /// The newest durable checkpoint.
    pub fn latest(&self) -> Option<CheckpointInfo> {
        self.shared.retained.lock().known.last().map(|known| known.info.clone())
    }

    /// All durable checkpoints, the newest first.
    pub fn newest_first(&self) -> Vec<CheckpointInfo> {
        self.shared.retained.lock().known.iter().rev().map(|known| known.info.clone()).collect()
    }

    /// The checkpoint to start from if the newest turns out corrupt: the second newest intact one at or below the
    /// machine's applied index. The log must reach back to it, or to its own beginning while there is none.
    pub fn fallback(&self) -> Option<CheckpointInfo> {
        let retained = self.shared.retained.lock();
        retained.fallback(retained.own()).map(|known| known.info.clone())
    }

    /// Drops the fallback if there are segments that only it names, so that they are freed. For a disk that is too full
    /// for a new checkpoint. The newest manifest is verified first.
    pub fn drop_fallback(&self) {
        let newest = match self.shared.retained.lock().own() {
            [.., older, newest] if !newest.is_corrupt && !older.files.is_subset(&newest.files) => {
                Some((newest.name, newest.info.clone()))
            }
            _ => None,
        };
        if let Some((name, info)) = newest
            && self.read_state(&info).is_ok()
        {
            let mut retained = self.shared.retained.lock();
            retained.floor = retained.floor.max(name);
        }
        self.remove_unneeded();
    }

    /// Deletes all manifests and segments, and frees their space at once. The store must be
    /// [discarded](kvorum_mvcc::StoreReader::discard), and no checkpoint may be written or received meanwhile.
    ///
    /// The oldest manifest goes first and the segments last, so a crash leaves the newest checkpoint or none.
    pub fn remove_all(&self) -> Result<(), CheckpointError> {
        let disk = &self.shared.disk;
        let dir = &self.shared.dir;
        let layout = Layout { dir: dir.parent().unwrap_or(dir).to_owned() };
        let mut manifests = manifest_files(&**disk, &layout)?;
        manifests.sort();
        self.shared.retained.lock().known.clear();
        for (_, path) in manifests {
            disk.remove(&path).map_err(CheckpointError::io(&path))?;
        }
        self.segments().remove_all().map_err(CheckpointError::store(dir))?;
        self.free_all_unused();
        Ok(())
    }

    /// True if there is no manifest, readable or not.
    pub fn is_empty(&self) -> bool {
        self.latest().is_none() && self.shared.unreadable.lock().is_empty()
    }

    /// True if a new checkpoint would help to free segments that the store has replaced, or to replace a corrupt manifest.
    pub fn has_obsolete(&self) -> bool {
        let is_obsolete = |known: &StoredCheckpoint| {
            known.is_corrupt || self.shared.segments.has_obsolete(&known.files)
        };
        self.shared.retained.lock().own().iter().any(is_obsolete)
    }

    /// Deletes the manifests that are no longer needed. Call it after an install; writing or receiving a checkpoint does
    /// it automatically.
    pub fn remove_unneeded(&self) {
        self.shared.remove_unneeded();
    }

    /// Deletes the segments that no manifest, view or transfer holds. `now` is the time of the maintainer's clock.
    pub fn remove_unused_segments(&self, now: Duration) {
        self.shared.segments.remove_unused(now);
    }

    /// Frees the next part of the deleted files' disk space. Returns true when there is more to free; call again after
    /// [a pause](RemovedFiles::PAUSE).
    pub fn free_chunk(&self) -> bool {
        self.shared.segments.free_chunk() | self.shared.removed.free_chunk()
    }

    /// Deletes the unused segments and frees all of their space at once. Call it only while no client waits for the disk.
    pub fn free_all_unused(&self) {
        self.remove_unused_segments(Duration::ZERO);
        while self.free_chunk() {}
    }

    /// The free bytes on the disk. None when the disk does not report them.
    pub fn available_bytes(&self) -> Option<u64> {
        self.shared.disk.available_bytes(&self.shared.dir).ok()
    }

    /// Reads and verifies all manifests while the member runs, and returns the errors. A corrupt one stays in place until
    /// a newer one exists.
    pub fn examine(&self) -> Vec<CheckpointError> {
        let errors = |info: &CheckpointInfo| self.read_state(info).err();
        let is_gone = |error: &CheckpointError| matches!(error, CheckpointError::Replaced);
        self.newest_first().iter().filter_map(errors).filter(|error| !is_gone(error)).collect()
    }

    /// Verifies a manifest, and marks it if it is corrupt.
    pub(super) fn read_state(
        &self,
        info: &CheckpointInfo,
    ) -> Result<(State, Table), CheckpointError> {
        Manifest::read_state(&*self.shared.disk, &info.path).map_err(|error| {
            let mut retained = self.shared.retained.lock();
            let Some(known) = retained.get_mut(info) else { return CheckpointError::Replaced };
            known.is_corrupt |= error.is_corruption() || error.is_missing_file();
            error
        })
    }

    pub(crate) fn segments(&self) -> &SegmentDirectory {
        &self.shared.segments
    }

    /// Takes the errors of the manifests whose header could not be read.
    pub(crate) fn take_unreadable(&self) -> Vec<CheckpointError> {
        let mut unreadable = self.shared.unreadable.lock();
        unreadable.iter_mut().rev().filter_map(|(_, error)| error.take()).collect()
    }

    /// Opens the state of a checkpoint. A corrupt one is marked, so that it does not become the fallback.
    pub(crate) fn load(&self, info: &CheckpointInfo) -> Result<Loaded, CheckpointError> {
        let listing = Manifest::read(&*self.shared.disk, &info.path)?.listing;
        let loaded =
            Manifest::read_state(&*self.shared.disk, &info.path).and_then(|(state, leases)| {
                let store = kvorum_mvcc::open(self.segments(), &listing);
                let store = store.map_err(CheckpointError::store(&info.path))?;
                Loaded::new(store, state, leases, &info.path)
            });
        if let Some(known) = self.shared.retained.lock().get_mut(info) {
            known.sealed = loaded.as_ref().ok().map(|loaded| loaded.store.sealed.clone());
            known.is_corrupt = loaded.as_ref().is_err_and(CheckpointError::is_corruption);
        }
        loaded
    }

    /// Deletes the segments that no readable manifest names, unless a manifest is unreadable.
    pub(crate) fn remove_unnamed(&self) -> Result<(), CheckpointError> {
        if self.shared.unreadable.lock().is_empty() {
            self.segments().remove_unknown().map_err(CheckpointError::store(&self.shared.dir))?;
        }
        self.free_all_unused();
        Ok(())
    }

    /// Sets the source of the applied index, which decides from now on which checkpoints are retained. Deletes those
    /// that the start has rejected, those that the log does not reach, and what a crash left behind.
    pub(crate) fn follow(
        &self,
        applied: AppliedReader,
        purged: Option<u64>,
    ) -> Result<(), CheckpointError> {
        let mut retained = self.shared.retained.lock();
        let opened = retained.known.iter().rposition(|known| known.sealed.is_some());
        let rejected = retained.known.split_off(opened.map_or(0, |index| index + 1));
        retained.floor = ManifestName { index: purged.unwrap_or(0), number: 0 };
        retained.applied = Some(applied);
        drop(retained);
        let unreadable = std::mem::take(&mut *self.shared.unreadable.lock());
        let unreadable = unreadable.iter().map(|(path, _)| path);
        for path in unreadable.chain(rejected.iter().map(|known| &known.info.path)) {
            self.shared.disk.remove(path).map_err(CheckpointError::io(path))?;
        }
        drop(rejected);
        self.remove_unneeded();
        self.remove_unnamed()
    }
}

impl Shared {
    fn take_in(&self, name: ManifestName, path: PathBuf) -> Result<(), CheckpointError> {
        self.last_number.fetch_max(name.number.min(u64::MAX / 2), Ordering::Relaxed);
        let read = Manifest::read(&*self.disk, &path).and_then(|manifest| {
            if manifest.info.position.index == name.index {
                return Ok(manifest);
            }
            let what = "the name belongs to another log position";
            Err(CheckpointError::Corrupt { path: path.clone(), offset: 0, what })
        });
        match read {
            Ok(Manifest { info, listing, .. }) => {
                let files = self.segments.keep(&listing).map_err(CheckpointError::store(&path))?;
                self.insert(name, info, files, None, Weak::new());
            }
            Err(error) if error.is_corruption() => self.unreadable.lock().push((path, Some(error))),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// A temporary path that no other file uses.
    pub(super) fn next_temporary(&self, what: &str) -> PathBuf {
        self.dir.join(format!("{what}-{}{TEMPORARY_SUFFIX}", self.next_number()))
    }

    /// The name for a new manifest at this index.
    pub(super) fn next_name(&self, index: u64) -> ManifestName {
        ManifestName { index, number: self.next_number() }
    }

    /// Adds a durable manifest. `receiver` is alive as long as the checkpoint may still be installed.
    pub(super) fn insert(
        &self,
        name: ManifestName,
        info: CheckpointInfo,
        files: PinnedFiles,
        sealed: Option<Sealed>,
        receiver: Weak<()>,
    ) {
        let known = StoredCheckpoint {
            name,
            info,
            files,
            sealed,
            resume_points: Default::default(),
            receiver,
            is_corrupt: Default::default(),
        };
        self.retained.lock().insert(known);
    }

    pub(super) fn remove_unneeded(&self) {
        let unneeded = self.retained.lock().take_unneeded();
        for known in unneeded {
            self.remove_manifest(&known.info.path, known.files);
        }
    }

    /// Deletes a manifest, if it exists. Its segments are released only if that is certain.
    pub(super) fn remove_manifest(&self, path: &Path, files: PinnedFiles) {
        if self.disk.remove(path).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
            self.stuck.lock().push(files);
        }
    }

    /// Deletes an incomplete file, which nobody reads. If that fails, the next start deletes it.
    pub(super) fn remove_if_there(&self, path: &Path) {
        if self.disk.exists(path).unwrap_or(false) {
            let _ = self.removed.remove(&*self.disk, path, || false);
        }
    }

    /// Frees the space of an unlinked file, one chunk at a time.
    pub(super) fn free(&self, file: Box<dyn DiskFile>) {
        self.removed.add(file);
    }

    fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// A verified state, with its index built and its keys attached to their leases.
pub(crate) struct Loaded {
    pub(crate) store: mvcc::Opened,
    pub(crate) state: State,
    pub(crate) leases: Table,
}

impl Loaded {
    /// The state before the first entry.
    pub(crate) fn empty(segments: &SegmentDirectory) -> Loaded {
        Loaded { store: mvcc::create(segments), state: State::default(), leases: Table::new() }
    }

    /// Attaches the keys of a store, which is named in the file at `path`, to their leases.
    pub(crate) fn new(
        mut store: mvcc::Opened,
        state: State,
        mut leases: Table,
        path: &Path,
    ) -> Result<Loaded, CheckpointError> {
        let attached = std::mem::take(&mut store.leased).into_iter();
        let unknown = |lease| CheckpointError::UnknownLease { path: path.to_owned(), lease };
        leases.attach_all(attached.map(|(key, id)| (key, LeaseId(id)))).map_err(unknown)?;
        Ok(Loaded { store, state, leases })
    }
}
