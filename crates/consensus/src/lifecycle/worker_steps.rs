//! The step functions of the member's workers.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::Disk;
use kvorum_mvcc::Maintainer;
use kvorum_wal::{Log, Reader, Writer};

use crate::environment::{Clock, Step};
use crate::errors::FatalError;
use crate::health::Candidacies;
use crate::leases::LeaseDeadlines;
use crate::observe::{Observation, Observers};
use crate::state::checkpoints::STOP_INTERVAL;
use crate::state::reclaim::{Reclaimer, URGENT_INTERVAL};
use crate::state::{Applier, Checkpointer, Schedule};
use crate::stop::Stop;

/// The delay before the log's workers are stepped again while the disk is full.
const FULL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval for the store's maintenance when nothing else requests it, because changes wait for a lull.
const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// The store is not written while the disk has less free space than a log segment divided by this: a write could fail,
/// so it waits instead.
const STORE_RESERVE_PART: u64 = 2;

/// The check whether the disk has space for the store.
#[derive(Clone)]
pub(crate) struct StoreRoom {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    reserve_bytes: u64,
}

impl StoreRoom {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, segment_bytes: u64) -> StoreRoom {
        StoreRoom { disk, dir: dir.to_owned(), reserve_bytes: segment_bytes / STORE_RESERVE_PART }
    }

    /// True if the store may be written. A disk that does not report its free space counts as having enough.
    fn is_there(&self) -> bool {
        self.disk.available_bytes(&self.dir).map_or(true, |bytes| bytes >= self.reserve_bytes)
    }
}

type BoxStep = Box<dyn FnMut() -> Step + Send>;

/// Creates the step functions.
pub(crate) struct WorkerSteps {
    pub(crate) clock: Arc<Clock>,
    pub(crate) stop: Arc<Stop>,
    pub(crate) log: Log,
    /// Reports to the server what it counts.
    pub(crate) observers: Arc<Observers>,
}

impl WorkerSteps {
    pub(crate) fn writer(&self, mut writer: Writer, candidacies: Arc<Candidacies>) -> BoxStep {
        let (stop, log, clock) = (self.stop.clone(), self.log.clone(), self.clock.clone());
        let timed_step = move |writer: &mut Writer| {
            let begun = clock.now();
            writer.step().inspect(|written| {
                if written.synced {
                    candidacies.record_sync(clock.now().saturating_sub(begun));
                }
            })
        };
        Box::new(move || match timed_step(&mut writer) {
            Ok(written) if !written.idle => Step::Again,
            Ok(_) if stop.are_workers_stopped() => {
                // Without the mark, on a full disk for example, the next start finds the log as after a crash.
                let _ = writer.mark_stop();
                Step::Stopped
            }
            // The engine may wait for a vote that does not fit on the disk, and would never end.
            Ok(_) if log.is_full() && stop.is_stopped() => Step::Stopped,
            Ok(_) if log.is_full() => Step::Wait(Some(FULL_INTERVAL)),
            Ok(_) => Step::Wait(None),
            Err(error) => {
                stop.fail(FatalError::Log(Arc::new(error)));
                Step::Stopped
            }
        })
    }

    pub(crate) fn reader(&self, mut reader: Reader) -> BoxStep {
        let (stop, log, clock) = (self.stop.clone(), self.log.clone(), self.clock.clone());
        let mut was_full = false;
        Box::new(move || {
            let served = reader.step(clock.now());
            let is_full = log.is_full();
            match (was_full, is_full) {
                (false, true) => tracing::warn!(
                    "the disk is full, so the log cannot grow: writes here wait or fail; free or add disk space"
                ),
                (true, false) => tracing::info!("the disk has space again: the log can grow"),
                (false, false) | (true, true) => {}
            }
            was_full = is_full;
            if !served.idle {
                Step::Again
            } else if stop.are_workers_stopped() {
                // The next start finds the segments that are still to be removed.
                Step::Stopped
            } else if is_full {
                // This worker found no space for the next segment, and no write will come to wake another worker.
                Step::Wait(Some(FULL_INTERVAL))
            } else {
                Step::Wait(served.idle_for)
            }
        })
    }

