//! Backups: the last published state, for a client to download.
//!
//! A backup blocks nothing else. The applier hands out a pin of the state between two jobs, and the checkpoint worker reads
//! chunks of it on request, between its other duties. Its segments are not rewritten meanwhile. A backup in etcd's format
//! is written to a file first, which is unlinked and disappears when it is closed.
//!
//! A backup does not use up the disk either. Its file is written only if it fits beside the space that must stay free,
//! which is checked again with each step. When the disk is nearly full, a backup that has a file, or keeps space from
//! being freed, is dropped. So is one that its client reads too slowly.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_etcd_data::EtcdBackupWriter;
use kvorum_machine::{
    self as machine, BackupBase, CheckpointError, Checkpoints, IncrementError, MachineReader, Pin,
    Progress,
};
use kvorum_mvcc::ReadError;
use kvorum_types::ClusterId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::applier::ApplierHandle;
use super::backup_throttle::BackupThrottle;
use super::checkpoints::Transfers;
use super::min_rate::{MinRate, RateMeter, TooSlow};
use super::repairs::{RepairError, RepairWaiter, Repairs};
use crate::environment::{Clock, Runtime, Stop, spawn};

/// Maximum number of backups at the same time.
const BACKUPS_MAX: usize = 2;

/// Formats of a backup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum BackupFormat {
    /// The format of a checkpoint.
    #[default]
    Kvorum,
    /// The database format of etcd, for etcd's tools.
    Etcd,
}

/// Limits for a backup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BackupOptions {
    /// The format of the backup.
    pub format: BackupFormat,
    /// Only what has changed since this backup. Needs kvorum's format.
    pub since: Option<BackupBase>,
    /// Minimum free disk space beside a file of the backup.
    pub left_bytes: u64,
    /// Minimum rate at which the client must read it.
    pub rate: MinRate,
}

