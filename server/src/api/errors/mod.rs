//! The single place where errors become gRPC statuses.
//!
//! etcd's own errors and texts are in [`EtcdError`]; errors without a name there have their text here. Clients
//! recognise an error by its text, so every text is etcd's, or that of Go's gRPC library.
//!
//! Two errors are sent with another code than the table has: etcd's servers send them as `Unknown` by accident, clients
//! rely on that, and find the code of the table again by the text.

mod conversions;

use kvorum_catalog::TimeError;
use kvorum_proto::errors::EtcdError;
use tonic::{Code, Status};

use super::auth;
use crate::limits::memory::Shortage;
use crate::migration::relay::Refusal;

/// Response header with the reason for an error, where etcd's text says less.
pub(crate) const REASON: &str = "kvorum-reason";

/// Error of a call. `Display` is the text sent to the client.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum CallError {
    /// An error that etcd has a name for.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// RangeStream with a sort order other than ascending by key.
    #[error("RangeStream does not support custom sort orders")]
    StreamSortOrder,
    /// RangeStream with a revision filter.
    #[error("RangeStream does not support revision filters")]
    StreamRevisionFilter,
    /// A health check for an unknown service.
    #[error("unknown service")]
    HealthUnknown,
    /// An error from an underlying service, for example of the KV service behind a lock. As in etcd, sent as `Unknown`
    /// with its original text.
    #[error(transparent)]
    Relayed(Box<CallError>),
    /// The lease expired while the call waited for the lock.
    #[error("mutex: session is expired")]
    SessionExpired,
    /// Proclaim or Resign without a leader key.
    #[error("\"leader\" field must be provided")]
    LeaderKeyMissing,
    /// The election has no leader.
    #[error("election: no leader")]
    ElectionNoLeader,
    /// The leader key is not, or no longer, the current leader's.
    #[error("election: not leader")]
    ElectionNotLeader,
    /// A Downgrade with an unknown action.
    #[error("etcdserver: unknown method")]
    UnknownMethod,
    /// The other member did not become leader in time. etcd's servers send it as `Unknown`.
    #[error("etcdserver: request timed out, leader transfer took too long")]
    LeaderTransferTimedOut,
    /// A defragmentation is incomplete, mostly for lack of disk space.
    #[error("etcdserver: not defragmented: {0}")]
    NotDefragmented(String),
    /// A backup was refused or aborted to protect the member and its other clients.
    #[error("etcdserver: {error}")]
    NoBackup { error: String, is_too_slow: bool },
    /// The state does not continue the backup since which an increment was requested.
    #[error("etcdserver: {0}")]
    NoIncrement(String),
    /// No revision is known for a time.
    #[error("etcdserver: {0}")]
    TimeUnknown(TimeError),
    /// The limit on alarms for ids that are not members is reached.
    #[error("etcdserver: too many alarms")]
    TooManyAlarms,
    /// A write would exceed the quota of a prefix or the leases of a user, or there are too many quotas.
    #[error("etcdserver: {0}")]
    Quota(String),
    /// The prefix has no quota to delete.
    #[error("etcdserver: this prefix has no quota")]
    QuotaNotFound,
    /// The call is not served during a live migration.
    #[error("etcdserver: this call is not served during a live migration")]
    WhileMigrating,
    /// An observer has had no leader for a while. Unlike `no leader`, this makes etcd's clients resume their watches.
    #[error("etcdserver: this observer is cut off from its cluster")]
    ObserverCutOff,
    /// The limit on open watch streams is reached.
    #[error("etcdserver: too many watch streams")]
    TooManyWatchStreams,
    /// A member is too old for this command, or has not reported its version.
    #[error("etcdserver: {0}")]
    MemberTooOld(String),
    /// The process is at its memory limit, and the request needs much memory or writes keys. Clients get etcd's text
    /// for an overloaded server; the reason is in the [`REASON`] header.
    #[error("etcdserver: too many requests")]
    NoMemory(Shortage),
    /// The JSON gateway has no memory for a whole response. Its request may have been applied.
    #[error(
        "the response is too large for the JSON gateway at this memory limit; the request may have been applied"
    )]
    ResponseTooLarge(Shortage),
    /// A write was forwarded to the leader, which is at its memory limit.
    #[error("etcdserver: too many requests")]
    LeaderHasNoMemory,
    /// The embedding program owns the allocator, so the member cannot read or set it.
    #[error(
        "the member runs inside of a program whose allocator is its own: memory settings can be neither read nor \
         changed"
    )]
    ForeignAllocator,
    /// An invalid memory setting, an unknown format of a backup, or an unknown privilege.
    #[error("{0}")]
    BadSetting(String),
    /// A profile was requested, but the process was started without a profiler.
    #[error("{0}")]
    NoProfiler(String),
    /// A valid memory setting that could not be applied.
    #[error("{0}")]
    NotSet(String),
    /// The client's deadline has passed.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// The request or response message is invalid.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// The path names no method that is served.
    #[error(transparent)]
    Method(#[from] MethodError),
    /// An external identity is refused. The reason is for the logs, and the client gets one of etcd's errors.
    #[error("{}", .0.for_client())]
    Unidentified(Box<auth::Refusal>),
    /// A password for a user that has none. Without etcd's prefix, and `Unknown`, as etcd's servers send it.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// A member without a private key was asked for a token.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnlyKey,
    /// A new password is longer than bcrypt can tell apart.
    #[error("bcrypt: password length exceeds 72 bytes")]
    PasswordTooLong,
    /// Users, roles and permissions have reached their limit.
    #[error("etcdserver: users, roles and permissions need too much memory")]
    RulesTooLarge,
    /// The request was not sent to the etcd that the cluster follows. After exactly this text, Go's client sends any
    /// request to its next endpoint.
    #[error("there is no connection available")]
    NoUpstream,
    /// A member with autopilot has not joined its cluster yet. The text is that of [`CallError::NoUpstream`], for its effect.
    #[error("there is no connection available")]
    Joining,
    /// An error of the etcd that the cluster follows, which has no name in its API.
    #[error("{message}")]
    Upstream { code: Code, message: String },
    /// Users or roles have changed, and a watcher's user is known only to the etcd that the cluster has taken over from.
    #[error("etcdserver: users or roles have changed, watch again")]
    AuthStateChanged,
    /// A snapshot or a hash was asked of a member that has users, and no quorum to confirm them.
    #[error(
        "etcdserver: no quorum confirms that this member's users and roles are up to date: ask another member, or stop \
         this one and save its data with `kvorum snapshot salvage`"
    )]
    AuthStateUnconfirmed,
    /// An order of `kvorum migrate back` was not carried out.
    #[error(transparent)]
    Migration(#[from] Refusal),
    /// The call needs a corrupt record of which no member has a copy.
    #[error("etcdserver: data loss: {0}")]
    DataLoss(String),
    /// The call needs a corrupt record that is not repaired yet. Another member, or a later call, may succeed.
    #[error("etcdserver: {0}")]
    Unmended(String),
    /// The progress of a check of the disk was requested, and there is none.
    #[error("etcdserver: no check of the disk has begun since this member started")]
    NoDiskCheck,
    /// A call about the backup location has failed.
    #[error("etcdserver: {0}")]
    Location(#[from] crate::doctor::LocationError),
    /// A bug: a handler panicked, or got a reply of the wrong type.
    #[error("etcdserver: internal error")]
    Internal,
}

/// Errors of a message, with the texts of Go's gRPC library.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum MessageError {
    /// The announced length is over the server's limit.
    #[error("grpc: received message larger than max ({bytes} vs. {bytes_max})")]
    ReceivedTooLarge { bytes: usize, bytes_max: usize },
    /// The response is longer than a gRPC message can be.
    #[error("grpc: trying to send message larger than max ({bytes} vs. {bytes_max})")]
    ReplyTooLarge { bytes: usize, bytes_max: usize },
    /// The stream ended inside a message.
    #[error("unexpected EOF")]
    UnexpectedEnd,
    /// The stream ended without a message.
    #[error("cardinality violation: received no request message from non-client-streaming RPC")]
    Missing,
    /// A second message in a call that takes one.
    #[error(
        "cardinality violation: received multiple request messages for non-client-streaming RPC"
    )]
    Second,
    /// The compression flag of the prefix is neither 0 nor 1.
    #[error("grpc: received unexpected payload format {0}")]
    UnknownFormat(u8),
    /// The message is compressed with this unsupported encoding.
    #[error("grpc: Decompressor is not installed for grpc-encoding {0:?}")]
    Compressed(String),
    /// The compressed data is invalid.
    #[error("grpc: failed to decompress the received message: {0}")]
    NotDecompressed(String),
    /// The decompressed message is over the server's limit.
    #[error("grpc: received message after decompression larger than max {bytes_max}")]
    DecompressedTooLarge { bytes_max: usize },
    /// The message is compressed, but no encoding is named.
    #[error("grpc: compressed flag set with identity or empty encoding")]
    CompressedUnnamed,
    /// The message does not decode as the request type.
    #[error("grpc: error unmarshalling request: {0}")]
    Undecodable(String),
    /// The `grpc-timeout` header is malformed.
    #[error("malformed grpc-timeout: {0}")]
    MalformedTimeout(String),
    /// The connection failed while the message was being read.
    #[error("transport is closing")]
    ConnectionFailed,
}

