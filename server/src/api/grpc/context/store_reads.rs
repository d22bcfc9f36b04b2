//! Reads that may wait for the disk, or for the repair of a corrupt record.
//!
//! No such wait happens on a client thread. A read waits for the disk on a blocking thread, and for a repair in its own
//! task, where it holds neither a thread nor a slot.

use std::sync::Arc;

use kvorum_consensus::RepairWaiter;
use kvorum_machine::RangeError;
use kvorum_mvcc::{MissingRecord, Read, ReadError, View};
use kvorum_types::{KeyRange, Revision};
use tokio::task::spawn_blocking;

use super::meters::Allowance;
use super::permit::Permit;
use super::state::Context;
use super::turns::Size;
use crate::api::errors::CallError;
use crate::limits::fairness::{Client, Turn};

/// Maximum number of missing records that a write is checked against.
const CHECKED_RECORDS_MAX: usize = 4096;

impl Context {
    /// Reads from a view. A small read runs in the call's own task, unless it needs the disk or visits many keys.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        view: View,
        mut is_large: bool,
        work: impl Fn(&View) -> Result<T, RangeError> + Send + 'static,
    ) -> Result<T, CallError> {
        if !is_large {
            let allowance = Arc::new(Allowance::of(usize::MAX));
            match work(&view.clone().metered(allowance.clone())) {
                Err(error) if must_wait(&error) => is_large = allowance.is_out_of_steps(),
                read => return read.map_err(|error| self.range_error(error)),
            }
        }
        let own = Client::default();
        let reading =
            self.read_blocking(&own, Size::of(is_large), (view, work), |(view, work)| work(view));
        Ok(Box::pin(reading).await?.0)
    }

    /// Runs `work` on a blocking thread, and again after each repair that it needs. Returns its state too.
    pub(crate) async fn read_blocking<S: Send + 'static, T: Send + 'static>(
        &self,
        client: &Client,
        size: Size,
        mut state: S,
        work: fn(&mut S) -> Result<T, RangeError>,
    ) -> Result<(T, S), CallError> {
        let mut waiter = self.repair_waiter();
        loop {
            let slot = self.turns.read(client, size).await?;
            let read;
            (read, state) = self.run_with_slot(slot, move || (work(&mut state), state)).await?;
            match read {
                Ok(read) => return Ok((read, state)),
                Err(error) => self.wait_for_repair(&mut waiter, error).await?,
            }
        }
    }

    /// Runs `work` on a blocking thread. It continues, and keeps its slot, after its call was cancelled.
    pub(crate) async fn run_with_slot<T: Send + 'static>(
        &self,
        slot: Turn,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let running = spawn_blocking(move || {
            let _slot = slot;
            work()
        });
        running.await.map_err(|error| self.task_error(error))
    }

    pub(crate) fn repair_waiter(&self) -> RepairWaiter {
        self.member.0.repairs().waiter()
    }

    /// Waits until a read that failed with this error can be repeated, or returns the client's error.
    pub(crate) async fn wait_for_repair(
        &self,
        waiter: &mut RepairWaiter,
        error: RangeError,
    ) -> Result<(), CallError> {
        match error {
            RangeError::Store(ReadError::Corrupt { revision }) => Ok(waiter.wait(revision).await?),
            other => Err(self.range_error(other)),
        }
    }

    /// Holds back a write for which the applier may read the records of these keys, while one of them is known to be
    /// missing. If it is lost, the write is refused: it would stop the member.
    pub(crate) async fn admit_applier_reads(
        &self,
        permit: &Permit,
        keys: Vec<KeyRange>,
    ) -> Result<(), CallError> {
        let store = self.member.store(permit);
        if store.corruption_counts().unrepaired == 0 {
            return Ok(());
        }
        // Catch up first: a key that was overwritten through another member no longer needs its old record.
        self.read_barrier().await?;
        let view = self.view(permit)?;
        let is_read = |record: &MissingRecord| {
            let current = || view.state(&record.key, 0).ok().flatten();
            keys.iter().any(|keys| keys.contains(&record.key))
                && current().is_some_and(|current| current.mod_revision == record.revision.main)
        };
        let missing = store.missing_records(Revision::default(), CHECKED_RECORDS_MAX);
        for record in missing.into_iter().filter(is_read) {
            self.repair_waiter().wait(record.revision).await?;
        }
        Ok(())
    }
}

/// True if a read has failed only because it may not wait.
pub(crate) fn must_wait(error: &RangeError) -> bool {
    matches!(error, RangeError::Store(ReadError::WouldBlock | ReadError::Corrupt { .. }))
}