/// Reasons why a backup fails.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    /// The maximum number of backups is in progress.
    #[error("too many requests")]
    TooManyRequests,
    /// The disk has too little free space for a file of the backup.
    #[error(
        "not enough free disk space for a backup: it takes up to {needed} bytes and leaves {left} free, the disk has {available}"
    )]
    NoSpace {
        /// Bytes still to be written.
        needed: u64,
        /// Bytes that must stay free.
        left: u64,
        /// Bytes that are free now.
        available: u64,
    },
    /// The disk got full, and the backup was dropped to free space.
    #[error("backup aborted: not enough free disk space")]
    Aborted,
    /// The client read the backup too slowly.
    #[error(
        "backup aborted: less than {} bytes a second were read for {} s",
        rate.bytes_per_second,
        rate.window.as_secs_f32()
    )]
    TooSlow {
        /// The minimum rate.
        rate: MinRate,
    },
    /// The state does not continue the backup since which an increment was requested.
    #[error(transparent)]
    NoIncrement(#[from] IncrementError),
    /// A record of the backup is corrupt, and was not repaired.
    #[error("the backup failed: {0}")]
    Corrupt(#[from] RepairError),
    /// A corrupt record that a compaction has made superfluous is still in the segments. They are being rewritten.
    #[error("backup aborted: a corrupt record is being removed from the store; try again")]
    Rewriting,
    /// Writing or reading the backup failed.
    #[error("the backup failed: {0}")]
    Failed(Arc<CheckpointError>),
    /// This member has no state yet, or is stopping.
    #[error("server stopped")]
    Stopped,
}

impl From<CheckpointError> for BackupError {
    fn from(error: CheckpointError) -> BackupError {
        match error {
            CheckpointError::View(ReadError::Compacted) => BackupError::Rewriting,
            _ if error.is_out_of_space() => BackupError::Aborted,
            _ => BackupError::Failed(Arc::new(error)),
        }
    }
}

impl BackupError {
    /// Waits until the read that failed with this error can be repeated, or returns the error that ends the backup.
    async fn wait_for_repair(self, waiter: &mut RepairWaiter) -> Result<(), BackupError> {
        if let BackupError::Failed(error) = &self
            && let CheckpointError::View(ReadError::Corrupt { revision }) = **error
        {
            return Ok(waiter.wait(revision).await?);
        }
        Err(self)
    }
}

/// Creates backups and keeps track of them.
pub(crate) struct Backups {
    applier: ApplierHandle,
    transfers: Transfers,
    repairs: Repairs,
    /// Limits the number of backups at the same time.
    slots: Arc<Semaphore>,
    /// Backups that clients are reading.
    open: Mutex<Vec<Weak<OpenBackup>>>,
    /// Bytes that still have to be written to files of backups.
    reserved: Arc<Mutex<u64>>,
}

impl Backups {
    pub(crate) fn new(applier: ApplierHandle, transfers: Transfers, repairs: Repairs) -> Backups {
        let slots = Arc::new(Semaphore::new(BACKUPS_MAX));
        Backups {
            applier,
            transfers,
            repairs,
            slots,
            open: Mutex::default(),
            reserved: Arc::default(),
        }
    }

    pub(crate) async fn pin(&self) -> Result<Pin, BackupError> {
        self.applier.pin().await.map_err(|_| BackupError::Stopped)
    }

    /// Drops the backups that take up disk space. False if there were none.
    pub(crate) fn abort_all(&self) -> bool {
        let open: Vec<_> = self.open.lock().iter().filter_map(Weak::upgrade).collect();
        let takes_space = open.iter().filter(|open| open.takes_space());
        takes_space.filter(|open| open.end(BackupError::Aborted)).count() > 0
    }
}

/// A backup that a client reads. What it holds is freed when it is dropped, or earlier if it is read too slowly.
pub struct Backup {
    open: Arc<OpenBackup>,
    transfers: Transfers,
    repairs: Repairs,
    throttle: BackupThrottle,
    revision: i64,
    bytes: u64,
}

/// The state shared between a reader and the rate check.
struct OpenBackup {
    reading: Mutex<Reading>,
    rate: MinRate,
}

enum Reading {
    Open { backup: Arc<Mutex<machine::Backup>>, meter: Meter, _permit: OwnedSemaphorePermit },
    Ended(BackupError),
}

impl Backup {
    /// The revision of the state in the backup.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The backup's size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads at most `bytes_max` bytes from `offset` on, which must be where the last read ended. Returns nothing at the
    /// end. May be called on any runtime.
    pub async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, BackupError> {
        let backup = match &mut *self.open.reading.lock() {
            Reading::Open { backup, meter, .. } => {
                meter.begin(self.transfers.clock.now());
                backup.clone()
            }
            Reading::Ended(error) => return Err(error.clone()),
        };
        // The guard also ends the read if its future is dropped.
        let clock = &self.transfers.clock;
        let mut in_flight = PendingRead { open: &self.open, clock, reached: 0 };
        let mut waiter = self.repairs.waiter();
        let read = loop {
            let backup = backup.clone();
            let read = self.transfers.run(move || backup.lock().read_at(offset, bytes_max));
            match self.throttle.step(read).await.map_err(|_| BackupError::Stopped)? {
                Ok(read) => break read,
                Err(error) => BackupError::from(error).wait_for_repair(&mut waiter).await?,
            }
        };
        in_flight.reached = offset.saturating_add(read.len() as u64);
        Ok(read)
    }
}

/// Guard for a read in progress. Reports to the meter when the read ends.
struct PendingRead<'a> {
    open: &'a OpenBackup,
    clock: &'a Clock,
    reached: u64,
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        if let Reading::Open { meter, .. } = &mut *self.open.reading.lock() {
            meter.end(self.clock.now(), self.reached);
        }
    }
}

impl OpenBackup {
    /// True if ending the backup would free disk space. One that is being read is skipped until the next check.
    fn takes_space(&self) -> bool {
        match &*self.reading.lock() {
            Reading::Open { backup, .. } => {
                backup.try_lock().is_some_and(|idle| idle.takes_space())
            }
            Reading::Ended(_) => false,
        }
    }

