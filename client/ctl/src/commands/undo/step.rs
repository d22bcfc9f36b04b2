//! The undo of one key.

use bytes::Bytes;
use kvorum_client::api::etcdserverpb::request_op::Request;
use kvorum_client::api::etcdserverpb::{PutRequest, RequestOp};
use kvorum_client::api::mvccpb::KeyValue;
use kvorum_client::{Client, Error, EtcdError, txn};

#[derive(Clone, Copy)]
pub struct Options {
    /// False for a preview.
    pub writes: bool,
    pub deletes_newer: bool,
    pub drops_leases: bool,
    pub unchanged_since: Option<i64>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Outcome {
    Restored,
    Reverted,
    WithoutLease,
    Deleted,
    Newer,
    LeaseGone,
    Changed,
    Refused,
    Same,
}

impl Outcome {
    pub fn is_write(self) -> bool {
        self <= Outcome::Deleted
    }

    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Restored => "restored",
            Outcome::Reverted => "reverted",
            Outcome::WithoutLease => "without_lease",
            Outcome::Deleted => "deleted",
            Outcome::Newer => "newer",
            Outcome::LeaseGone => "lease_gone",
            Outcome::Changed => "changed",
            Outcome::Refused => "refused",
            Outcome::Same => "same",
        }
    }

    pub fn text(self, is_done: bool) -> &'static str {
        match (self, is_done) {
            (Outcome::Restored, true) => "restored",
            (Outcome::Restored, false) => "to restore",
            (Outcome::Reverted, true) => "reverted",
            (Outcome::Reverted, false) => "to revert",
            (Outcome::WithoutLease, true) => "written without its lease (it is gone)",
            (Outcome::WithoutLease, false) => "to write without its lease (it is gone)",
            (Outcome::Deleted, true) => "deleted",
            (Outcome::Deleted, false) => "to delete",
            (Outcome::Newer, _) => "kept (created since; see --delete-newer)",
            (Outcome::LeaseGone, _) => "skipped (its lease is gone; see --without-lease)",
            (Outcome::Changed, _) => "skipped (changed meanwhile)",
            (Outcome::Refused, _) => "refused",
            (Outcome::Same, _) => "unchanged",
        }
    }
}

/// A key that differs from its earlier state. It owns its bytes, so that a waiting step keeps no page of a listing in memory.
pub struct Step {
    pub key: Bytes,
    was: Option<Earlier>,
    is: Option<Present>,
}

/// The state to bring back.
struct Earlier {
    value: Bytes,
    lease: i64,
}

/// The state that was listed.
struct Present {
    mod_revision: i64,
    /// True if only the lease differs.
    has_earlier_value: bool,
}

impl Step {
    pub fn between(was: Option<KeyValue>, is: Option<KeyValue>) -> Option<Step> {
        let content = |it: &Option<KeyValue>| it.as_ref().map(|it| (it.value.clone(), it.lease));
        if content(&was) == content(&is) {
            return None;
        }
        let key = Bytes::copy_from_slice(&was.as_ref().or(is.as_ref())?.key);
        let is = is.map(|is| Present {
            mod_revision: is.mod_revision,
            has_earlier_value: was.as_ref().is_some_and(|was| was.value == is.value),
        });
        let was =
            was.map(|it| Earlier { value: Bytes::copy_from_slice(&it.value), lease: it.lease });
        Some(Step { key, was, is })
    }

    /// True if the key was created since.
    pub fn is_newer(&self) -> bool {
        self.was.is_none()
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Step>() + self.key.len() + self.was.as_ref().map_or(0, |was| was.value.len())
    }

    pub async fn run(&self, client: &Client, options: Options) -> Result<Outcome, Error> {
        let (mut outcome, write) = self.choose(client, options).await?;
        if outcome.is_write() && self.has_changed(client, options.unchanged_since).await? {
            outcome = Outcome::Changed;
        }
        if options.writes && outcome.is_write() && !self.write(client, write).await? {
            outcome = Outcome::Changed;
        }
        Ok(outcome)
    }

    fn seen_revision(&self) -> i64 {
        self.is.as_ref().map_or(0, |is| is.mod_revision)
    }

    /// False if the key is no longer as it was seen.
    async fn write(&self, client: &Client, write: RequestOp) -> Result<bool, Error> {
        let seen = txn::key(self.key.clone()).is_at_revision(self.seen_revision());
        match (txn::when(seen).then(write.clone()).commit(client).await, write.request) {
            (Err(error), Some(Request::RequestPut(put)))
                if error.etcd() == Some(EtcdError::RequestTooLarge) =>
            {
                self.put_unguarded(client, put).await
            }
            (committed, _) => Ok(committed?.succeeded),
        }
    }

    /// A value that has fitted into a put may not fit into a transaction. Then the key is compared before the put, and a write
    /// that comes in between is reverted.
    async fn put_unguarded(&self, client: &Client, put: PutRequest) -> Result<bool, Error> {
        let revision_of = |found: Option<&KeyValue>| found.map_or(0, |it| it.mod_revision);
        let present = client.range(txn::get(self.key.clone()).keys_only().into()).await?;
        if revision_of(present.kvs.first()) != self.seen_revision() {
            return Ok(false);
        }
        // Even `prev_kv` could make the request too large, so the replaced value is read from the history.
        let written = client.put_with(put).await?.header.unwrap_or_default().revision;
        let before =
            client.range(txn::get(self.key.clone()).at_revision(written - 1).into()).await?;
        let key = self.key.clone();
        match before.kvs.into_iter().next() {
            replaced if revision_of(replaced.as_ref()) == self.seen_revision() => return Ok(true),
            Some(KeyValue { value, lease, .. }) => {
                client.put_with(PutRequest { key, value, lease, ..PutRequest::default() }).await?;
            }
            None => {
                let unchanged = txn::key(key.clone()).is_at_revision(written);
                txn::when(unchanged).then(txn::delete(key)).commit(client).await?;
            }
        }
        Ok(false)
    }

    async fn choose(
        &self,
        client: &Client,
        options: Options,
    ) -> Result<(Outcome, RequestOp), Error> {
        let Some(was) = &self.was else {
            let outcome = if options.deletes_newer { Outcome::Deleted } else { Outcome::Newer };
            return Ok((outcome, txn::delete(self.key.clone()).into()));
        };
        let put = txn::put(self.key.clone(), was.value.clone());
        if was.lease == 0 || client.lease_time_to_live(was.lease, false).await?.ttl >= 0 {
            let outcome = if self.is.is_some() { Outcome::Reverted } else { Outcome::Restored };
            return Ok((outcome, put.lease(was.lease).into()));
        }
        let outcome = match &self.is {
            // Its owner has written it again under a new lease, or an earlier undo has.
            Some(is) if is.has_earlier_value => Outcome::Same,
            _ if options.drops_leases => Outcome::WithoutLease,
            _ => Outcome::LeaseGone,
        };
        Ok((outcome, put.into()))
    }

    async fn has_changed(&self, client: &Client, since: Option<i64>) -> Result<bool, Error> {
        match (since, &self.is) {
            (None, _) => Ok(false),
            (Some(since), Some(is)) => Ok(is.mod_revision > since),
            (Some(revision), None) => {
                let request = txn::get(self.key.clone()).at_revision(revision).count_only();
                Ok(client.range(request.into()).await?.count > 0)
            }
        }
    }
}
