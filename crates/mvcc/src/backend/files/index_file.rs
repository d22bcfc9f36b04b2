//! The index file: a header, and one record for each change.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::{Disk, DiskFile, OpenMode, is_out_of_space};

use super::index_record::{HEADER_BYTES, IndexChange, Place, header};
use crate::backend::BlockKey;
use crate::error::BackendError;

/// The index is written anew once it has grown to twice its size after the last time, and by this much more.
const GROWTH_BYTES: u64 = 1 << 20;

/// The content of the index.
#[derive(Clone, Debug, Default)]
pub struct Index {
    pub places: BTreeMap<BlockKey, Place>,
    pub meta: Option<Bytes>,
}

/// An index as it was read from its file.
pub struct ReadIndex {
    pub index: Index,
    /// The end of the last complete record.
    end: u64,
    /// The number of the next record.
    number: u64,
    /// True if bytes follow that record.
    has_rest: bool,
}

impl Index {
    /// Reads an index up to the first record that is not complete.
    pub fn read(file: &dyn DiskFile) -> Result<ReadIndex, BackendError> {
        let failed = |error| failure("open the index", error);
        let length = usize::try_from(file.len().map_err(failed)?).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length];
        let read = file.read_at(0, &mut bytes).map_err(failed)?;
        bytes.truncate(read);
        if !bytes.starts_with(&header()) {
            return Err(BackendError::corrupt("the index has no known header"));
        }
        let (mut index, mut end, mut number) = (Index::default(), HEADER_BYTES, 0);
        while let Some(rest) = bytes.get(end..)
            && let Some((change, length)) = IndexChange::decode(rest, number)
        {
            index.apply(&change);
            end += length;
            number += 1;
        }
        Ok(ReadIndex { index, end: end as u64, number, has_rest: end < read })
    }

    /// Applies a change. Returns the places that it sets free.
    pub fn apply(&mut self, change: &IndexChange) -> Vec<Place> {
        let mut free = Vec::new();
        for (key, place) in &change.added {
            free.extend(self.places.insert(*key, *place));
        }
        free.extend(change.removed.iter().filter_map(|key| self.places.remove(key)));
        if change.meta.is_some() {
            self.meta.clone_from(&change.meta);
        }
        free
    }

    /// The change that turns an empty index into this one.
    fn whole(&self) -> IndexChange {
        let added = self.places.iter().map(|(key, place)| (*key, *place)).collect();
        IndexChange { added, removed: Vec::new(), meta: self.meta.clone() }
    }
}

/// Writes changes to the index file.
pub struct IndexFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    /// The end of the last complete record.
    end: u64,
    /// The number of the next record.
    number: u64,
    /// The end at which the file is written anew.
    end_max: u64,
}

impl IndexFile {
    /// Creates an empty index in place of any other.
    pub fn create(disk: Arc<dyn Disk>, path: &Path) -> io::Result<IndexFile> {
        let file = write_beside(&*disk, path, &[&header()])?;
        disk.rename(&beside(path), path)?;
        let (end, end_max) = (HEADER_BYTES as u64, GROWTH_BYTES);
        Ok(IndexFile { disk, path: path.to_owned(), file, end, number: 0, end_max })
    }

    /// Opens an index and reads its content, up to the first record that is not complete.
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<(IndexFile, Index), BackendError> {
        let failed = |error| failure("open the index", error);
        let file = disk.open(path, OpenMode::Write).map_err(failed)?;
        let ReadIndex { index, end, number, has_rest } = Index::read(&*file)?;
        if has_rest {
            // Otherwise the rest could follow a shorter record that is written next.
            file.truncate(end).map_err(failed)?;
        }
        let end_max = end.saturating_mul(2).saturating_add(GROWTH_BYTES);
        Ok((IndexFile { disk, path: path.to_owned(), file, end, number, end_max }, index))
    }

    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        self.end
    }

    /// Writes a change. `index` is the content before it. After an error the file has its old content.
    pub fn write(&mut self, change: &IndexChange, index: &Index) -> io::Result<()> {
        let record = encode(change, self.number)?;
        if self.end + record.len() as u64 > self.end_max {
            let mut index = index.clone();
            index.apply(change);
            if self.rewrite(&index)? {
                return Ok(());
            }
        }
        if let Err(error) = self.file.write_all_at(self.end, &[&record]) {
            // If this fails too, the next record overwrites the rest, whose number is not the next one.
            let _ = self.file.truncate(self.end);
            return Err(error);
        }
        self.end += record.len() as u64;
        self.number += 1;
        Ok(())
    }

    /// Replaces the file by one with a single record. Returns false if there is no room for a second file. The first
    /// one may still have room for a record.
    fn rewrite(&mut self, index: &Index) -> io::Result<bool> {
        let record = encode(&index.whole(), 0)?;
        let file = match write_beside(&*self.disk, &self.path, &[&header(), &record]) {
            Ok(file) => file,
            Err(error) if is_out_of_space(error.kind()) => return Ok(false),
            Err(error) => return Err(error),
        };
        // After a failure it is unknown which file has the name, so none is written again, whatever the reason.
        self.disk.rename(&beside(&self.path), &self.path).map_err(io::Error::other)?;
        self.file = file;
        self.end = (HEADER_BYTES + record.len()) as u64;
        self.number = 1;
        self.end_max = self.end.saturating_mul(2).saturating_add(GROWTH_BYTES);
        Ok(true)
    }
}

/// The path of a file that is to replace the one at `path`.
fn beside(path: &Path) -> PathBuf {
    path.with_extension("tmp")
}

/// Writes a file that is to replace the one at `path`. If that fails, no part of it stays.
fn write_beside(disk: &dyn Disk, path: &Path, parts: &[&[u8]]) -> io::Result<Box<dyn DiskFile>> {
    let beside = beside(path);
    let file = disk.open(&beside, OpenMode::Replace)?;
    if let Err(error) = file.write_all_at(0, parts) {
        let _ = disk.remove(&beside);
        return Err(error);
    }
    Ok(file)
}

fn encode(change: &IndexChange, number: u64) -> io::Result<Vec<u8>> {
    let too_long =
        || io::Error::new(io::ErrorKind::FileTooLarge, "a change of the index is too long");
    change.encode(number).ok_or_else(too_long)
}

/// Converts an error of the disk.
pub fn failure(doing: &'static str, error: io::Error) -> BackendError {
    if is_out_of_space(error.kind()) {
        BackendError::no_room(doing, error)
    } else {
        BackendError::Failed { doing, source: Arc::new(error) }
    }
}
