//! The outcomes of repairs, for the readers that have met a corrupt record.
//!
//! The store knows which records are missing, and the task in `crate::reads::repair` fetches them from peers. A reader waits here
//! until its record is repaired or lost, and then reads again or fails.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_mvcc::{MissingRecord, RepairStatus, StoreReader};
use kvorum_types::Revision;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::environment::{Clock, Runtime, Stop};

/// The shortest and the longest pause between two checks of a record. A pause is as long as the wait so far.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Reasons why a corrupt record is not repaired.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RepairError {
    /// Every other member has said that it has no copy, or there is no other member.
    #[error("{0} is corrupt, and no other member has a copy")]
    Lost(MissingRecord),
    /// No copy has come in time. A member that does not answer may have one.
    #[error("the record at revision {} is corrupt on this member, and is not repaired yet", revision.main)]
    Timeout {
        /// The revision of the record.
        revision: Revision,
    },
    /// This member is stopping.
    #[error("server stopped")]
    Stopped,
}

/// The repairs of one member. Clones share their state. May be used on any runtime.
#[derive(Clone)]
pub struct Repairs(Arc<Inner>);

struct Inner {
    store: StoreReader,
    /// The missing records that no peer has.
    lost: Mutex<BTreeSet<Revision>>,
    /// True while there is no other member, so that every missing record is lost.
    is_alone: AtomicBool,
    /// True while the applier waits for a record.
    is_applier_suspended: AtomicBool,
    /// Wakes the repair task.
    requested: Notify,
    timeout: Duration,
    clock: Arc<Clock>,
    sleep: fn(Duration) -> BoxFuture<'static, ()>,
    stop: Arc<Stop>,
}

impl fmt::Debug for Repairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repairs").finish_non_exhaustive()
    }
}

impl Repairs {
    /// A reader waits at most `timeout` for one record.
    pub(crate) fn new<R: Runtime>(
        store: StoreReader,
        timeout: Duration,
        clock: Arc<Clock>,
        stop: Arc<Stop>,
    ) -> Repairs {
        let sleep = |time| Box::pin(R::sleep(time)) as BoxFuture<'static, ()>;
        Repairs(Arc::new(Inner {
            store,
            lost: Mutex::default(),
            is_alone: AtomicBool::new(false),
            is_applier_suspended: AtomicBool::new(false),
            requested: Notify::new(),
            timeout,
            clock,
            sleep,
            stop,
        }))
    }

    /// The outcome for a record that a read has found corrupt: `Ok` if the read can be repeated, and the record if it is
    /// lost. While there is none, each call speeds up the repair.
    pub fn outcome(&self, revision: Revision) -> Poll<Result<(), MissingRecord>> {
        match self.0.store.repair_status(revision) {
            RepairStatus::Over => Poll::Ready(Ok(())),
            RepairStatus::Inspecting => Poll::Pending,
            RepairStatus::Missing(record) if self.is_noted_as_lost(revision) => {
                Poll::Ready(Err(record))
            }
            RepairStatus::Missing(record) => {
                self.0.requested.notify_one();
                match self.0.is_alone.load(Ordering::Relaxed) {
                    true => Poll::Ready(Err(record)),
                    false => Poll::Pending,
                }
            }
        }
    }

    /// Begins the waits of one read.
    pub fn waiter(&self) -> RepairWaiter {
        RepairWaiter { repairs: self.clone(), last: None }
    }

    /// The number of corrupt records that no member has a copy of.
    pub fn lost_count(&self) -> u64 {
        let known = self.0.lost.lock().len() as u64;
        known.min(self.0.store.corruption_counts().unrepaired)
    }

    pub(crate) fn is_noted_as_lost(&self, revision: Revision) -> bool {
        self.0.lost.lock().contains(&revision)
    }

    /// Marks a record as lost, because no peer has a copy. False if that was known.
    pub(crate) fn record_lost(&self, revision: Revision) -> bool {
        self.0.lost.lock().insert(revision)
    }

    /// Forgets the lost records that are no longer missing.
    pub(crate) fn forget_ended(&self) {
        let store = &self.0.store;
        let mut lost = self.0.lost.lock();
        lost.retain(|revision| matches!(store.repair_status(*revision), RepairStatus::Missing(_)));
    }

    pub(crate) fn set_alone(&self, is_alone: bool) {
        self.0.is_alone.store(is_alone, Ordering::Relaxed);
    }

    pub(crate) fn is_applier_suspended(&self) -> bool {
        self.0.is_applier_suspended.load(Ordering::Relaxed)
    }

    pub(crate) fn set_applier_suspended(&self, is_suspended: bool) {
        self.0.is_applier_suspended.store(is_suspended, Ordering::Relaxed);
    }

    /// Waits until a reader needs a missing record.
    pub(crate) async fn requested(&self) {
        self.0.requested.notified().await;
    }
}

/// Waits for the corrupt records that one read meets, one after the other.
#[derive(Debug)]
pub struct RepairWaiter {
    repairs: Repairs,
    /// The last record, and the time at which the read first met it.
    last: Option<(Revision, Duration)>,
}

impl RepairWaiter {
    /// Waits until the read that met this record can be repeated.
    ///
    /// A view from before a snapshot was installed meets the same record again and again. Those waits share one time
    /// limit, so a loop around the read always ends.
    pub async fn wait(&mut self, revision: Revision) -> Result<(), RepairError> {
        let inner = &*self.repairs.0;
        let repeated = self.last.filter(|(last, _)| *last == revision);
        let (_, since) = *self.last.insert(repeated.unwrap_or((revision, inner.clock.now())));
        let mut pauses = repeated.is_some();
        loop {
            let waited = inner.clock.now().saturating_sub(since);
            if std::mem::replace(&mut pauses, true) {
                (inner.sleep)(waited.clamp(PAUSE_MIN, PAUSE_MAX)).await;
            }
            match self.repairs.outcome(revision) {
                Poll::Ready(Err(record)) => return Err(RepairError::Lost(record)),
                _ if inner.stop.is_stopped() => return Err(RepairError::Stopped),
                _ if waited >= inner.timeout => return Err(RepairError::Timeout { revision }),
                Poll::Ready(Ok(())) => return Ok(()),
                Poll::Pending => {}
            }
        }
    }
}
