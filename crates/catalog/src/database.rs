//! An ordered map in a sled database. No other file uses sled.
//!
//! These rules avoid problems that were observed with sled 0.34.7:
//!
//! - One writer, which flushes after every batch, and small batches: sled stalls when much is inserted between flushes.
//! - Rows that are rewritten often sort first: behind the others they keep old segments alive.
//! - A snapshot of sled's own index that a crash cut short keeps sled from opening. It is deleted first.
//! - Rows are read forwards only: sled's iterator for the other direction adds a constant of 1 MiB to the program.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use crate::error::Failure;

/// The size of sled's cache. A lookup reads one path of the tree, and writes go to its two ends.
const CACHE_BYTES: u64 = 256 << 10;

/// The size of a segment of sled's log, and so of its write buffer. sled's default is 512 KiB.
const SEGMENT_BYTES: usize = 64 << 10;

/// The number of attempts to lock the database, in order to open it or to see that it is closed. A database that this process
/// has just dropped stays locked until sled's own threads have released it.
const LOCK_TRIES_MAX: u32 = 1000;
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// The size of a batch while all rows are written anew.
const REBUILT_BATCH_BYTES: usize = 16 << 10;

/// The mode of the database's directory. sled creates files that everybody may read, so the directory has to keep others out.
const DIRECTORY_MODE: u32 = 0o700;

/// The name of sled's main file.
const MAIN_FILE: &str = "db";

/// The names of sled's file of settings, and of its directory for large values.
const SETTINGS_FILE: &str = "conf";
const BLOBS_DIR: &str = "blobs";

/// The end of the name of an unfinished index snapshot.
const UNFINISHED_SUFFIX: &str = ".generating";

/// A key: the kind of the row, and a big-endian number.
pub(crate) type Key = [u8; 1 + size_of::<u64>()];

/// An open database.
pub(crate) struct Database(sled::Db);

/// Changes that are applied together, in order.
#[derive(Default)]
pub(crate) struct Batch(sled::Batch);

