//! Reads and proposals of permitted requests.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use kvorum_auth::AuthError;
use kvorum_consensus::{MilestoneRecorder, ProposeError};
use kvorum_machine::{CommandError, PartialReply, Reply};
use kvorum_mvcc::View;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;

use super::permit::Permit;
use super::shared::Context;
use crate::api::components::Telemetry;
use crate::api::errors::CallError;
use crate::limits::alerts::Limit;
use crate::telemetry::traces::{self, Trace};

/// The most attempts to propose a command, if the auth state changes each time before it is applied.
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

    /// Proposes a request whose reply has few values or none.
    pub(crate) async fn propose(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<Reply, CallError> {
        let PartialReply { reply, reads } = self.propose_deferred(permit, kind, request).await?;
        let Some(reads) = reads else { return Ok(reply) };
        let view = reads.view().clone();
        let complete = move |view: &View| reads.complete(view, reply.clone());
        self.read(view, false, complete).await.map_err(CallError::after_write)
    }

    /// Proposes a request, encoded as the client sent it. The caller reads the values of the reply.
    pub(crate) async fn propose_deferred(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<PartialReply, CallError> {
        if self.relay.is_armed() {
            return Box::pin(self.propose_anywhere(permit, kind, request)).await;
        }
        self.propose_here(permit, kind, request).await
    }

    /// Proposes a request to this cluster's log.
    pub(super) async fn propose_here(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<PartialReply, CallError> {
        if permit.is_open() {
            return self.propose_once(permit, kind, request).await;
        }
        Box::pin(self.propose_checked(permit, kind, request)).await
    }

    /// Proposes a request, and retries if the auth state has changed between the permission check and the apply.
    async fn propose_checked(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<PartialReply, CallError> {
        let old = CallError::from(AuthError::OldRevision);
        let mut permit = permit.for_changes(self)?;
        for _ in 1..PROPOSALS_MAX {
            // The command was refused as a whole, so it may be proposed again.
            match self.propose_once(&permit, kind, request.clone()).await {
                Err(error) if error == old => permit = self.checker().renew(&permit)?,
                answered => return answered,
            }
        }
        self.propose_once(&permit, kind, request).await
    }

    async fn propose_once(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<PartialReply, CallError> {
        let bytes = request.len().saturating_add(REQUEST_OVERHEAD_BYTES);
        if bytes > self.config.clients.limits.max_request_bytes {
            return Err(EtcdError::RequestTooLarge.into());
        }
        let Telemetry { metrics, tracer, doctor, .. } = &self.telemetry;
        let since = Instant::now();
        let _pending = metrics.events.propose();
        let _write = self.resources.busy_poll.as_ref().map(|polling| polling.begin_write(since));
        let outcome = match tracer.as_ref().and_then(|_| traces::current()) {
            None => self.member.0.propose_command(permit.sender(), kind, request, None).await,
            // Boxed, to keep the tasks of other writes small.
            Some(trace) => Box::pin(self.propose_traced(&trace, permit, kind, request)).await,
        };
        metrics.operations.requests.count_proposed(kind, since, outcome.is_ok());
        if outcome.is_err() {
            metrics.events.proposals_failed.increment();
        }
        if matches!(outcome, Err(ProposeError::TooManyRequests)) {
            metrics.limits.reached(Limit::Proposals, || "all");
        }
        if let Err(ProposeError::Command(CommandError::QuotaExceeded(excess))) = &outcome {
            doctor.observe_excess(excess);
        }
        Ok(outcome?)
    }

    async fn propose_traced(
        &self,
        trace: &Trace,
        permit: &Permit,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<PartialReply, ProposeError> {
        let began = SystemTime::now();
        let milestones = Arc::<MilestoneRecorder>::default();
        let member = &self.member.0;
        let outcome =
            member.propose_command(permit.sender(), kind, request, Some(milestones.clone())).await;
        trace.add_write(began, milestones.read());
        outcome
    }
}