    /// Frees the backup and its slot. False if that was done before.
    fn end(&self, why: BackupError) -> bool {
        let mut reading = self.reading.lock();
        let was_open = matches!(*reading, Reading::Open { .. });
        if was_open {
            *reading = Reading::Ended(why);
        }
        was_open
    }

    /// Checks the read rate. Returns the time until the next check; None once the backup needs no more.
    fn check_rate(&self, now: Duration) -> Option<Duration> {
        let decision = match &mut *self.reading.lock() {
            Reading::Open { meter, .. } => meter.check(now),
            Reading::Ended(_) => return None,
        };
        match decision {
            // While a read is in flight, the time that is left does not pass.
            ReadRate::Fast { left } => Some(left.max(self.rate.window / 8)),
            ReadRate::Slow => {
                let error = BackupError::TooSlow { rate: self.rate };
                tracing::warn!(
                    %error,
                    "dropping a backup: its client reads too slowly and has to request it again"
                );
                self.end(error);
                None
            }
            // The client has read everything, but the last part may still be on its way to it.
            ReadRate::Done => {
                self.end(BackupError::TooSlow { rate: self.rate });
                None
            }
        }
    }
}

/// Measures how much of a backup was read.
#[derive(Clone, Copy, Debug)]
struct Meter {
    bytes: u64,
    reached: u64,
    /// The number of reads that wait for the disk.
    in_flight: u64,
    rate_meter: RateMeter,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReadRate {
    /// Nothing is wrong so far.
    Fast {
        /// The time that the client is still waited for before the next check.
        left: Duration,
    },
    Slow,
    /// The backup was read to its end.
    Done,
}

impl Meter {
    fn new(bytes: u64, rate_meter: RateMeter) -> Meter {
        Meter { bytes, reached: 0, in_flight: 0, rate_meter }
    }

    fn begin(&mut self, now: Duration) {
        self.in_flight += 1;
        self.rate_meter.pause(now);
    }

    fn end(&mut self, now: Duration, reached: u64) {
        self.in_flight -= 1;
        self.reached = self.reached.max(reached);
        if self.in_flight == 0 {
            self.rate_meter.resume(now);
        }
    }

    fn check(&mut self, now: Duration) -> ReadRate {
        if self.rate_meter.left(now).is_zero() && self.reached >= self.bytes {
            return ReadRate::Done;
        }
        match self.rate_meter.check(now, self.reached) {
            Ok(()) => ReadRate::Fast { left: self.rate_meter.left(now) },
            Err(TooSlow { .. }) => ReadRate::Slow,
        }
    }
}

/// Creates a backup of `pin`, or without one, of the current published state or a newer one.
pub(crate) async fn back_up<R: Runtime>(
    backups: &Backups,
    reader: &MachineReader,
    stop: &Stop,
    cluster: ClusterId,
    pin: Option<Pin>,
    options: BackupOptions,
) -> Result<Backup, BackupError> {
    let permit = backups.slots.clone().try_acquire_owned();
    let permit = permit.map_err(|_| BackupError::TooManyRequests)?;
    let throttle = BackupThrottle::new::<R>(reader, (*backups.transfers.clock).clone());
    let beginning = async {
        let pin = match pin {
            Some(pin) => pin,
            None => backups.pin().await?,
        };
        match options.format {
            BackupFormat::Kvorum => begin(backups, pin, cluster, options.since.as_ref()).await,
            BackupFormat::Etcd => {
                // Each record takes more than in the store, and large ones take whole pages.
                let bytes = reader.store().sizes().in_use_bytes.saturating_mul(2);
                let reserved = backups.reserved.clone();
                let reservation = SpaceReservation::new(bytes, options.left_bytes, reserved);
                write_for_etcd(backups, pin, reservation, &throttle).await
            }
        }
    };
    let backup = stop.or_stopped::<R, _>(beginning).await.ok_or(BackupError::Stopped)??;
    let revision = backup.revision();
    let bytes = backup.bytes();
    let clock = backups.transfers.clock.clone();
    let meter = Meter::new(bytes, RateMeter::new(options.rate, clock.now()));
    let reading = Reading::Open { backup: Arc::new(Mutex::new(backup)), meter, _permit: permit };
    let open = Arc::new(OpenBackup { reading: Mutex::new(reading), rate: options.rate });
    // The list and the rate check hold weak references, so that dropping the backup frees its pin and its permit.
    {
        let mut all = backups.open.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&open));
    }
    spawn::<R>(watch::<R>(Arc::downgrade(&open), clock));
    let transfers = backups.transfers.clone();
    let repairs = backups.repairs.clone();
    Ok(Backup { open, transfers, repairs, throttle, revision, bytes })
}