impl Database {
    /// Opens the database in `dir`, or creates it.
    pub(crate) fn open(dir: &Path) -> Result<Database, Failure> {
        // sled would create the parents too, and so recreate a member's directory that was moved away.
        match DirBuilder::new().mode(DIRECTORY_MODE).create(dir) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(failure(error.into()));
            }
            _ => remove_unfinished_snapshots(dir),
        }
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None);
        for _ in 1..LOCK_TRIES_MAX {
            match config.open() {
                // sled reports this only in the error's text.
                Err(error) if error.to_string().contains("could not acquire lock") => {
                    sleep(LOCK_PAUSE);
                }
                opened => return opened.map(Database).map_err(failure),
            }
        }
        config.open().map(Database).map_err(failure)
    }

    /// Closes the database in `dir`, and waits until its files are closed.
    ///
    /// A thread of sled's pool may still use the main file after the last flush has returned. sled offers no way to wait for that
    /// thread, but sled's lock on the file ends when the file is closed.
    pub(crate) fn close(self, dir: &Path) {
        let main_file = File::open(dir.join(MAIN_FILE));
        drop(self);
        // If somebody has deleted the directory, there is no lock to wait for.
        let Ok(main_file) = main_file else { return };
        for _ in 0..LOCK_TRIES_MAX {
            match main_file.try_lock() {
                Err(TryLockError::WouldBlock) => sleep(LOCK_PAUSE),
                Ok(()) | Err(TryLockError::Error(_)) => return,
            }
        }
    }

    /// Writes all rows into new files in `dir`, each with the value that `change` returns. sled's log keeps removed rows, so
    /// only this erases them.
    pub(crate) fn rebuild(
        &mut self,
        dir: &Path,
        change: impl Fn((Key, Vec<u8>)) -> Result<Vec<u8>, Failure>,
    ) -> Result<(), Failure> {
        let mut batches = Vec::new();
        let mut batch = Batch::default();
        let mut bytes = 0;
        for row in self.range([0; _]..=[u8::MAX; _]) {
            let (key, value) = row?;
            let value = change((key, value))?;
            bytes += key.len() + value.len();
            batch.insert(key, value);
            if bytes >= REBUILT_BATCH_BYTES {
                batches.push(std::mem::take(&mut batch));
                bytes = 0;
            }
        }
        batches.push(batch);
        // The old database is flushed, and is dropped with a main file that has no name any more.
        Database::remove(dir);
        *self = Database::open(dir)?;
        batches.into_iter().try_for_each(|batch| self.apply(batch))
    }

    /// True if `dir` holds a database.
    pub(crate) fn exists(dir: &Path) -> bool {
        dir.join(MAIN_FILE).exists()
    }

    /// Deletes the files of the database in `dir`, and no others.
    pub(crate) fn remove(dir: &Path) {
        remove_files(dir, |name| name == MAIN_FILE || name == SETTINGS_FILE || is_snapshot(name));
        remove_files(&dir.join(BLOBS_DIR), |name| name.bytes().all(|byte| byte.is_ascii_digit()));
        // These fail for a directory that holds other files.
        let _ = fs::remove_dir(dir.join(BLOBS_DIR));
        let _ = fs::remove_dir(dir);
    }

    /// The rows in `keys`, in ascending order.
    pub(crate) fn range(
        &self,
        keys: RangeInclusive<Key>,
    ) -> impl Iterator<Item = Result<(Key, Vec<u8>), Failure>> {
        self.0.range(keys).map(|row| {
            let (key, value) = row.map_err(failure)?;
            Ok((Key::try_from(&*key).map_err(|_| Failure::UnknownFormat)?, value.to_vec()))
        })
    }

    pub(crate) fn get(&self, key: Key) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.0.get(key).map_err(failure)?.map(|value| value.to_vec()))
    }

    /// Applies a batch and flushes it to the operating system. It survives a kill, but not a power loss.
    pub(crate) fn apply(&self, batch: Batch) -> Result<(), Failure> {
        self.0.apply_batch(batch.0).map_err(failure)?;
        self.0.flush().map(drop).map_err(failure)
    }
}

impl Batch {
    pub(crate) fn insert(&mut self, key: Key, value: Vec<u8>) {
        self.0.insert(key.as_slice(), value);
    }

    pub(crate) fn remove(&mut self, key: Key) {
        self.0.remove(key.as_slice());
    }
}

fn failure(error: sled::Error) -> Failure {
    Failure::Database(Box::new(error))
}

/// Deletes unfinished index snapshots. If one cannot be deleted, opening the database reports the error.
fn remove_unfinished_snapshots(dir: &Path) {
    remove_files(dir, |name| is_snapshot(name) && name.ends_with(UNFINISHED_SUFFIX));
}

/// True for the name of an index snapshot, finished or not.
fn is_snapshot(name: &str) -> bool {
    let number = name.strip_suffix(UNFINISHED_SUFFIX).unwrap_or(name).strip_prefix("snap.");
    number.is_some_and(|number| u64::from_str_radix(number, 16).is_ok())
}

fn remove_files(dir: &Path, is_own: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(&is_own) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Regression test for CVE-2020-15113: the umask decided who could read the catalog, which holds key prefixes.
    #[test]
    fn cve_2020_15113_only_the_owner_can_enter_a_new_database() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("catalog");
        let _database = Database::open(&dir).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o077, 0);
    }

    #[test]
    fn close_waits_until_the_last_thread_has_let_go_of_the_files() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("catalog");
        let database = Database::open(&dir).unwrap();
        // Stands for the reference that a thread of sled's pool keeps until its write has ended.
        let reference = database.0.clone();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                sleep(Duration::from_millis(50));
                drop(reference);
            });
            database.close(&dir);
            File::open(dir.join(MAIN_FILE)).unwrap().try_lock().unwrap();
        });
    }
}
