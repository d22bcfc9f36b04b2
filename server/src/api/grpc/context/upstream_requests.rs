//! Passes requests on to the etcd that this cluster follows, so that a client may call either side.
//!
//! | request | while the cluster follows |
//! |---|---|
//! | writes, compactions, leases, users | go to the etcd as they came, and are answered once their revision is applied here |
//! | reads of keys | wait for the etcd's revision, and are answered here; with authentication they go to the etcd |
//! | locks, elections | wait here, and their writes go to the etcd: so a waiting call survives a take-over |
//! | changes of quotas, sums of keys and leases | are refused |
//! | watches, members, maintenance | are answered here, with the etcd's permission (`upstream_check.rs`) |
//!
//! `dispatch/migration.rs` routes the requests of clients, and `permitted_call.rs` the writes of locks and elections.
//!
//! A write is sent again only if it was certainly not applied: it found no connection, or the etcd was fenced.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_client::retry::Class;
use kvorum_client::{Client, Error};
use kvorum_machine::{AlarmKind, MachineReader, Reply};
use kvorum_proto::api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::{CompactionRequest, ResponseHeader};
use kvorum_types::LeaseId;
use prost::Message;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;
use tracing::warn;

use super::access_rules::{Access, Keys};
use super::permit::{Origin, Permit};
use super::state::Context;
use crate::api::errors::CallError;
use crate::api::grpc::wire::decode::decode;
use crate::migration::relay::{
    Phase, Upstream, UpstreamSlot, is_migration_alarm, phase_of, revision_request, wait_until,
};

/// Time limit for a request that waits through a pause. A pause is shorter, unless the cluster has lost its quorum.
const PAUSE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Time for which a request is tried again at an etcd that cannot take it, and the delay between attempts.
const RETRY_TIME_MAX: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// Time limit for the etcd's answer to a write. It has a shorter one of its own for most.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time limit for a revision of the etcd to be applied here.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(7);
/// Maximum number of attempts to route a write, if the phase changes each time before it is applied.
pub(crate) const ROUTINGS_MAX: usize = 8;

/// The first byte of a response that begins with its header: field 1, with a length.
const HEADER_TAG: u8 = 0x0a;

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The rule for relaying the requests of a method to the etcd.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Relayed {
    /// This member always answers them.
    Never,
    /// Only while the etcd has authentication enabled.
    ReadWithAuth,
    Read,
    Write,
    /// A read that an etcd lacks, and whose answer depends on the user's permissions. Only the etcd knows those.
    RefusedRead,
    /// A change that an etcd lacks, and that could make this cluster refuse the etcd's writes. Also refused in a pause.
    RefusedWrite,
}

/// A request for the etcd.
#[derive(Clone, Copy)]
pub(super) struct Forward<'a> {
    pub(super) origin: Origin<'a>,
    pub(super) path: &'static str,
    pub(super) access: Access,
    pub(super) class: Class,
    pub(super) request: &'a Bytes,
}

/// The failure of one attempt at the etcd.
pub(super) enum Failure {
    /// The request was not applied, and may be sent again.
    Unapplied(CallError),
    Final(CallError),
}

/// The first field of every response.
#[derive(Message)]
struct AnyResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

impl Context {
    /// The phase of the migration, as far as this member has applied it.
    pub(crate) fn phase(&self) -> Phase {
        match self.relay.is_armed() {
            true => phase_of(self.member.0.reader()),
            false => Phase::default(),
        }
    }

    /// True if this member passes requests on to an etcd, or is about to.
    pub(crate) fn has_upstream(&self) -> bool {
        !matches!(self.relay.upstream(), UpstreamSlot::Missing)
    }

    /// Passes a client's request on, and returns the etcd's response. None: this member answers it.
    pub(crate) async fn relay(
        &self,
        path: &'static str,
        access: Access,
        relayed: Relayed,
        origin: Origin<'_>,
        request: &Bytes,
    ) -> Result<Option<Bytes>, CallError> {
        let class = match relayed {
            // The handler refuses it.
            _ if self.refuses_as_learner() => return Ok(None),
            // An operator can log in at a member that was started without its etcd.
            _ if access == Access::Open && !self.has_upstream() => return Ok(None),
            Relayed::Never | Relayed::RefusedRead | Relayed::RefusedWrite => return Ok(None),
            Relayed::ReadWithAuth => match self.upstream_auth_state().await {
                Some((_, auth_state)) if auth_state.is_enabled() => Class::Repeatable,
                Some(_) | None => return Ok(None),
            },
            Relayed::Read => Class::Repeatable,
            Relayed::Write => Class::Once,
        };
        // Go's client logs in with its last token, which may be this cluster's. etcd 3.4 refuses the login then.
        let origin = if path == AUTHENTICATE { Origin::Nobody } else { origin };
        let response = self.forward(Forward { origin, path, access, class, request }).await?;
        if let (Some(_), Class::Once, UpstreamSlot::Ready(upstream)) =
            (&response, class, self.relay.upstream())
            && path.starts_with("/etcdserverpb.Auth/")
        {
            // If the refresh fails, the next poll reads the auth state.
            drop(upstream.refresh_auth_state().await);
        }
        Ok(response.map(|response| self.with_own_ids(response)))
    }

