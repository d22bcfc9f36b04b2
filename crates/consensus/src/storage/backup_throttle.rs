//! Pauses between the steps of a backup, while clients write.
//!
//! A backup at full speed keeps a core busy here and another one in its client, and each write of the others waits for
//! a core a dozen times. On a member that applies nothing, a backup does not pause.

use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_machine::MachineReader;
use kvorum_types::Position;
use parking_lot::Mutex;

use super::checkpoints::pause_after;
use crate::environment::{Clock, Runtime};

/// The throttle of one backup.
pub(super) struct BackupThrottle {
    applied: Box<dyn Fn() -> Option<Position> + Send + Sync>,
    /// The applied entry at the end of the last step.
    last_applied: Mutex<Option<Position>>,
    clock: Clock,
    sleep: fn(Duration) -> BoxFuture<'static, ()>,
}

impl BackupThrottle {
    pub(super) fn new<R: Runtime>(reader: &MachineReader, clock: Clock) -> BackupThrottle {
        let last_applied = Mutex::new(reader.applied());
        let reader = reader.clone();
        let applied = Box::new(move || reader.applied());
        BackupThrottle { applied, last_applied, clock, sleep: |time| Box::pin(R::sleep(time)) }
    }

    /// Runs a step. It is followed by a pause if an entry was applied since the end of the step before.
    pub(super) async fn step<A>(&self, step: impl Future<Output = A>) -> A {
        let begun = self.clock.now();
        let result = step.await;
        let applied = (self.applied)();
        let has_writers = std::mem::replace(&mut *self.last_applied.lock(), applied) != applied;
        if has_writers {
            (self.sleep)(pause_after(self.clock.now().saturating_sub(begun))).await;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::FutureExt;

    use super::*;

    thread_local! {
        static PAUSE: Cell<Option<Duration>> = const { Cell::new(None) };
    }

    #[test]
    fn a_step_is_followed_by_a_pause_only_while_entries_are_applied() {
        let [index, millis] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
        let (applied, time) = (index.clone(), millis.clone());
        let throttle = BackupThrottle {
            applied: Box::new(move || Some(Position::new(1, applied.load(Ordering::SeqCst)))),
            last_applied: Mutex::new(Some(Position::new(1, 0))),
            clock: Clock::new(move || Duration::from_millis(time.load(Ordering::SeqCst))),
            sleep: |time| Box::pin(async move { PAUSE.set(Some(time)) }),
        };
        let pauses = [0, 1, 5, 0].map(|entry_count| {
            index.fetch_add(entry_count, Ordering::SeqCst);
            throttle.step(async { millis.fetch_add(3, Ordering::SeqCst) }).now_or_never().unwrap();
            PAUSE.take().map(|pause| pause.as_millis())
        });
        assert_eq!(pauses, [None, Some(6), Some(6), None]);
    }
}