/// Checks the read rate of a backup once per window, until the backup is done or dropped.
async fn watch<R: Runtime>(open: Weak<OpenBackup>, clock: Arc<Clock>) {
    let check = || open.upgrade().and_then(|open| open.check_rate(clock.now()));
    while let Some(pause) = check() {
        R::sleep(pause).await;
    }
}

/// Begins a backup in kvorum's format.
async fn begin(
    backups: &Backups,
    pin: Pin,
    cluster: ClusterId,
    since: Option<&BackupBase>,
) -> Result<machine::Backup, BackupError> {
    let base = since.map(|base| base.check(&pin, cluster)).transpose()?;
    let checkpoints = backups.transfers.checkpoints.clone();
    let begun = backups.transfers.run(move || checkpoints.backup(pin, cluster, base)).await;
    begun.map_err(|_| BackupError::Stopped)
}

/// Writes a backup in etcd's format to a file.
async fn write_for_etcd(
    backups: &Backups,
    pin: Pin,
    mut reservation: SpaceReservation,
    throttle: &BackupThrottle,
) -> Result<machine::Backup, BackupError> {
    let checkpoints = backups.transfers.checkpoints.clone();
    let mut writer = EtcdBackupWriter::new(&checkpoints, pin);
    let mut waiter = backups.repairs.waiter();
    loop {
        let checkpoints = checkpoints.clone();
        // The writer moves into the job: if the job is dropped, or its caller is gone, the file is removed with the
        // writer.
        let step = move || {
            let written = reservation.check_disk(&checkpoints).and_then(|()| Ok(writer.step()?));
            if let Ok(Progress::More { written_bytes }) = written {
                reservation.record_written(written_bytes);
            }
            (written, reservation, writer)
        };
        let (written, reservation_after, writer_after) =
            throttle.step(backups.transfers.run(step)).await.map_err(|_| BackupError::Stopped)?;
        reservation = reservation_after;
        writer = writer_after;
        match written {
            Ok(Progress::Done(backup)) => return Ok(backup),
            Ok(Progress::More { .. }) => {}
            Err(error) => error.wait_for_repair(&mut waiter).await?,
        }
    }
}

/// Disk space reserved for the file of one backup.
struct SpaceReservation {
    /// Upper estimate of the file's size.
    bytes: u64,
    /// Part of `bytes` that is still to be written.
    missing_bytes: u64,
    /// Bytes that must stay free on the disk.
    left_bytes: u64,
    /// Bytes that still have to be written to all such files. Includes this one from its first step on.
    reserved: Arc<Mutex<u64>>,
    is_reserved: bool,
}

impl SpaceReservation {
    fn new(in_use_bytes: u64, left_bytes: u64, reserved: Arc<Mutex<u64>>) -> SpaceReservation {
        let bytes = in_use_bytes.saturating_add(in_use_bytes / 4);
        SpaceReservation { bytes, missing_bytes: bytes, left_bytes, reserved, is_reserved: false }
    }

    /// Checks that there is disk space for everything that is still to be written.
    fn check_disk(&mut self, checkpoints: &Checkpoints) -> Result<(), BackupError> {
        // If the free space is unknown, the disk counts as having enough.
        checkpoints.available_bytes().map_or(Ok(()), |available| self.check(available))
    }