    /// Puts this member's ids and term into the header of the etcd's response. Some clients take another cluster id for a
    /// fault.
    fn with_own_ids(&self, response: Bytes) -> Bytes {
        let Some(mut rest) = response.strip_prefix(&[HEADER_TAG]) else { return response };
        let Ok(header) = ResponseHeader::decode_length_delimited(&mut rest) else {
            return response;
        };
        let mut own = AnyResponse { header: self.header(header.revision) }.encode_to_vec();
        own.extend_from_slice(rest);
        own.into()
    }

    /// Passes a write of a lock or an election on, and returns the etcd's reply. None: this member proposes it.
    pub(super) async fn relay_command(
        &self,
        permit: &Permit,
        kind: CommandKind,
        request: &Bytes,
    ) -> Result<Option<Reply>, CallError> {
        let (path, access) = method_of(kind);
        let origin = permit.origin();
        let forward = Forward { origin, path, access, class: Class::Once, request };
        self.forward(forward).await?.map(|response| reply_of(kind, &response)).transpose()
    }

    /// True if the alarm of a migration has refused a write, because the phase changed after the write was routed to this
    /// cluster. Nothing of the write was applied, so it may be routed again.
    pub(crate) fn is_refused_by_migration(&self, error: &CallError) -> bool {
        matches!(error, CallError::Etcd(EtcdError::Corrupt))
            && self.relay.is_armed()
            && !self.is_corrupt()
    }

    /// Renews a lease at the etcd, and returns its TTL. None: this member renews it.
    pub(super) async fn renew_upstream(
        &self,
        permit: &Permit,
        id: LeaseId,
    ) -> Result<Option<i64>, CallError> {
        let request = &LeaseKeepAliveRequest { id: id.0 }.encode_to_vec().into();
        let origin = permit.origin();
        let access = Access::Keys(Keys::Renewed);
        let forward =
            Forward { origin, path: KEEP_ALIVE, access, class: Class::Repeatable, request };
        let response = self.at_upstream(forward.class, |upstream| self.send(upstream, forward));
        let renewed = response.await?.map(|it| decode::<LeaseKeepAliveResponse>(&it));
        Ok(renewed.transpose()?.map(|renewed| renewed.ttl))
    }

    /// Returns once every write that the etcd has acknowledged is applied here. Call it after a read barrier.
    pub(super) async fn upstream_barrier(&self) -> Result<(), CallError> {
        let ask = |upstream: Arc<Upstream>| async move {
            let found = upstream.client.range(revision_request(false)).await;
            found.map_err(|error| Failure::of(error, Class::Repeatable))
        };
        let Some(found) = self.at_upstream(Class::Repeatable, ask).await? else { return Ok(()) };
        let revision = found.header.map_or(0, |header| header.revision);
        match self.catch_up(|state| state.store().revision() >= revision).await {
            true => Ok(()),
            false => Err(EtcdError::Timeout.into()),
        }
    }

    /// Sends a request to the etcd, and waits until its effect is applied here. None: this cluster follows no etcd.
    async fn forward(&self, forward: Forward<'_>) -> Result<Option<Bytes>, CallError> {
        let response = self.at_upstream(forward.class, |upstream| self.send(upstream, forward));
        let Some(response) = response.await? else { return Ok(None) };
        let revision = decode::<AnyResponse>(&response)?.header.map_or(0, |it| it.revision);
        let compacted = match forward.path {
            COMPACT => decode::<CompactionRequest>(forward.request)?.revision,
            _ => i64::MIN,
        };
        // A timeout is ignored: the etcd has executed the request, even if this member lags.
        self.catch_up(|state| {
            state.store().revision() >= revision && state.store().compact_revision() >= compacted
        })
        .await;
        Ok(Some(response))
    }

    /// One attempt to send a request.
    async fn send(&self, upstream: Arc<Upstream>, forward: Forward<'_>) -> Result<Bytes, Failure> {
        let Forward { path, class, request, .. } = forward;
        let (client, has_certificate): (Client, bool) = self.sender(&upstream, forward).await?;
        let client =
            if class == Class::Once { client.with_timeout(WRITE_TIME_MAX) } else { client };
        match client.call_encoded(path, class, request.clone()).await {
            // Authentication was enabled after the auth state was read.
            Err(Error::Etcd(EtcdError::UserEmpty)) if has_certificate => {
                drop(upstream.refresh_auth_state().await);
                Err(Failure::Unapplied(EtcdError::UserEmpty.into()))
            }
            answer => answer.map_err(|error| Failure::of(error, class)),
        }
    }

