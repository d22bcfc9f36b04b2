//! Progress of a start: how much of its data a member has read and written.
//!
//! A start reads the log and the key tables. The first one on an old layout also converts its checkpoint.
//!
//! The time of the last write is recorded after the start too. It tells a slow shutdown from one that hangs.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kvorum_disk::{Disk, OpenMode};
use kvorum_etcd_data::database_in;
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::info;

/// The texts of `systemctl status` for a member that has opened its data.
pub(crate) const WAITING: &str = "waiting for the cluster";
pub(crate) const SERVING: &str = "serving clients";

/// Time between two lines in the log.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Progress of one member's start. Clones of the [`Arc`] watch it.
#[derive(Debug, Default)]
pub(crate) struct StartProgress {
    /// Bytes read and written so far.
    moved_bytes: AtomicU64,
    /// Size of the log and of a checkpoint to convert, once it is known.
    data_bytes: AtomicU64,
    is_open: AtomicBool,
    /// The reason why a member with autopilot has no id yet.
    wait: Mutex<Option<String>>,
    /// The end of the last write or sync of any file.
    written_at: Mutex<Option<Instant>>,
}

/// Progress at one moment.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Reached {
    pub(crate) moved_bytes: u64,
    pub(crate) data_bytes: u64,
    /// True once the member has opened its data. Nothing changes after that.
    pub(crate) is_open: bool,
}

impl StartProgress {
    /// Counts bytes that were read or written.
    pub(crate) fn count(&self, bytes: usize) {
        if !self.is_open.load(Ordering::Relaxed) {
            self.moved_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_write(&self) {
        *self.written_at.lock() = Some(Instant::now());
    }

    pub(crate) fn written_at(&self) -> Option<Instant> {
        *self.written_at.lock()
    }

    /// Measures the data of an etcd that is going to be converted, if there is one. It is read once, and about as much is
    /// written.
    pub(crate) fn measure_etcd(&self, disk: &dyn Disk, data_dir: &Path) {
        let Ok(Some(database)) = database_in(disk, data_dir) else { return };
        let bytes = disk.open(&database, OpenMode::Read).and_then(|file| file.len());
        self.data_bytes.store(2 * bytes.unwrap_or(0), Ordering::Relaxed);
    }

    /// Measures the data that is going to be read, and counts from zero. Without this size the start continues as well.
    pub(crate) fn measure(&self, disk: &dyn Disk, (log, checkpoints): (&Path, &Path)) {
        self.moved_bytes.store(0, Ordering::Relaxed);
        let log = sizes(disk, log).unwrap_or_default().into_iter().sum::<u64>();
        let checkpoint = sizes(disk, checkpoints).unwrap_or_default().into_iter().max();
        self.data_bytes.store(log + 2 * checkpoint.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn set_wait(&self, reason: Option<&str>) {
        *self.wait.lock() = reason.map(str::to_owned);
    }

    /// The reason why the member serves nobody yet.
    pub(crate) fn describe(&self) -> String {
        let Reached { moved_bytes, data_bytes, .. } = self.reached();
        match &*self.wait.lock() {
            Some(reason) => format!("the member waits to join its cluster: {reason}"),
            None => format!(
                "the member opens its data: {} of {} MiB",
                moved_bytes >> 20,
                data_bytes >> 20
            ),
        }
    }

    /// True while the member waits for its peers. The autopilot logs that itself.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.lock().is_some()
    }

    /// Ends the count: the member has opened its data, or has failed.
    pub(crate) fn finish(&self) {
        self.is_open.store(true, Ordering::Relaxed);
    }

    pub(crate) fn reached(&self) -> Reached {
        let moved_bytes = self.moved_bytes.load(Ordering::Relaxed);
        Reached {
            moved_bytes,
            // The size is an estimate.
            data_bytes: self.data_bytes.load(Ordering::Relaxed).max(moved_bytes),
            is_open: self.is_open.load(Ordering::Relaxed),
        }
    }

    /// Logs the progress of a start that takes long, until it is done.
    pub(crate) async fn report(self: Arc<Self>) {
        let begun = Instant::now();
        loop {
            sleep(REPORT_INTERVAL).await;
            let reached = self.reached();
            if reached.is_open {
                return;
            }
            if self.is_waiting() {
                continue;
            }
            info!(
                seconds = begun.elapsed().as_secs(),
                moved_mib = reached.moved_bytes >> 20,
                data_mib = reached.data_bytes >> 20,
                "opening the data: clients are served when this is done"
            );
        }
    }
}

/// The sizes of all files in a directory.
fn sizes(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
    let names = disk.list(dir)?;
    names.iter().map(|name| disk.open(&dir.join(name), OpenMode::Read)?.len()).collect()
}
