//! The undo of one key.

use bytes::Bytes;
use kvorum_client::api::etcdserverpb::RequestOp;
use kvorum_client::api::mvccpb::KeyValue;
use kvorum_client::{Client, Error, txn};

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
            (Outcome::Same, _) => "unchanged",
        }
    }
}

/// A key that differs from its earlier state.
pub struct Step {
    key: Bytes,
    was: Option<KeyValue>,
    is: Option<KeyValue>,
}

impl Step {
    pub fn between(was: Option<KeyValue>, is: Option<KeyValue>) -> Option<Step> {
        let content = |it: &Option<KeyValue>| it.as_ref().map(|it| (it.value.clone(), it.lease));
        let key = was.as_ref().or(is.as_ref())?.key.clone();
        (content(&was) != content(&is)).then_some(Step { key, was, is })
    }

    pub async fn run(self, client: &Client, options: Options) -> (Bytes, Result<Outcome, Error>) {
        (self.key.clone(), self.carry_out(client, options).await)
    }

    async fn carry_out(&self, client: &Client, options: Options) -> Result<Outcome, Error> {
        let (mut outcome, write) = self.choose(client, options).await?;
        if outcome.is_write() && self.has_changed(client, options.unchanged_since).await? {
            outcome = Outcome::Changed;
        }
        if options.writes && outcome.is_write() {
            let seen = txn::key(self.key.clone())
                .is_at_revision(self.is.as_ref().map_or(0, |is| is.mod_revision));
            if !txn::when(seen).then(write).commit(client).await?.succeeded {
                outcome = Outcome::Changed;
            }
        }
        Ok(outcome)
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
            Some(is) if is.value == was.value => Outcome::Same,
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