/// Errors of a call's path.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum MethodError {
    /// The service is unknown.
    #[error("unknown service {0}")]
    UnknownService(String),
    /// The service has no such method.
    #[error("unknown method {method} for service {service}")]
    UnknownMethod { service: String, method: String },
    /// The path is not of the form `/service/method`.
    #[error("malformed method name: {0:?}")]
    Malformed(String),
}

impl CallError {
    pub(crate) fn bad_setting(error: &dyn std::error::Error) -> CallError {
        CallError::BadSetting(error.to_string())
    }

    /// The value of the [`REASON`] header, if the error has one.
    fn reason(&self) -> Option<String> {
        match self {
            CallError::NoMemory(shortage) | CallError::ResponseTooLarge(shortage) => {
                Some(format!("memory: {shortage}"))
            }
            CallError::NoUpstream => {
                Some("migration: this member cannot reach the etcd that accepts writes".to_owned())
            }
            CallError::LeaderHasNoMemory => Some("memory: the leader is at its limit".to_owned()),
            _ => None,
        }
    }

    /// The error for a write that was applied and whose response cannot be made. It must not look like a refusal.
    pub(crate) fn after_write(self) -> CallError {
        match self {
            CallError::Etcd(EtcdError::Stopped) | CallError::Internal | CallError::Message(_) => {
                self
            }
            CallError::DataLoss(what) => {
                CallError::DataLoss(format!("the write was applied, but {what}"))
            }
            _ => EtcdError::Timeout.into(),
        }
    }

