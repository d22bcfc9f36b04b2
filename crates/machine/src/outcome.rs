//! The results of applying commands.

use kvorum_proto::wire;
use kvorum_types::Incarnation;

use crate::alarm::Alarm;
use crate::command_error::CommandError;

/// The result of one command. It is the same on every member, independent of the member's configuration.
pub type Outcome = Result<Reply, CommandError>;

/// The outcomes of one batch that this member proposed.
#[derive(Debug)]
pub struct BatchOutcome<R = Reply> {
    /// The incarnation of this member that proposed the batch.
    pub incarnation: Incarnation,
    /// The batch's number within that incarnation.
    pub sequence: u64,
    /// One outcome per command, in the order of the batch.
    pub outcomes: Vec<Result<R, CommandError>>,
}

/// The response to a command that succeeded. Headers contain only the revision; the server adds ids and term.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A put.
    Put(wire::PutResponse),
    /// A delete of a range.
    DeleteRange(wire::DeleteRangeResponse),
    /// A transaction.
    Txn(wire::TxnResponse),
    /// A compaction. New reads respect it at once; the store's maintainer frees the disk space later.
    Compaction(wire::CompactionResponse),
    /// A lease grant: the lease's id and its TTL in seconds.
    LeaseGrant(wire::LeaseGrantResponse),
    /// A lease revoke by a client.
    LeaseRevoke {
        /// The response, which has the newest revision even if the revoke has not made it.
        response: wire::LeaseRevokeResponse,
        /// True if the lease is known to have had no keys, so that the revoke has made no revision.
        was_empty: bool,
    },
    /// The leases that a leader reported as expired were revoked, except those that had changed since.
    LeaseExpire,
    /// The remaining TTLs that a leader reported were stored, except for leases that had changed since.
    LeaseCheckpoint,
    /// A member's name and client URLs were stored.
    MemberAttributes,
    /// A member was added, removed, moved to other URLs, or promoted.
    MembersChanged,
    /// The alarm that is now raised or was cleared. Empty if the request changed nothing.
    Alarm(Vec<Alarm>),
    /// The target version of a downgrade was stored or cleared.
    Downgrade,
    /// The cluster version is now at least the requested one.
    ClusterVersionRaised,
    /// Users, roles or permissions were changed.
    Auth,
    /// A quota was set, deleted or prepared.
    Quota,
}