    pub(crate) fn applier(&self, mut applier: Applier) -> BoxStep {
        Box::new(move || applier.step())
    }

    pub(crate) fn maintainer(
        &self,
        mut maintainer: Maintainer,
        room: StoreRoom,
        schedule: Arc<Schedule>,
    ) -> BoxStep {
        let clock = self.clock.clone();
        let (stop, observers) = (self.stop.clone(), self.observers.clone());
        let mut lacked_room = false;
        // A rewrite leaves as much again, so that it does not stop write-behind.
        maintainer.set_reserve_bytes(2 * room.reserve_bytes);
        Box::new(move || {
            if stop.are_workers_stopped() {
                return seal_last(&mut maintainer, &room, &schedule, &stop);
            }
            if !room.is_there() {
                maintainer.abandon_rewrite();
                schedule.checkpoints().drop_fallback();
                schedule.ring();
                // An earlier failure has stopped the member, and this adds none.
                let _ = maintainer.inspect();
                return Step::Wait(Some(FULL_INTERVAL));
            }
            let begun = clock.now();
            let maintained = maintainer.step(begun);
            if maintained.as_ref().is_ok_and(|maintained| maintained.written_count > 0) {
                let took = clock.now().saturating_sub(begun);
                observers.report(Observation::StoreWritten { took });
            }
            let lacks_room = maintained.as_ref().is_ok_and(|maintained| maintained.lacks_room);
            match (std::mem::replace(&mut lacked_room, lacks_room), lacks_room) {
                (false, true) => tracing::warn!(
                    "the disk is full, so the store cannot be written: changes stay in memory and in the log; free or \
                     add disk space"
                ),
                (true, false) => tracing::info!("the disk has space again: writing the store"),
                (false, false) | (true, true) => {}
            }
            match maintained {
                Ok(_) if lacks_room => Step::Wait(Some(FULL_INTERVAL)),
                Ok(maintained) if maintained.idle => {
                    schedule.set_store_held_back(maintained.is_held_back);
                    let interval =
                        if maintained.is_held_back { URGENT_INTERVAL } else { STORE_INTERVAL };
                    Step::Wait(Some(maintained.pause.unwrap_or(interval).min(interval)))
                }
                Ok(_) => Step::Again,
                Err(error) => {
                    stop.fail(FatalError::Store(Arc::new(error)));
                    Step::Stopped
                }
            }
        })
    }

    pub(crate) fn lease_deadlines(&self, lease_deadlines: Arc<LeaseDeadlines>) -> BoxStep {
        let stop = self.stop.clone();
        Box::new(
            move || if stop.are_workers_stopped() { Step::Stopped } else { lease_deadlines.step() },
        )
    }

    pub(crate) fn checkpointer(
        &self,
        checkpointer: Checkpointer,
        mut reclaimer: Reclaimer,
    ) -> BoxStep {
        let clock = self.clock.clone();
        let mut checkpointer = checkpointer.paced(clock.clone());
        Box::new(move || {
            let step = checkpointer.step();
            if step == Step::Stopped {
                return step;
            }
            let pause = reclaimer.step(clock.now());
            let Step::Wait(time) = step else { return step };
            Step::Wait(Some(time.map_or(pause, |time| time.min(pause))))
        })
    }
}

/// Seals the segments for the last checkpoint of a member that stops. After a fatal error the store is left as it is, and
/// so it is while the disk is full.
fn seal_last(
    maintainer: &mut Maintainer,
    room: &StoreRoom,
    schedule: &Schedule,
    stop: &Stop,
) -> Step {
    // Read first: the last request is made before the schedule is closed.
    let is_closed = schedule.is_closed();
    if stop.fatal().is_none() && !schedule.is_aborted() && room.is_there() {
        match maintainer.flush() {
            Ok(flushed) if flushed.lacks_room => {}
            Ok(_) if is_closed => return Step::Stopped,
            Ok(_) => return Step::Wait(Some(STOP_INTERVAL)),
            Err(error) => stop.fail(FatalError::Store(Arc::new(error))),
        }
    }
    schedule.abort();
    Step::Stopped
}