    /// Wraps the error of a service behind a lock or an election, which etcd's servers send as `Unknown`.
    pub(crate) fn relayed(self) -> CallError {
        match self {
            CallError::Relayed(_) | CallError::DataLoss(_) => self,
            error => CallError::Relayed(Box::new(error)),
        }
    }

    /// The gRPC code sent to the client.
    pub(crate) fn code(&self) -> Code {
        match self {
            CallError::Etcd(error) => code_sent(*error),
            CallError::Unidentified(refusal) => code_sent(refusal.for_client()),
            CallError::StreamSortOrder
            | CallError::StreamRevisionFilter
            | CallError::WhileMigrating
            | CallError::Method(_)
            | CallError::Message(MessageError::Compressed(_)) => Code::Unimplemented,
            CallError::Relayed(_)
            | CallError::UnknownMethod
            | CallError::LeaderTransferTimedOut
            | CallError::SessionExpired
            | CallError::LeaderKeyMissing
            | CallError::ElectionNoLeader
            | CallError::ElectionNotLeader
            | CallError::NoMemory(_)
            | CallError::ResponseTooLarge(_)
            | CallError::LeaderHasNoMemory
            | CallError::NoPasswordUser
            | CallError::VerifyOnlyKey
            | CallError::PasswordTooLong => Code::Unknown,
            CallError::ForeignAllocator
            | CallError::NoIncrement(_)
            | CallError::NoProfiler(_)
            | CallError::NoDiskCheck
            | CallError::Location(_)
            | CallError::MemberTooOld(_) => Code::FailedPrecondition,
            CallError::BadSetting(_) => Code::InvalidArgument,
            CallError::HealthUnknown | CallError::TimeUnknown(_) | CallError::QuotaNotFound => {
                Code::NotFound
            }
            CallError::NoUpstream
            | CallError::Joining
            | CallError::ObserverCutOff
            | CallError::AuthStateChanged
            | CallError::AuthStateUnconfirmed
            | CallError::Unmended(_) => Code::Unavailable,
            CallError::DataLoss(_) => Code::DataLoss,
            CallError::Upstream { code, .. } => *code,
            CallError::Migration(Refusal::Unsupported) => Code::Unimplemented,
            CallError::Migration(Refusal::NotLeader | Refusal::Busy) => Code::Aborted,
            CallError::Migration(Refusal::Failed(_)) => Code::FailedPrecondition,
            CallError::DeadlineExceeded => Code::DeadlineExceeded,
            CallError::NoBackup { is_too_slow: true, .. } => Code::Aborted,
            CallError::NotDefragmented(_)
            | CallError::NoBackup { is_too_slow: false, .. }
            | CallError::TooManyAlarms
            | CallError::Quota(_)
            | CallError::RulesTooLarge
            | CallError::TooManyWatchStreams
            | CallError::Message(
                MessageError::ReceivedTooLarge { .. }
                | MessageError::DecompressedTooLarge { .. }
                | MessageError::ReplyTooLarge { .. },
            ) => Code::ResourceExhausted,
            // Its client has cancelled the call or is gone. etcd's alerts take other codes for failures of the member.
            CallError::Message(MessageError::ConnectionFailed) => Code::Cancelled,
            CallError::Message(_) | CallError::NotSet(_) | CallError::Internal => Code::Internal,
        }
    }
}

