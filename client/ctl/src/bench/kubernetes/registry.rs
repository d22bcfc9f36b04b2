//! The objects in the store between two measurements.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_client::api::etcdserverpb::{CompactionRequest, RangeRequest, TxnRequest};
use kvorum_client::{Client, Error, prefix_request, txn};
use tokio::task::JoinSet;

use super::objects::{Change, Objects};
use crate::failure::{Failure, INVALID_INPUT, Result};
use crate::go::quote::quoted;

/// Leases written in one transaction: below the limit of every server.
const LEASES_PER_TRANSACTION: usize = 100;
/// Limit of bytes written in one transaction. A single larger lease is still written.
const TRANSACTION_BYTES: usize = 1024 * 1024;
/// Number of such transactions at a time.
const WRITERS: usize = 8;

/// Time limit for a removal and for a compaction.
const CLEAN_UP_MAX: Duration = Duration::from_secs(600);

/// The objects that this run has written.
pub struct Registry {
    client: Client,
    objects: Rc<Objects>,
    lease_bytes: usize,
    /// The mod revision of each node's lease.
    leases: Rc<RefCell<Vec<i64>>>,
    /// The number of the next pod.
    next_pod: u64,
    /// The revision at which pods were last deleted; 0 if that was never.
    tidied_at: i64,
}

impl Registry {
    /// Fails if the store has such objects: they may be those of a real cluster.
    pub async fn open(
        client: &Client,
        objects: Rc<Objects>,
        lease_bytes: usize,
    ) -> Result<Registry> {
        for prefix in [objects.lease_prefix(), objects.pod_prefix()] {
            let request = RangeRequest { limit: 1, ..prefix_request(prefix.to_owned()) };
            if !client.range(request).await?.kvs.is_empty() {
                let formatted = quoted(prefix.as_bytes());
                let text = format!(
                    "there are keys with the prefix {formatted}, perhaps of a real cluster. The benchmark overwrites and \
                     deletes such keys: choose another --prefix, or delete them if an interrupted run has left them"
                );
                return Err(Failure::new(INVALID_INPUT, text));
            }
        }
        Ok(Registry {
            client: client.with_timeout(CLEAN_UP_MAX),
            objects,
            lease_bytes,
            leases: Rc::default(),
            next_pod: 0,
            tidied_at: 0,
        })
    }

    /// The mod revision of each node's lease.
    pub fn leases(&self) -> Rc<RefCell<Vec<i64>>> {
        self.leases.clone()
    }

    /// The revision of the newest object. A member that lags behind may not have it yet.
    pub fn revision(&self) -> i64 {
        self.leases.borrow().iter().copied().fold(self.tidied_at, i64::max)
    }

    /// The number of the next pod.
    pub fn next_pod(&self) -> u64 {
        self.next_pod
    }

    /// Records that so many pods more have begun.
    pub fn add_pods(&mut self, count: u64) {
        self.next_pod += count;
    }

    /// Writes the leases that `nodes` nodes need and do not have yet.
    pub async fn create_leases(&self, nodes: usize) -> Result {
        let first = self.leases.borrow().len();
        self.leases.borrow_mut().resize(nodes.max(first), 0);
        let each = (TRANSACTION_BYTES / self.lease_bytes).clamp(1, LEASES_PER_TRANSACTION);
        let mut writers: JoinSet<Result<(), Error>> = JoinSet::new();
        for start in (first..nodes).step_by(each) {
            if writers.len() >= WRITERS {
                joined(&mut writers).await?;
            }
            let client = self.client.clone();
            let leases = self.leases.clone();
            let written = start..nodes.min(start + each);
            let request = self.creation(written.clone());
            writers.spawn_local(async move {
                let revision = client.txn(request).await?.header.unwrap_or_default().revision;
                leases.borrow_mut()[written].fill(revision);
                Ok(())
            });
        }
        while !writers.is_empty() {
            joined(&mut writers).await?;
        }
        Ok(())
    }

    fn creation(&self, nodes: std::ops::Range<usize>) -> TxnRequest {
        let puts = nodes.map(|node| {
            let key = self.objects.lease_key(node as u64);
            let value = self.objects.value(Change::RenewLease, Instant::now());
            txn::put(key, value).into()
        });
        TxnRequest { success: puts.collect(), ..Default::default() }
    }

    /// Deletes the pods that a measurement has left, and drops the history, as an API server does from time to time.
    pub async fn tidy(&mut self) -> Result {
        let revision = self.delete(self.objects.pod_prefix()).await?;
        self.tidied_at = revision;
        self.client.compact(CompactionRequest { revision, physical: true }).await?;
        Ok(())
    }

    /// Deletes all objects.
    pub async fn remove(&self) -> Result {
        self.delete(self.objects.pod_prefix()).await?;
        self.delete(self.objects.lease_prefix()).await?;
        Ok(())
    }

    /// Deletes all keys with a prefix, and returns the revision.
    async fn delete(&self, prefix: &str) -> Result<i64> {
        let request = txn::delete(prefix.to_owned()).prefix().into();
        Ok(self.client.delete_range(request).await?.header.unwrap_or_default().revision)
    }
}

/// Waits until a writer has ended, and returns its error.
async fn joined(writers: &mut JoinSet<Result<(), Error>>) -> Result<()> {
    let Some(ended) = writers.join_next().await else { return Ok(()) };
    let written = ended.expect("no writer panics");
    written.map_err(|error| Failure::error(format!("cannot create the leases: {error}")))
}
