//! The handle of a catalog.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::error::{Failure, LeftBehind, TimeError, Unavailable};
use crate::lookup::{Setbacks, check_stretches};
use crate::mark_index::{Position, Update};
use crate::mark_source::MarkSource;
use crate::rows::{Series, Single};
use crate::usage::{self, UsageSample};
use crate::worker::{Options, Worker};
use crate::{lookup, uptime};

/// The time for which a caller waits for sled.
const CALL_TIME_MAX: Duration = Duration::from_secs(1);

/// A member's catalog. Clones are handles to the same one.
///
/// - Methods block, for at most a second each time that they ask sled, unless they name another limit.
/// - Any row may be gone at any time.
/// - Nothing runs between calls. Thread and directory are created by the first one.
#[derive(Clone)]
pub struct Catalog {
    worker: Arc<Worker>,
    /// Cached in memory: the first lookup after a start scans all marks for it.
    setbacks: Arc<Mutex<Setbacks>>,
}

/// The state of the index of time marks after an update.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Progress {
    /// The last revision that is indexed.
    pub revision: i64,
    /// False if another update has more to do.
    pub is_complete: bool,
}

/// The result of a scrub that has read all files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ScrubRecord {
    /// The end of the scrub, in seconds since the Unix epoch.
    pub ended_at: u64,
    /// The number of bytes that it has read and checked.
    pub checked_bytes: u64,
    /// The number of corrupt records that it has found.
    pub corrupt_count: u64,
}

/// An erasure of deleted data from a member's files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Erasure {
    /// Its end, in seconds since the Unix epoch.
    pub ended_at: u64,
    /// The revision of the store at its beginning.
    pub revision: i64,
}

impl Catalog {
    /// The catalog in `dir`, which it owns: it deletes the directory at any sign of inconsistency, and then calls
    /// `on_discard` on its thread.
    pub fn new(
        dir: PathBuf,
        thread_name: String,
        on_discard: impl Fn(&Failure) + Send + Sync + 'static,
    ) -> Catalog {
        let on_discard = Box::new(on_discard);
        let options = Options { dir, thread_name, call_time_max: CALL_TIME_MAX, on_discard };
        Catalog { worker: Arc::new(Worker::new(options)), setbacks: Arc::default() }
    }

    /// Indexes one batch of new marks, and drops rows of compacted revisions. There must be one caller only, and `source`
    /// must have caught up: an index that is ahead of it is discarded.
    pub fn update(&self, source: &impl MarkSource) -> Result<Progress, Unavailable> {
        let position = self.worker.call(Position::read)?;
        if !position.is_in(source) {
            return self.worker.call(|_| Err(Failure::Mismatch));
        }
        // The marks are read here, so that a thread that hangs pins no view.
        let update = Update::after(position, source);
        let revision = update.position.revision;
        Ok(match self.worker.call(move |database| update.write(database))? {
            true => Progress { revision, is_complete: revision == source.newest_revision() },
            false => Progress { revision: position.revision, is_complete: false },
        })
    }

    /// The revision that was current at the end of a second since the Unix epoch. The index only says where to look in
    /// `source`. Without a hint that the marks confirm, this is [`revision_at`](crate::revision_at).
    pub fn revision_at(
        &self,
        source: &impl MarkSource,
        second: u64,
        now: u64,
    ) -> Result<i64, TimeError> {
        let seek = move |database: &_| {
            Ok((Position::read(database)?, Series::Marks.at(database, second)?))
        };
        let found = self.worker.call(seek).ok().filter(|(position, _)| position.is_in(source));
        let confirmed = found.and_then(|(position, row)| {
            // The run that includes the oldest revision may have begun before it, and has no row then.
            let hint = row.map_or(source.oldest_revision(), |row| row.revision);
            lookup::revision_near(source, second, position.revision, hint)
        });
        let revision = confirmed.map_or_else(|| lookup::newest_marked(source, second), Ok)?;
        let has_stretches = self.setbacks.lock().update(source);
        if has_stretches {
            check_stretches(source, revision, second, now)?;
        }
        Ok(revision)
    }

    /// Adds `elapsed`, from a monotonic clock, to the member's uptime, and notes that `revision` exists by now. Returns the
    /// newest revision that has existed for `age` of uptime, over all runs of the member.
    ///
    /// Never pass the same time again after an error: it may have been added.
    pub fn record_uptime(
        &self,
        elapsed: Duration,
        revision: i64,
        age: Duration,
    ) -> Result<Option<i64>, Unavailable> {
        self.worker.call(move |database| uptime::record(database, elapsed, revision, age))
    }

    /// Saves a sample of the usage, and drops those that are too old.
    pub fn record_usage(&self, sample: UsageSample) -> Result<(), Unavailable> {
        self.worker.call(move |database| usage::record(database, &sample))
    }

    /// The last sample of the usage at or before a second since the Unix epoch, or else the first one.
    pub fn usage_at(&self, second: u64) -> Result<Option<UsageSample>, Unavailable> {
        self.worker.call(move |database| usage::at(database, second))
    }

    /// Removes the folders for which `is_deleted` is true from all samples of the usage, and from the files. Blocks until all
    /// rows are written anew.
    pub fn erase_folders(&self, is_deleted: impl Fn(&[u8]) -> bool) -> Result<(), Unavailable> {
        let mut names = self.worker.call_patiently(usage::folder_names)?;
        names.retain(|name| is_deleted(name));
        self.worker.rebuild(move |row| usage::without_folders(row, &names))
    }

    /// The last erasure of deleted data. `None` if none was saved.
    pub fn last_erasure(&self) -> Result<Option<Erasure>, Unavailable> {
        let row = self.worker.call(|database| Single::LastErasure.read(database))?;
        Ok(row.map(|[ended_at, revision]| Erasure { ended_at, revision: revision.cast_signed() }))
    }

    /// Saves an erasure.
    pub fn set_last_erasure(&self, erasure: Erasure) -> Result<(), Unavailable> {
        let row = [erasure.ended_at, erasure.revision.cast_unsigned()];
        self.worker.call(move |database| Single::LastErasure.write(database, &row))
    }

    /// The position at which the scrubber resumes. `None` if none was saved.
    pub fn scrub_position(&self) -> Result<Option<u64>, Unavailable> {
        let row = self.worker.call(|database| Single::ScrubPosition.read(database))?;
        Ok(row.map(|[position]| position))
    }

    /// Saves the position at which the scrubber resumes.
    pub fn set_scrub_position(&self, position: u64) -> Result<(), Unavailable> {
        self.worker.call(move |database| Single::ScrubPosition.write(database, &[position]))
    }

    /// The result of the last scrub. `None` if none was saved.
    pub fn last_scrub(&self) -> Result<Option<ScrubRecord>, Unavailable> {
        let row = self.worker.call(|database| Single::LastScrub.read(database))?;
        Ok(row.map(|[ended_at, checked_bytes, corrupt_count]| ScrubRecord {
            ended_at,
            checked_bytes,
            corrupt_count,
        }))
    }

    /// Saves the result of a scrub, in place of the last one.
    pub fn add_scrub(&self, record: ScrubRecord) -> Result<(), Unavailable> {
        let fields = [record.ended_at, record.checked_bytes, record.corrupt_count];
        self.worker.call(move |database| Single::LastScrub.write(database, &fields))
    }

    /// Closes the database and joins its thread, or leaves the thread behind after `time_max`. Later calls are [`Unavailable`].
    pub fn close(&self, time_max: Duration) -> Result<(), LeftBehind> {
        self.worker.close(time_max)
    }
}
