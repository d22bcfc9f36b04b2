//! Reads and writes the small files of a member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, OpenMode, write_atomically};

use super::formats::{self, Format};
use crate::environment::MemberSetup;

/// The most bytes that are read of a file, far more than any has.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The directories of one member.
#[derive(Clone)]
pub struct Directory {
    /// The disk that has them.
    pub disk: Arc<dyn Disk>,
    /// The directory `member` in the data directory.
    pub member_dir: PathBuf,
    /// The directory of the log.
    pub wal_dir: PathBuf,
}

impl Directory {
    pub(crate) fn of<T>(setup: &MemberSetup<T>) -> Directory {
        let MemberSetup { disk, data_dir, wal_dir, .. } = setup;
        Directory { disk: disk.clone(), member_dir: data_dir.clone(), wal_dir: wal_dir.clone() }
    }

    /// The content of a file. None if the file is missing.
    pub(crate) fn read<T>(&self, format: &Format<T>) -> io::Result<Option<T>> {
        read(&*self.disk, &self.member_dir, format)
    }

    pub(crate) fn has<T>(&self, format: &Format<T>) -> io::Result<bool> {
        self.disk.exists(&self.member_dir.join(format.name))
    }

    /// Replaces a file, unless it has this content already, so that a member can start on a full disk. Durable on return.
    pub(crate) fn write<T>(&self, format: &Format<T>, value: &T) -> io::Result<()> {
        let path = self.member_dir.join(format.name);
        let bytes = (format.encode)(value);
        if read_bytes(&*self.disk, &path)?.as_ref() == Some(&bytes) {
            // An earlier attempt may have failed between its rename and the sync of the directory.
            return self.disk.sync_dir(&self.member_dir);
        }
        self.disk.create_dir_all(&self.member_dir)?;
        write_atomically(&*self.disk, &path, &[&bytes])
    }

    /// Deletes a file, if it exists. Durable on return.
    pub(crate) fn remove<T>(&self, format: &Format<T>) -> io::Result<()> {
        self.remove_path(&self.member_dir.join(format.name))
    }

    /// Like [`Directory::write`], and like [`Directory::remove`] for the default value.
    pub(crate) fn write_or_remove<T>(&self, format: &Format<T>, value: &T) -> io::Result<()>
    where
        T: Default + PartialEq,
    {
        if *value == T::default() { self.remove(format) } else { self.write(format, value) }
    }

    /// True if the last start had `--force-new-cluster`.
    pub(crate) fn had_force_flag(&self) -> io::Result<bool> {
        self.disk.exists(&self.forced_path())
    }

    /// Records whether this start has `--force-new-cluster`. Durable on return.
    pub(crate) fn record_force_flag(&self, has_flag: bool) -> io::Result<()> {
        match has_flag {
            true if self.had_force_flag()? => Ok(()),
            true => write_atomically(&*self.disk, &self.forced_path(), &[]),
            false => self.remove_path(&self.forced_path()),
        }
    }

    /// The files that cannot be read or parsed.
    pub(crate) fn corrupt_files(&self) -> Vec<PathBuf> {
        let files = formats::ALL.iter().map(|(name, check)| (self.member_dir.join(name), check));
        let corrupt = files.filter(|(path, is_intact)| match read_bytes(&*self.disk, path) {
            Ok(bytes) => bytes.is_some_and(|bytes| !is_intact(&bytes)),
            Err(_) => true,
        });
        corrupt.map(|(path, _)| path).collect()
    }

    /// Replaces a corrupt file by what could be read of it, so that its warning ends. Only for a file that forbids nothing.
    pub(crate) fn repair<T: Default + PartialEq>(&self, format: &Format<T>) -> io::Result<()> {
        let bytes = read_bytes(&*self.disk, &self.member_dir.join(format.name))?;
        match bytes.map(|bytes| (format.parse)(&bytes)) {
            Some(Err(readable)) => self.write_or_remove(format, &readable),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    pub(super) fn remove_path(&self, path: &Path) -> io::Result<()> {
        if self.disk.exists(path)? { self.disk.remove(path) } else { Ok(()) }
    }

    /// The file `forced` lies beside `member`, because it describes the flags, and must outlast data that is set aside.
    fn forced_path(&self) -> PathBuf {
        self.member_dir.with_file_name("forced")
    }
}

/// [`Directory::read`], for callers that do not know where the log is.
pub(super) fn read<T>(disk: &dyn Disk, dir: &Path, format: &Format<T>) -> io::Result<Option<T>> {
    let bytes = read_bytes(disk, &dir.join(format.name))?;
    Ok(bytes.map(|bytes| (format.parse)(&bytes).unwrap_or_else(|assumed| assumed)))
}

fn read_bytes(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let read = || {
        if !disk.exists(path)? {
            return Ok(None);
        }
        let file = disk.open(path, OpenMode::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?.min(FILE_BYTES_MAX)).unwrap_or(0)];
        let length = file.read_at(0, &mut bytes)?;
        bytes.truncate(length);
        Ok(Some(bytes))
    };
    read().map_err(|error: io::Error| {
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    })
}
