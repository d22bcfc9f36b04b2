//! The step functions of the member's workers.

use std::sync::Arc;
use std::time::Duration;

use kvorum_wal::{Log, Reader, Writer};

use crate::environment::{Clock, FatalError, Observers, Step, Stop};
use crate::health::Candidacies;
use crate::leases::LeaseDeadlines;
use crate::storage::reclaim::Reclaimer;
use crate::storage::{Applier, Checkpointer};

/// The delay before a worker is stepped again while the disk is full.
pub(super) const FULL_INTERVAL: Duration = Duration::from_millis(500);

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
        let stop = self.stop.clone();
        let log = self.log.clone();
        let clock = self.clock.clone();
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
            // Raft may wait for a vote that does not fit on the disk, and would never end.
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
        let stop = self.stop.clone();
        let log = self.log.clone();
        let clock = self.clock.clone();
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
        let mut checkpointer = checkpointer.throttled(clock.clone());
        Box::new(move || {
            let step = checkpointer.step();
            if step == Step::Stopped {
                return step;
            }
            let pause = reclaimer.step(clock.now());
            let Step::Wait(time) = step else { return step };
            let pause = checkpointer.prepare_snapshot(&clock).map_or(pause, |it| it.min(pause));
            Step::Wait(Some(time.map_or(pause, |time| time.min(pause))))
        })
    }
}