/// The code that etcd's servers send; for two errors it differs from the table's.
fn code_sent(error: EtcdError) -> Code {
    match error {
        EtcdError::RequestTooManyRequests | EtcdError::MemberNotEnoughStarted => Code::Unknown,
        other => other.code(),
    }
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Status {
        // A constant text is not copied.
        match error {
            CallError::Etcd(named) => Status::new(code_sent(named), named.message()),
            other => {
                let mut status = Status::new(other.code(), other.to_string());
                if let Some(reason) = other.reason().and_then(|reason| reason.parse().ok()) {
                    status.metadata_mut().insert(REASON, reason);
                }
                status
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_consensus::{
        LeaseError, MemberChangeError, ProposeError, ReadBarrierError, TransferError,
    };
    use kvorum_machine::{CommandError, RequestError};

    use super::*;

    fn sent(error: impl Into<CallError>) -> (i32, String) {
        let status = Status::from(error.into());
        (status.code() as i32, status.message().to_owned())
    }

    // Codes and texts are written out here instead of taken from the table under test.
    #[test]
    fn every_error_that_kv_can_raise_has_etcds_code_and_text() {
        use CommandError as C;
        use ProposeError as P;
        use ReadBarrierError as B;
        use RequestError as R;
        let cases: [(CallError, i32, &str); 29] = [
            (R::EmptyKey.into(), 3, "etcdserver: key is not provided"),
            (R::OperationUnset.into(), 3, "etcdserver: key not found"),
            (R::ValueProvided.into(), 3, "etcdserver: value is provided"),
            (R::LeaseProvided.into(), 3, "etcdserver: lease is provided"),
            (R::TooManyOps.into(), 3, "etcdserver: too many operations in txn request"),
            (R::DuplicateKey.into(), 3, "etcdserver: duplicate key given in txn request"),
            (R::InvalidSortOption.into(), 3, "etcdserver: invalid sort option"),
            (R::StreamSortOrder.into(), 12, "RangeStream does not support custom sort orders"),
            (R::StreamRevisionFilter.into(), 12, "RangeStream does not support revision filters"),
            (C::Compacted.into(), 11, "etcdserver: mvcc: required revision has been compacted"),
            (
                C::FutureRevision.into(),
                11,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (C::KeyNotFound.into(), 3, "etcdserver: key not found"),
            (C::LeaseNotFound.into(), 5, "etcdserver: requested lease not found"),
            (C::LeaseExists.into(), 9, "etcdserver: lease already exists"),
            (C::LeaseTtlTooLarge.into(), 11, "etcdserver: too large lease TTL"),
            (C::MemberNotFound.into(), 5, "etcdserver: member not found"),
            (C::Invalid(R::EmptyKey).into(), 3, "etcdserver: key is not provided"),
            (P::TooManyRequests.into(), 2, "etcdserver: too many requests"),
            (P::NoSpace.into(), 8, "etcdserver: mvcc: database space exceeded"),
            (P::Timeout.into(), 14, "etcdserver: request timed out"),
            (
                P::TimeoutLeaderFailed.into(),
                14,
                "etcdserver: request timed out, possibly due to previous leader failure",
            ),
            (
                P::TimeoutConnectionLost.into(),
                14,
                "etcdserver: request timed out, possibly due to connection lost",
            ),
            (P::LeaderChanged.into(), 14, "etcdserver: leader changed"),
            (P::Stopped.into(), 14, "etcdserver: server stopped"),
            (
                P::Command(C::Compacted).into(),
                11,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (B::TooManyRequests.into(), 2, "etcdserver: too many requests"),
            (B::Timeout.into(), 14, "etcdserver: request timed out"),
            (
                B::TimeoutApplying.into(),
                14,
                "etcdserver: request timed out, waiting for the applied index took too long",
            ),
            (B::Stopped.into(), 14, "etcdserver: server stopped"),
        ];
        for (error, code, text) in cases {
            assert_eq!(sent(error), (code, text.to_owned()));
        }
    }

    #[test]
    fn errors_of_leases_locks_and_elections_have_etcds_code_and_text() {
        use CallError as E;
        use LeaseError as L;
        let relayed = |error: CallError| E::Relayed(Box::new(error));
        let cases: [(CallError, i32, &str); 12] = [
            (L::TooManyRequests.into(), 2, "etcdserver: too many requests"),
            (L::NoLeader.into(), 14, "etcdserver: no leader"),
            (L::Timeout.into(), 14, "etcdserver: request timed out"),
            (L::Stopped.into(), 14, "etcdserver: server stopped"),
            (E::SessionExpired, 2, "mutex: session is expired"),
            (E::LeaderKeyMissing, 2, "\"leader\" field must be provided"),
            (E::ElectionNoLeader, 2, "election: no leader"),
            (E::ElectionNotLeader, 2, "election: not leader"),
            (
                relayed(CommandError::LeaseNotFound.into()),
                2,
                "etcdserver: requested lease not found",
            ),
            (relayed(RequestError::EmptyKey.into()), 2, "etcdserver: key is not provided"),
            (relayed(ReadBarrierError::Timeout.into()), 2, "etcdserver: request timed out"),
            (ProposeError::NotLeader.into(), 9, "etcdserver: not leader"),
        ];
        for (error, code, text) in cases {
            assert_eq!(sent(error), (code, text.to_owned()));
        }
    }

    #[test]
    fn errors_of_membership_changes_have_etcds_code_and_text() {
        use CommandError as C;
        use MemberChangeError as M;
        let took_too_long = "etcdserver: request timed out, leader transfer took too long";
        let cases: [(CallError, i32, &str); 13] = [
            (
                M::NotEnoughStarted.into(),
                2,
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            (M::Unhealthy.into(), 14, "etcdserver: unhealthy cluster"),
            (
                M::LearnerNotReady.into(),
                9,
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            (M::Propose(ProposeError::Timeout).into(), 14, "etcdserver: request timed out"),
            (C::MemberExists.into(), 9, "etcdserver: member ID already exist"),
            (C::PeerUrlExists.into(), 9, "etcdserver: Peer URLs already exists"),
            (C::TooManyLearners.into(), 9, "etcdserver: too many learner members in cluster"),
            (C::MemberNotLearner.into(), 9, "etcdserver: can only promote a learner member"),
            (EtcdError::MemberBadUrls.into(), 3, "etcdserver: given member URLs are invalid"),
            (EtcdError::BadLeaderTransferee.into(), 9, "etcdserver: bad leader transferee"),
            (TransferError::NotLeader.into(), 9, "etcdserver: not leader"),
            (TransferError::Timeout.into(), 2, took_too_long),
            (TransferError::BadTransferee.into(), 2, took_too_long),
        ];
        for (error, code, text) in cases {
            assert_eq!(sent(error), (code, text.to_owned()));
        }
    }

    #[test]
    fn refusals_before_a_handler_runs_have_etcds_code_and_text() {
        use EtcdError as E;
        let cases: [(CallError, i32, &str); 12] = [
            (E::InvalidClientApiVersion.into(), 3, "etcdserver: invalid client api version"),
            (E::NoLeader.into(), 14, "etcdserver: no leader"),
            (E::NotSupportedForLearner.into(), 9, "etcdserver: rpc not supported for learner"),
            (E::RequestTooLarge.into(), 3, "etcdserver: request is too large"),
            (E::RequestTooManyRequests.into(), 2, "etcdserver: too many requests"),
            (CallError::TooManyWatchStreams, 8, "etcdserver: too many watch streams"),
            (CallError::DeadlineExceeded, 4, "context deadline exceeded"),
            (
                MessageError::ReceivedTooLarge { bytes: 9, bytes_max: 8 }.into(),
                8,
                "grpc: received message larger than max (9 vs. 8)",
            ),
            (
                MessageError::ReplyTooLarge { bytes: 9, bytes_max: 8 }.into(),
                8,
                "grpc: trying to send message larger than max (9 vs. 8)",
            ),
            (
                MessageError::Compressed("gzip".to_owned()).into(),
                12,
                "grpc: Decompressor is not installed for grpc-encoding \"gzip\"",
            ),
            (MethodError::UnknownService("a.B".to_owned()).into(), 12, "unknown service a.B"),
            (MessageError::ConnectionFailed.into(), 1, "transport is closing"),
        ];
        for (error, code, text) in cases {
            assert_eq!(sent(error), (code, text.to_owned()));
        }
    }

    #[test]
    fn only_two_errors_are_sent_with_another_code_than_the_table_has() {
        let differing: Vec<_> =
            EtcdError::ALL.iter().filter(|error| code_sent(**error) != error.code()).collect();
        assert_eq!(
            differing,
            [&EtcdError::MemberNotEnoughStarted, &EtcdError::RequestTooManyRequests]
        );
    }
}
