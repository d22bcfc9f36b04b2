//! The directory of segment files: it creates them, and deletes those that nobody holds.
//!
//! A file is held by the states that read it, by its writer, and by [`PinnedFiles`]. The caller keeps such a value for each
//! of its manifests, so no file is deleted that a manifest names. Nothing is deleted unless the caller asks for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use kvorum_disk::{Disk, OpenMode, RemovedFiles, UNKNOWN_BYTES};
use parking_lot::Mutex;

use super::file::SegmentFile;
use super::listing::Listing;
use crate::change::NUMBER_MAX;
use crate::config::Config;
use crate::error::FileError;

const PREFIX: &str = "segment-";

/// Views may exceed `held_bytes_max` for `view_age_max` divided by this number, so that a short read never fails.
const GRACE_PART: u32 = 10;

/// The segment files of a member: those of its store, of older manifests, and of a store that is being restored. Clones
/// refer to the same directory.
#[derive(Clone)]
pub struct SegmentDirectory {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    config: Config,
    next_serial: AtomicU64,
    /// Never locked during a disk operation.
    files: Mutex<BTreeMap<u64, Known>>,
    /// True once a store has said which files are its own. Set while `files` is locked.
    has_store: AtomicBool,
    removed: RemovedFiles,
}

struct Known {
    file: Arc<SegmentFile>,
    usage: Usage,
}

impl Known {
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.file) > 1
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Usage {
    /// The running store has never had it.
    Other,
    /// The running store has it.
    Current,
    /// The running store has replaced it at this time.
    Retired(Duration),
}

/// Segment files that are not deleted until this value is dropped.
#[derive(Clone, Debug, Default)]
pub struct PinnedFiles(Arc<[PinnedFile]>);

#[derive(Debug)]
struct PinnedFile {
    file: Arc<SegmentFile>,
    _keep: Arc<()>,
    _read: Option<Arc<()>>,
}

impl PinnedFiles {
    /// True if `other` keeps all of these files too.
    pub fn is_subset(&self, other: &PinnedFiles) -> bool {
        let serials: BTreeSet<u64> = other.0.iter().map(|pinned| pinned.file.serial).collect();
        self.0.iter().all(|pinned| serials.contains(&pinned.file.serial))
    }

    /// Keeps files for a manifest.
    pub(crate) fn of<'a>(files: impl Iterator<Item = &'a Arc<SegmentFile>>) -> PinnedFiles {
        PinnedFiles(files.map(|file| PinnedFile::new(file, None)).collect())
    }

    /// Pins files for a long read. They are not rewritten meanwhile, unless they are corrupt.
    pub(crate) fn for_reading<'a>(
        files: impl Iterator<Item = &'a Arc<SegmentFile>>,
    ) -> PinnedFiles {
        PinnedFiles(files.map(|file| PinnedFile::new(file, Some(file.reads.clone()))).collect())
    }
}

impl PinnedFile {
    fn new(file: &Arc<SegmentFile>, read: Option<Arc<()>>) -> PinnedFile {
        PinnedFile { file: file.clone(), _keep: file.keeps.clone(), _read: read }
    }
}

