//! A witness's location as an operator sees it from outside a cluster: its witnesses can be listed and retired, and it can be tested.
//!
//! All calls block.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_types::ClusterId;
use kvorum_witness::marker::{self, Found};
use kvorum_witness::trial::{self, NoRivals};
use kvorum_witness::{Answer, Call, Client, Store, StoreError, WitnessId};

use super::access::{Access, Purpose};
use super::executor::Executor;
use super::witness::open_witness;
use crate::error::Error;
use crate::location::Location;

/// The time limit of one call. A network file system that hangs has none of its own.
const CALL_TIME_MAX: Duration = Duration::from_secs(20);

/// A folder or a bucket with the records of witnesses.
pub struct WitnessLocation {
    /// The location as a store for backups, which can list its objects.
    listed: Location,
    store: Arc<dyn Store>,
    executor: Executor,
    opened_at: Instant,
}

impl WitnessLocation {
    /// Checks the URL and the credentials. Makes no request.
    pub fn open(url: &str, access: Access, executor: Executor) -> Result<WitnessLocation, Error> {
        let access = Access { purpose: Purpose::Witness, ..access };
        Ok(WitnessLocation {
            listed: Location::open(url, &access, executor.clone())?,
            store: open_witness(url, access, executor.clone())?,
            executor,
            opened_at: Instant::now(),
        })
    }

    /// The witnesses that have a record or a marker here, ordered by cluster.
    pub fn witnesses(&self) -> Result<Vec<(ClusterId, WitnessId)>, Error> {
        let witness_of = |(name, _): (String, u64)| {
            // In a folder, the text of an object follows its name after a dot.
            let name = name.split('.').next()?;
            WitnessId::of_name(name.strip_prefix(marker::PREFIX).unwrap_or(name))
        };
        let objects = self.listed.store().list("")?;
        Ok(Vec::from_iter(objects.into_iter().filter_map(witness_of).collect::<BTreeSet<_>>()))
    }

    /// Reads the record of a witness, or else looks for its marker.
    pub fn find(&self, cluster: ClusterId, id: WitnessId) -> Result<Found, Error> {
        self.executor.block_on(marker::find(self, &id.name(cluster)))?.map_err(request_error)
    }

    /// Deletes the record of a witness, and leaves its marker. A running cluster then enrols a new witness.
    pub fn retire(&self, cluster: ClusterId, id: WitnessId) -> Result<(), Error> {
        self.executor.block_on(marker::retire(self, &id.name(cluster)))?.map_err(request_error)
    }

    /// Retires all witnesses of a cluster, so that no member of it can continue alone. Returns their number.
    pub fn retire_all(&self, cluster: ClusterId) -> Result<usize, Error> {
        let mut witnesses = self.witnesses()?;
        witnesses.retain(|(of, _)| *of == cluster);
        witnesses.iter().try_for_each(|(_, id)| self.retire(cluster, *id))?;
        Ok(witnesses.len())
    }

    /// Runs the trial that a leader runs before an enrolment, but without rivals on other machines.
    pub fn test(&self) -> Result<Option<trial::Failure>, Error> {
        let name = format!("{}check-{:016x}", trial::PREFIX, RandomState::new().hash_one(()));
        Ok(self.executor.block_on(trial::run(self, &name, &NoRivals))?.err())
    }
}

impl Client for WitnessLocation {
    async fn call_once(&self, name: &str, call: Call) -> Answer {
        let answer = tokio::time::timeout(CALL_TIME_MAX, self.store.call(name, call)).await;
        answer.map_err(|_| StoreError::Failed(format!("no answer within {CALL_TIME_MAX:?}")))?
    }

    fn now(&self) -> Duration {
        self.opened_at.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

fn request_error(error: StoreError) -> Error {
    Error::Request(error.to_string())
}
