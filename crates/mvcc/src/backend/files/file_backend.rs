//! The backend itself: places blocks, and keeps the index in memory as it is in its file.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::{Disk, DiskFile, OpenMode, is_out_of_space};
use parking_lot::{Mutex, RwLock};

use super::compression::{Compressor, decompress};
use super::index_file::{Index, IndexFile, failure};
use super::index_record::{IndexChange, Place};
use super::space::{Extent, Space, UNIT_BYTES, joined};
use crate::backend::{Backend, BlockKey};
use crate::error::BackendError;

const BLOCKS: &str = "blocks";
const INDEX: &str = "index";

/// The room that the disk must have before writing is resumed after it was full.
const RESUME_BYTES: u64 = 4 << 20;

/// The most bytes that are cut off the end of the file at once. Some devices make every sync wait until they have
/// noted what is free (see [`kvorum_disk::RemovedFiles`]).
const CUT_BYTES_MAX: u64 = 2 << 20;

/// The most bytes written before the disk is given time to catch up. Beyond it they would only pile up in memory, and
/// the log would have to wait for them one day.
const UNSYNCED_BYTES_MAX: u64 = 64 << 20;

static ZEROES: [u8; UNIT_BYTES as usize] = [0; UNIT_BYTES as usize];

/// Stores blocks in files of its own format. The parent module explains it.
pub struct FileBackend {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    blocks: Box<dyn DiskFile>,
    shared: RwLock<Shared>,
    writer: Mutex<Writer>,
}

/// The data that readers need. Locked only for lookups and changes in memory.
struct Shared {
    index: Index,
    /// Cloned by every read until it ends. A removal replaces it.
    reads: Arc<()>,
}

/// The data that only the maintainer needs. Locked before [`Shared`].
struct Writer {
    index_file: IndexFile,
    space: Space,
    /// The length of the file of blocks.
    blocks_bytes: u64,
    /// Removed blocks that reads may still be using, with the mark that those reads hold.
    removed: VecDeque<(Arc<()>, Vec<Extent>)>,
    unsynced_bytes: u64,
    compressor: Compressor,
}

