//! Reads, proposals and lease renewals of permitted requests.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use kvorum_consensus::{MilestoneRecorder, ProposeError};
use kvorum_machine::{CommandError, PartialReply};
use kvorum_mvcc::View;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_types::LeaseId;

use super::permit::Permit;
use super::state::Context;
use crate::api::components::Telemetry;
use crate::api::errors::CallError;
use crate::limits::alerts::Limit;
use crate::limits::fairness::Client;
use crate::telemetry::traces::{self, Trace};

/// Maximum number of attempts to propose a command, if the auth state changes each time before it is applied.
const PROPOSALS_MAX: usize = 8;
/// Bytes that etcd adds to a request in its log; they count towards the request limit.
const REQUEST_OVERHEAD_BYTES: usize = 18;

impl Context {
    /// A view of the newest keys applied here, for a request that is still permitted.
    pub(crate) fn view(&self, permit: &Permit) -> Result<View, CallError> {
        // The view comes first: the auth state is then not older than its keys.
        let view = self.member.0.reader().store().view();
        permit.confirm(self)?;
        Ok(view)
    }

    /// Proposes a request to this cluster's log, encoded as the client sent it, and waits for its outcome. Every command
    /// of a call goes through here.
    ///
    /// The request first waits for the turn of `client`; an administrative command names none, so that it passes a queue
    /// of writes. The reply of a put, a delete or a transaction lacks its values, which the caller reads.
    pub(crate) async fn propose(
        &self,
        permit: &Permit,
        client: Option<&Client>,
        kind: CommandKind,
        mut request: Bytes,
    ) -> Result<PartialReply, CallError> {
        let _turn = match client {
            Some(client) => Some(self.turns.write(client, request.len()).await?),
            None => None,
        };
        let mut permit = permit.for_changes(self)?;
        // The apply refuses a write of keys after any change of the auth state. Other commands get that check only from cluster
        // version 5 on, so theirs is repeated as late as possible.
        use CommandKind::{DeleteRange, LeaseRevoke, Put, Txn};
        if !matches!(kind, Put | DeleteRange | Txn | LeaseRevoke) {
            permit.confirm(self)?;
        }
        let bytes = request.len().saturating_add(REQUEST_OVERHEAD_BYTES);
        if bytes > self.config.clients.limits.max_request_bytes {
            return Err(EtcdError::RequestTooLarge.into());
        }

        let Telemetry { metrics, tracer, .. } = &self.telemetry;
        let mut retries = 1..PROPOSALS_MAX;
        loop {
            // Only a request that was checked against an auth state is proposed again, so no other needs a copy.
            let may_retry = !permit.is_open() && retries.next().is_some();
            let copy = may_retry.then(|| request.clone());
            let since = Instant::now();
            let _pending = metrics.events.propose();
            let _write = self.resources.busy_poll.as_ref().map(|it| it.begin_write(since));
            let trace = tracer.as_ref().and_then(|_| traces::current()).map(TracedWrite::begin);
            let milestones = trace.as_ref().map(|trace| trace.milestones.clone());

            let outcome =
                self.member.0.propose_command(permit.sender(), kind, request, milestones).await;

            if let Some(trace) = trace {
                trace.end();
            }
            self.count_proposal(kind, since, outcome.as_ref().err());
            match (outcome.map_err(CallError::from), copy) {
                // The auth state has changed between the check and the apply. The command was refused as a whole, so
                // it is checked and proposed again.
                (Err(CallError::Etcd(EtcdError::AuthOldRevision)), Some(copy)) => {
                    permit = self.checker().renew(&permit)?;
                    request = copy;
                }
                (outcome, _) => return outcome,
            }
        }
    }

    /// Records a proposal that began at `since` in the metrics, and for the doctor.
    fn count_proposal(&self, kind: CommandKind, since: Instant, error: Option<&ProposeError>) {
        let Telemetry { metrics, doctor, .. } = &self.telemetry;
        metrics.operations.requests.count_proposed(kind, since, error.is_none());
        let Some(error) = error else { return };
        metrics.events.proposals_failed.increment();
        match error {
            ProposeError::TooManyRequests => metrics.limits.reached(Limit::Proposals, || "all"),
            ProposeError::Command(CommandError::QuotaExceeded(excess)) => {
                doctor.observe_excess(excess);
            }
            _ => {}
        }
    }
}

/// A proposal of a call that is traced.
struct TracedWrite {
    trace: Arc<Trace>,
    began: SystemTime,
    milestones: Arc<MilestoneRecorder>,
}

impl TracedWrite {
    fn begin(trace: Arc<Trace>) -> TracedWrite {
        TracedWrite { trace, began: SystemTime::now(), milestones: Arc::default() }
    }

    /// Adds the stages that the proposal has reached to the trace.
    fn end(self) {
        self.trace.add_write(self.began, self.milestones.read());
    }
}

impl Context {
    /// Keeps a lease alive, on the side of a live migration that has its deadline. Returns its TTL in seconds, 0 if the
    /// lease does not exist.
    pub(crate) async fn renew(&self, permit: &Permit, id: LeaseId) -> Result<i64, CallError> {
        if self.relay.is_armed()
            && let Some(ttl) = Box::pin(self.renew_upstream(permit, id)).await?
        {
            return Ok(ttl);
        }
        let permit = permit.for_changes(self)?;
        // A renewal does not go through the log, so it is checked like a serializable read. Without users it does not wait for a
        // member that catches up, because the lease could expire meanwhile.
        if !self.is_open() {
            self.admit_read(true).await?;
            permit.confirm(self)?;
        }
        Ok(self.count_renewal(self.member.keep_alive(&permit, id).await?))
    }

    /// Keeps a lease alive if that is possible without waiting.
    pub(crate) fn renew_now(&self, permit: &Permit, id: LeaseId) -> Option<i64> {
        self.member.keep_alive_now(permit, id).map(|ttl| self.count_renewal(ttl))
    }

    /// Counts a renewed lease; a `ttl` of 0 means that the lease does not exist.
    fn count_renewal(&self, ttl: i64) -> i64 {
        if ttl > 0 {
            self.telemetry.metrics.operations.renewed.increment();
        }
        ttl
    }
}