impl SegmentDirectory {
    /// Opens an existing directory, and changes nothing in it. Stores in it have this config.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        config: Config,
    ) -> Result<SegmentDirectory, FileError> {
        let last_serial = serials(&*disk, path)?.into_iter().max().unwrap_or(0);
        let next_serial = AtomicU64::new(last_serial + 1);
        let path = path.to_owned();
        let shared = Shared {
            disk,
            path,
            config,
            next_serial,
            files: Mutex::default(),
            has_store: AtomicBool::default(),
            removed: RemovedFiles::default(),
        };
        Ok(SegmentDirectory { shared: Arc::new(shared) })
    }

    /// The config of the stores in this directory.
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Keeps the files of a listing, as far as they exist.
    pub fn keep(&self, listing: &Listing) -> Result<PinnedFiles, FileError> {
        let mut files = Vec::with_capacity(listing.segments.len());
        for seal in &listing.segments {
            files.extend(self.file(seal.serial)?);
        }
        Ok(PinnedFiles::of(files.iter()))
    }

    /// True if some of these files are not part of the running store. False until a store runs.
    pub fn has_obsolete(&self, pinned: &PinnedFiles) -> bool {
        let files = self.shared.files.lock();
        if !self.shared.has_store.load(Ordering::Relaxed) {
            return false;
        }
        let usage = |file: &SegmentFile| files.get(&file.serial).map(|known| known.usage);
        pinned.0.iter().any(|pinned| usage(&pinned.file) != Some(Usage::Current))
    }

    /// True if some of these files would be deleted or rewritten if no long read pinned them.
    pub fn delays_reclamation(&self, pinned: &PinnedFiles) -> bool {
        self.has_obsolete(pinned) || pinned.0.iter().any(|pinned| pinned.file.is_due())
    }

    /// Deletes the files that were never opened or created through this value: those that a crash left behind, and those
    /// of manifests that are gone. Call it at a start, before a store writes.
    pub fn remove_unknown(&self) -> Result<(), FileError> {
        for serial in serials(&*self.shared.disk, &self.shared.path)? {
            if !self.shared.files.lock().contains_key(&serial) {
                self.remove(serial).map_err(FileError::io("remove a segment"))?;
            }
        }
        Ok(())
    }

    /// Deletes the files that nobody holds, and those that views have held for too long. A file that cannot be deleted
    /// only costs space until the next start.
    pub fn remove_unused(&self, now: Duration) {
        let mut files = self.shared.files.lock();
        let Config { view_age_max, held_bytes_max, .. } = self.shared.config;
        let age = |known: &Known| match known.usage {
            Usage::Retired(since) if !known.file.is_pinned() => Some(now.saturating_sub(since)),
            _ => None,
        };
        let held = files.values().filter(|known| known.is_held() && age(known).is_some());
        let is_too_much = held.map(|known| known.file.bytes()).sum::<u64>() > held_bytes_max;
        let age_max = if is_too_much { view_age_max / GRACE_PART } else { view_age_max };
        let is_unused = |_: &u64, known: &mut Known| !known.is_held() || age(known) > Some(age_max);
        let unused: Vec<(u64, Known)> = files.extract_if(.., is_unused).collect();
        drop(files);
        for (serial, known) in unused {
            known.file.set_freed();
            let _ = self.remove(serial);
        }
    }

    /// Deletes all files, whoever holds them. Reads of their records fail as compacted. No manifest may name any.
    pub fn remove_all(&self) -> Result<(), FileError> {
        let known = std::mem::take(&mut *self.shared.files.lock());
        known.values().for_each(|known| known.file.set_freed());
        self.remove_unknown()
    }

    /// Frees the next part of the deleted files' disk space. Returns true when there is more to free; call again after
    /// [a pause](RemovedFiles::PAUSE).
    pub fn free_chunk(&self) -> bool {
        self.shared.removed.free_chunk()
    }

    /// The size of the files that the running store has replaced, and that are not deleted yet. Those that a long read
    /// keeps do not count.
    pub fn retired_bytes(&self) -> u64 {
        let files = self.shared.files.lock();
        let retired = files
            .values()
            .filter(|known| matches!(known.usage, Usage::Retired(_)) && !known.file.is_read());
        retired.map(|known| known.file.bytes()).sum()
    }

    /// Records the files of the running store. Those that it had before are retired.
    pub(crate) fn set_current<'a>(
        &self,
        current: impl Iterator<Item = &'a Arc<SegmentFile>>,
        now: Duration,
    ) {
        let mut files = self.shared.files.lock();
        self.shared.has_store.store(true, Ordering::Relaxed);
        for known in files.values_mut().filter(|known| known.usage == Usage::Current) {
            known.usage = Usage::Retired(now);
        }
        for file in current {
            files.entry(file.serial).and_modify(|known| known.usage = Usage::Current);
        }
    }

    /// Opens the file of a segment. None if it is missing.
    pub(crate) fn file(&self, serial: u64) -> Result<Option<Arc<SegmentFile>>, FileError> {
        // No new file gets the serial of a missing one.
        self.shared.next_serial.fetch_max(serial + 1, Ordering::Relaxed);
        if let Some(known) = self.shared.files.lock().get(&serial) {
            return Ok(Some(known.file.clone()));
        }
        let failed = FileError::io("open a segment");
        let file = match self.shared.disk.open(&self.path_of(serial), OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(&failed)?,
        };
        let bytes = file.len().map_err(failed)?;
        Ok(Some(self.add(SegmentFile::new(serial, file, bytes))))
    }

    /// True if an open file is no longer in the directory. It can be read until it is closed.
    pub(crate) fn has_lost(&self, file: &SegmentFile) -> bool {
        self.shared.disk.exists(&self.path_of(file.serial)).is_ok_and(|exists| !exists)
    }

    /// Creates an empty file. Its name is durable after [`SegmentDirectory::sync`].
    pub(crate) fn create(&self) -> Result<Arc<SegmentFile>, FileError> {
        let serial = self.shared.next_serial.fetch_add(1, Ordering::Relaxed);
        let file = self.shared.disk.open(&self.path_of(serial), OpenMode::Create);
        Ok(self.add(SegmentFile::new(serial, file.map_err(FileError::io("create a segment"))?, 0)))
    }

    /// Makes the names of all files durable.
    pub(crate) fn sync(&self) -> Result<(), FileError> {
        self.shared.disk.sync_dir(&self.shared.path).map_err(FileError::io("sync its directory"))
    }

    /// The free space of the disk. One that does not report it counts as having enough.
    pub(crate) fn available_bytes(&self) -> u64 {
        self.shared.disk.available_bytes(&self.shared.path).unwrap_or(UNKNOWN_BYTES)
    }

    fn add(&self, file: SegmentFile) -> Arc<SegmentFile> {
        let mut files = self.shared.files.lock();
        let known = Known { file: Arc::new(file), usage: Usage::Other };
        files.entry(known.file.serial).or_insert(known).file.clone()
    }

    fn remove(&self, serial: u64) -> io::Result<()> {
        self.shared.removed.remove(&*self.shared.disk, &self.path_of(serial), || false)
    }

    fn path_of(&self, serial: u64) -> PathBuf {
        self.shared.path.join(format!("{PREFIX}{serial:012}"))
    }
}

fn serials(disk: &dyn Disk, path: &Path) -> Result<Vec<u64>, FileError> {
    let names = disk.list(path).map_err(FileError::io("list its segments"))?;
    let serial = |name: &String| name.strip_prefix(PREFIX)?.parse().ok();
    Ok(names.iter().filter_map(serial).filter(|serial| *serial < NUMBER_MAX).collect())
}

impl fmt::Debug for SegmentDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SegmentDirectory").field(&self.shared.path).finish()
    }
}