    fn check(&mut self, available: u64) -> Result<(), BackupError> {
        let mut reserved = self.reserved.lock();
        // The first check also leaves space for the files of other backups.
        let needed = if self.is_reserved {
            self.missing_bytes
        } else {
            self.bytes.saturating_add(*reserved)
        };
        let left = self.left_bytes;
        if available < needed.saturating_add(left) {
            return Err(BackupError::NoSpace { needed, left, available });
        }
        if !self.is_reserved {
            *reserved += self.missing_bytes;
            self.is_reserved = true;
        }
        Ok(())
    }

    fn record_written(&mut self, written_bytes: u64) {
        let missing_bytes = self.bytes.saturating_sub(written_bytes);
        debug_assert!(
            missing_bytes <= self.missing_bytes,
            "a backup shrank to {written_bytes} bytes, with {} of {} missing before",
            self.missing_bytes,
            self.bytes
        );
        if self.is_reserved {
            *self.reserved.lock() -= self.missing_bytes - missing_bytes;
        }
        self.missing_bytes = missing_bytes;
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        if self.is_reserved {
            *self.reserved.lock() -= self.missing_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A rate of 10 bytes a second, measured over 10 s.
    const RATE: MinRate = MinRate { bytes_per_second: 10, window: Duration::from_secs(10) };

    #[test]
    fn a_backup_counts_as_slow_only_if_too_little_was_read_in_a_window() {
        let mut meter = Meter::new(1_000, RateMeter::new(RATE, Duration::ZERO));
        let read = |meter: &mut Meter, up_to| {
            meter.begin(Duration::ZERO);
            meter.end(Duration::ZERO, up_to);
        };
        let fast = ReadRate::Fast { left: 10 * SECOND };
        read(&mut meter, 100);
        assert_eq!(meter.check(4 * SECOND), ReadRate::Fast { left: 6 * SECOND });
        assert_eq!(meter.check(10 * SECOND), fast);
        read(&mut meter, 300);
        // Reading the beginning again is no progress.
        read(&mut meter, 100);
        assert_eq!(meter.check(20 * SECOND), fast);
        read(&mut meter, 399);
        assert_eq!(meter.check(30 * SECOND), ReadRate::Slow);
        read(&mut meter, 1_000);
        assert_eq!(meter.check(100 * SECOND), ReadRate::Done, "there is no more");
    }

    #[test]
    fn waiting_for_the_disk_does_not_count_as_reading_slowly() {
        let mut meter = Meter::new(1_000, RateMeter::new(RATE, Duration::ZERO));
        meter.begin(Duration::ZERO);
        meter.begin(5 * SECOND);
        meter.end(50 * SECOND, 50);
        assert_eq!(
            meter.check(60 * SECOND),
            ReadRate::Fast { left: 10 * SECOND },
            "one still waits"
        );
        meter.end(60 * SECOND, 60);
        assert_eq!(meter.check(69 * SECOND), ReadRate::Fast { left: SECOND });
        assert_eq!(meter.check(70 * SECOND), ReadRate::Slow);
    }

    #[test]
    fn free_space_is_checked_at_the_start_and_at_every_step() {
        let reserved = Arc::new(Mutex::new(0));
        let reservation = || SpaceReservation::new(800, 100, reserved.clone());
        let mut first = reservation();
        let refused = first.check(1_099).unwrap_err().to_string();
        let text = "not enough free disk space for a backup: it takes up to 1000 bytes and leaves 100 free, the disk has 1099";
        assert_eq!(refused, text);
        first.check(1_100).unwrap();
        let mut second = reservation();
        assert!(second.check(2_099).is_err(), "the first has not written anything yet");
        first.record_written(400);
        second.check(1_700).unwrap();
        first.check(700).unwrap();
        assert!(first.check(699).is_err());
        first.record_written(5_000);
        first.check(100).unwrap();
        drop(first);
        assert_eq!(*reserved.lock(), 1_000);
        drop(second);
        assert_eq!(*reserved.lock(), 0);
    }
}
