//! The errors of commands that are refused.

use kvorum_auth::AuthError;

use crate::quota::{Excess, PREFIX_BYTES_MAX, QUOTAS_MAX};
use crate::validate::RequestError;

/// The reason a command was refused and changed nothing. Every member gets the same error for the same command.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CommandError {
    /// A read at a revision below the compaction revision, or a compaction at or below it.
    #[error("required revision has been compacted")]
    Compacted,
    /// A revision above the current one was requested.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// A put with a lease that does not exist, or a revoke of one.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A grant with the id of an existing lease.
    #[error("lease already exists")]
    LeaseExists,
    /// A grant with a TTL above the maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The member is not in the cluster, or the id of the member to add belonged to a removed one.
    #[error("member not found")]
    MemberNotFound,
    /// The id of the member to add is already in use.
    #[error("member ID already exist")]
    MemberExists,
    /// The peer URL is already used by another member.
    #[error("Peer URLs already exists")]
    PeerUrlExists,
    /// The cluster already has the maximum number of learners.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The member to promote is already a voting member.
    #[error("can only promote a learner member")]
    MemberNotLearner,
    /// The last voting member cannot be removed: without it no further command could be committed.
    #[error("the last voting member cannot be removed")]
    LastVoter,
    /// A downgrade was requested while another one is in progress.
    #[error("cluster has a downgrade job in progress")]
    DowngradeInProcess,
    /// A downgrade was to be cancelled, but none is in progress.
    #[error("no inflight downgrade job")]
    NoDowngrade,
    /// The maximum number of alarms for ids outside the membership is reached.
    #[error("too many alarms")]
    TooManyAlarms,
    /// A command that stores data was refused because of a NOSPACE alarm.
    #[error("no space")]
    NoSpace,
    /// A write would exceed the quota of a prefix.
    #[error(transparent)]
    QuotaExceeded(Box<Excess>),
    /// The prefix has no quota to delete.
    #[error("this prefix has no quota")]
    QuotaNotFound,
    /// A new quota is one too many, or its prefix is too long.
    #[error(
        "a cluster has at most {QUOTAS_MAX} quotas, with prefixes of at most {PREFIX_BYTES_MAX} bytes"
    )]
    TooManyQuotas,
    /// A command that writes data was refused because of a CORRUPT alarm.
    #[error("corrupt cluster")]
    Corrupt,
    /// The user may not do this, or a change of users and roles was refused.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The command's bytes cannot be decoded as the request they should hold.
    #[error("the request cannot be decoded")]
    Malformed,
    /// The request is invalid, and its proposer should have refused it.
    #[error(transparent)]
    Invalid(#[from] RequestError),
}

impl From<prost::DecodeError> for CommandError {
    fn from(_: prost::DecodeError) -> CommandError {
        CommandError::Malformed
    }
}