    /// Runs `ask` at the etcd, after any pause. None: this cluster follows no etcd, so the member answers itself.
    pub(super) async fn at_upstream<T, F>(
        &self,
        class: Class,
        ask: impl Fn(Arc<Upstream>) -> F,
    ) -> Result<Option<T>, CallError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let must_wait =
            |phase: Phase| phase.is_paused && (phase.is_replaying || class == Class::Once);
        let deadline = Instant::now() + PAUSE_WAIT_MAX;
        let mut failing_since = None;
        loop {
            if self.phase().is_migrating() {
                // A member that lags would otherwise ask an etcd that the cluster has taken over from.
                self.read_barrier().await?;
            }
            let phase = self.phase();
            if must_wait(phase) {
                let is_over = |state: &MachineReader| !must_wait(phase_of(state));
                let resumed = timeout_at(deadline, wait_until(&self.member.0, is_over)).await;
                if !resumed.map_err(|_| EtcdError::Timeout)? {
                    return Err(EtcdError::Stopped.into());
                }
                failing_since = None;
                continue;
            }
            if !phase.is_replaying {
                return Ok(None);
            }
            let error = match self.relay.upstream() {
                UpstreamSlot::Missing => return Err(self.record_missing_upstream()),
                UpstreamSlot::Pending => CallError::NoUpstream,
                UpstreamSlot::Ready(upstream) => match ask(upstream).await {
                    Ok(answer) => return Ok(Some(answer)),
                    Err(Failure::Final(error)) => return Err(error),
                    Err(Failure::Unapplied(error)) => error,
                },
            };
            let since = *failing_since.get_or_insert_with(Instant::now);
            // After a phase change the request gets another attempt, since this cluster may answer it now.
            if since.elapsed() > RETRY_TIME_MAX && self.phase() == phase {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until the applied state meets a condition. False if that takes too long.
    async fn catch_up(&self, is_met: impl Fn(&MachineReader) -> bool) -> bool {
        timeout(CATCH_UP_TIME_MAX, wait_until(&self.member.0, is_met)).await.unwrap_or(false)
    }

    /// True if a CORRUPT alarm is active that is not the marker of a migration phase.
    fn is_corrupt(&self) -> bool {
        let alarms = self.reader().alarms();
        alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt && !is_migration_alarm(alarm))
    }

    fn record_missing_upstream(&self) -> CallError {
        if let Some(suppressed) = self.telemetry.warnings.pass("no upstream") {
            warn!(
                member = %self.member_id,
                suppressed,
                "the cluster is in a live migration from an etcd that this member does not know, so it refuses writes and linearizable reads: \
                 start it with `kvorum migrate --from URL`"
            );
        }
        CallError::NoUpstream
    }
}

impl Failure {
    /// The failure of a call at the etcd, with the error for the client.
    pub(super) fn of(error: Error, class: Class) -> Failure {
        let error = match error {
            Error::Unreachable { .. } => return Failure::Unapplied(CallError::NoUpstream),
            Error::Etcd(EtcdError::Corrupt) => {
                return Failure::Unapplied(EtcdError::Corrupt.into());
            }
            Error::Etcd(named) => named.into(),
            Error::InvalidToken => EtcdError::InvalidAuthToken.into(),
            Error::Status(status) if std::error::Error::source(&status).is_none() => {
                CallError::Upstream { code: status.code(), message: status.message().to_owned() }
            }
            // The answer was lost.
            _ => EtcdError::Timeout.into(),
        };
        match class {
            Class::Repeatable if error.code() == Code::Unavailable => Failure::Unapplied(error),
            _ => Failure::Final(error),
        }
    }
}

/// The method that makes a command of a lock or an election at the etcd, and the access that it needs.
fn method_of(kind: CommandKind) -> (&'static str, Access) {
    match kind {
        CommandKind::DeleteRange => {
            ("/etcdserverpb.KV/DeleteRange", Access::Keys(Keys::DeleteRange))
        }
        CommandKind::Txn => ("/etcdserverpb.KV/Txn", Access::Keys(Keys::Txn)),
        CommandKind::LeaseGrant => ("/etcdserverpb.Lease/LeaseGrant", Access::AnyUser),
        CommandKind::LeaseRevoke => {
            ("/etcdserverpb.Lease/LeaseRevoke", Access::Keys(Keys::Revoked))
        }
        _ => unreachable!("{kind:?} is not passed on"),
    }
}

/// The etcd's response as the reply to a command.
fn reply_of(kind: CommandKind, response: &Bytes) -> Result<Reply, CallError> {
    Ok(match kind {
        CommandKind::DeleteRange => Reply::DeleteRange(decode(response)?),
        CommandKind::Txn => Reply::Txn(decode(response)?),
        CommandKind::LeaseGrant => Reply::LeaseGrant(decode(response)?),
        CommandKind::LeaseRevoke => {
            Reply::LeaseRevoke { response: decode(response)?, was_empty: false }
        }
        _ => unreachable!("{kind:?} is not passed on"),
    })
}