impl fmt::Debug for FileBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileBackend").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl FileBackend {
    /// Opens the store in `dir`, or creates an empty one.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<FileBackend, BackendError> {
        let failed = |error| failure("open the store", error);
        let path = dir.join(INDEX);
        disk.create_dir_all(dir).map_err(failed)?;
        let (index_file, index, blocks) = if disk.exists(&path).map_err(failed)? {
            let (index_file, index) = IndexFile::open(disk.clone(), &path)?;
            (index_file, index, disk.open(&dir.join(BLOCKS), OpenMode::Write).map_err(failed)?)
        } else {
            // The index comes last: without it there is no store.
            let blocks = disk.open(&dir.join(BLOCKS), OpenMode::Replace).map_err(failed)?;
            let index_file = IndexFile::create(disk.clone(), &path).map_err(failed)?;
            (index_file, Index::default(), blocks)
        };
        let used = index.places.values().map(Place::extent).collect();
        let space = Space::between(used)
            .ok_or_else(|| BackendError::corrupt("two blocks have the same offset"))?;
        let blocks_bytes = blocks.len().map_err(failed)?;
        let writer = Writer {
            index_file,
            space,
            blocks_bytes,
            removed: VecDeque::new(),
            unsynced_bytes: 0,
            compressor: Compressor::new().map_err(failed)?,
        };
        Ok(FileBackend {
            disk,
            dir: dir.to_owned(),
            blocks,
            shared: RwLock::new(Shared { index, reads: Arc::default() }),
            writer: Mutex::new(writer),
        })
    }

    /// Reads the meta value of the store in `dir` without opening the store. Changes nothing.
    pub fn read_meta(disk: &dyn Disk, dir: &Path) -> Result<Option<Bytes>, BackendError> {
        let file = disk.open(&dir.join(INDEX), OpenMode::Read);
        let file = file.map_err(|error| failure("open the index", error))?;
        Ok(Index::read(&*file)?.index.meta)
    }

    /// Writes a change of the index, applies it in memory, and sets the places of removed blocks free as soon as no
    /// read uses them.
    fn change(&self, writer: &mut Writer, change: &IndexChange) -> io::Result<()> {
        // Only the maintainer changes the index, and it holds the lock on `writer`.
        writer.index_file.write(change, &self.shared.read().index)?;
        let mut shared = self.shared.write();
        let free = shared.index.apply(change);
        if !free.is_empty() {
            let reads = std::mem::take(&mut shared.reads);
            let free = free.iter().map(Place::extent).collect();
            writer.removed.push_back((reads, free));
        }
        Ok(())
    }

    /// Writes one block to a free place.
    fn place(&self, writer: &mut Writer, block: &[u8]) -> io::Result<Place> {
        let compressed = writer.compressor.compress(block);
        let stored = compressed.as_deref().unwrap_or(block);
        let length =
            |bytes: &[u8]| u32::try_from(bytes.len()).map_err(|_| io::ErrorKind::FileTooLarge);
        let (bytes, stored_bytes) = (length(block)?, length(stored)?);
        let extent = writer.space.take(u64::from(stored_bytes));
        let padding = usize::try_from(extent.bytes - u64::from(stored_bytes)).unwrap_or(0);
        let padding = ZEROES.get(..padding).unwrap_or_default();
        if let Err(error) = self.blocks.write_all_at(extent.offset, &[stored, padding]) {
            writer.space.give(extent);
            return Err(error);
        }
        writer.blocks_bytes = writer.blocks_bytes.max(extent.end());
        writer.unsynced_bytes += extent.bytes;
        Ok(Place { offset: extent.offset, bytes, stored_bytes })
    }

    /// Writes all blocks, then names them in the index.
    fn write_blocks(&self, blocks: &[(BlockKey, Bytes)]) -> io::Result<()> {
        let writer = &mut *self.writer.lock();
        writer.take_back_removed();
        let mut added = Vec::with_capacity(blocks.len());
        let mut outcome = Ok(());
        for (key, bytes) in blocks {
            match self.place(writer, bytes) {
                Ok(place) => added.push((*key, place)),
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        let change = IndexChange { added, ..IndexChange::default() };
        let outcome = outcome.and_then(|()| self.change(writer, &change));
        if outcome.is_err() {
            change.added.iter().for_each(|(_, place)| writer.space.give(place.extent()));
            return outcome;
        }
        for extent in joined(change.added.iter().map(|(_, place)| place.extent())) {
            self.blocks.start_writing(extent.offset, extent.bytes);
        }
        if writer.unsynced_bytes > UNSYNCED_BYTES_MAX {
            writer.unsynced_bytes = 0;
            self.blocks.sync_data()?;
        }
        Ok(())
    }

    /// Cuts off some of the free space at the end of the file.
    fn cut(&self, writer: &mut Writer) -> io::Result<()> {
        let left = writer.space.end().max(writer.blocks_bytes.saturating_sub(CUT_BYTES_MAX));
        // Not for a few bytes, which the next blocks need again.
        if writer.blocks_bytes.saturating_sub(writer.space.end()) >= CUT_BYTES_MAX {
            self.blocks.truncate(left)?;
            writer.blocks_bytes = left;
        }
        Ok(())
    }
}

impl Writer {
    /// Sets the places of removed blocks free that no read uses any more, oldest first: a read holds the mark of the
    /// next removal after it began, but may be using a block that a later one removed.
    fn take_back_removed(&mut self) {
        while let Some((reads, extents)) = self.removed.front()
            && Arc::strong_count(reads) == 1
        {
            extents.iter().for_each(|extent| self.space.give(*extent));
            self.removed.pop_front();
        }
    }
}

impl Backend for FileBackend {
    fn meta(&self) -> Result<Option<Bytes>, BackendError> {
        Ok(self.shared.read().index.meta.clone())
    }

    fn keys(&self) -> Result<Vec<BlockKey>, BackendError> {
        Ok(self.shared.read().index.places.keys().copied().collect())
    }

    fn read(&self, key: BlockKey) -> Result<Option<Bytes>, BackendError> {
        let (place, _reading) = {
            let shared = self.shared.read();
            let Some(place) = shared.index.places.get(&key).copied() else { return Ok(None) };
            (place, shared.reads.clone())
        };
        let mut stored = vec![0; place.stored_bytes as usize];
        let read = self.blocks.read_at(place.offset, &mut stored);
        let read = read.map_err(|error| failure("read a block", error))?;
        if read < stored.len() {
            return Ok(None);
        }
        if place.stored_bytes == place.bytes {
            return Ok(Some(Bytes::from(stored)));
        }
        let damaged = || BackendError::corrupt(format!("{key:?} cannot be decompressed"));
        decompress(&stored, place.bytes as usize)
            .ok_or_else(damaged)
            .map(|block| Some(block.into()))
    }

    fn write(&self, blocks: &[(BlockKey, Bytes)]) -> Result<(), BackendError> {
        self.write_blocks(blocks).map_err(|error| failure("write blocks", error))
    }

    fn commit(&self, meta: &[u8], removed: &[BlockKey]) -> Result<(), BackendError> {
        let writer = &mut *self.writer.lock();
        writer.take_back_removed();
        let meta = Some(Bytes::copy_from_slice(meta));
        let change = IndexChange { added: Vec::new(), removed: removed.to_vec(), meta };
        let changed = self.change(writer, &change).and_then(|()| match self.cut(writer) {
            // A copy-on-write file system may need free space for this. The change has happened and must not be
            // reported as failed; the next commit cuts again.
            Err(error) if is_out_of_space(error.kind()) => Ok(()),
            outcome => outcome,
        });
        changed.map_err(|error| failure("commit", error))
    }

    fn reopen(&self) -> Result<(), BackendError> {
        let writer = &mut *self.writer.lock();
        // A quota shows only when space is taken.
        let needed = writer.space.end().saturating_add(RESUME_BYTES);
        let taken = self.blocks.allocate(needed);
        let cut = self.blocks.truncate(writer.blocks_bytes.max(writer.space.end()));
        taken.and(cut).map_err(|error| failure("resume", error))
    }

    fn clear(&self) -> Result<(), BackendError> {
        let failed = |error| failure("clear", error);
        let writer = &mut *self.writer.lock();
        // The index comes first: it must never name blocks that are gone.
        let path = self.dir.join(INDEX);
        writer.index_file = IndexFile::create(self.disk.clone(), &path).map_err(failed)?;
        self.shared.write().index = Index::default();
        self.blocks.truncate(0).map_err(failed)?;
        writer.space = Space::default();
        writer.removed.clear();
        writer.blocks_bytes = 0;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        let writer = self.writer.lock();
        writer.blocks_bytes.saturating_add(writer.index_file.bytes())
    }

    fn block_bytes(&self) -> Option<u64> {
        let shared = self.shared.read();
        Some(shared.index.places.values().map(|place| place.extent().bytes).sum())
    }
}
