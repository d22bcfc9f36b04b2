//! Cluster versions: the commands that each release of kvorum supports.
//!
//! A cluster is upgraded one member at a time, so members of two releases work together for a while. A **cluster version**
//! is a set of commands. Each member announces the newest one that it supports.
//!
//! | cluster version | first release | adds |
//! |---|---|---|
//! | 0 | 0.1.0 | everything up to the command DOWNGRADE |
//! | 1 | 0.2.0 | the commands RAISE_CLUSTER_VERSION and AUTH, the cluster version in the metadata, users and roles |
//! | 2 | 0.3.0 | the commands MEMBER_OBSERVE and QUOTA |
//! | 3 | 0.4.0 | a witness in the Raft configuration |
//! | 4 | 0.5.0 | privileges of roles |
//! | 5 | 0.6.0 | a stricter check of senders when a command is applied: of changes of members, and of ended accounts |
//!
//! The version that a cluster uses is part of the replicated state, and only the command RAISE_CLUSTER_VERSION changes it. A new
//! cluster raises it to the highest version that its initial members support. An upgraded cluster raises it when a newer
//! command is first needed, so until then the previous release can read the log, the store and the checkpoints.
//!
//! A new command gets the newest cluster version here; the first one after a release starts a new one. The
//! compiler asks for the cluster version of each new kind.

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{AuthChange, CommandKind};
use prost::Message;

/// The newest cluster version that this release supports.
pub const CLUSTER_VERSION_MAX: u32 = 5;

/// The cluster version that every peer has to support: that of release 0.5.0. A member refuses older peers.
pub const PEER_VERSION_MIN: u32 = 4;

/// The cluster version that first supports a witness.
pub const WITNESS_VERSION: u32 = 3;

/// The cluster version that first supports privileges of roles.
pub const PRIVILEGES_VERSION: u32 = 4;

/// The cluster version from which a command is refused when it is applied if its sender's account has ended, and a change of
/// members if its sender lacks the role `root`. Below it, these checks are made only before the proposal.
pub const SENDER_CHECKS_VERSION: u32 = 5;

/// The first release that supports each cluster version, starting with 0.
const FIRST_VERSIONS: [&str; CLUSTER_VERSION_MAX as usize + 1] =
    ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"];

/// The first release that supports a cluster version. For an unknown one this is the current release.
pub fn first_version(cluster_version: u32) -> &'static str {
    let known = usize::try_from(cluster_version.min(CLUSTER_VERSION_MAX)).unwrap_or_default();
    FIRST_VERSIONS[known]
}

/// The cluster version that first supports a kind of command, in the format version that this release proposes.
pub fn of_command(kind: CommandKind) -> u32 {
    match kind {
        CommandKind::Unspecified
        | CommandKind::Put
        | CommandKind::DeleteRange
        | CommandKind::Txn
        | CommandKind::Compaction
        | CommandKind::MemberAttributes
        | CommandKind::LeaseGrant
        | CommandKind::LeaseRevoke
        | CommandKind::LeaseExpire
        | CommandKind::LeaseCheckpoint
        | CommandKind::MemberAdd
        | CommandKind::MemberRemove
        | CommandKind::MemberUpdate
        | CommandKind::MemberPromote
        | CommandKind::Alarm
        | CommandKind::Downgrade => 0,
        CommandKind::RaiseClusterVersion | CommandKind::Auth => 1,
        CommandKind::MemberObserve | CommandKind::Quota => 2,
    }
}

/// The cluster version that a command needs: that of its kind, or a later one for a change of privileges.
pub fn of_request(kind: CommandKind, request: &Bytes) -> u32 {
    if kind != CommandKind::Auth {
        return of_command(kind);
    }
    match AuthChange::decode(request.clone()).ok().and_then(|request| request.change) {
        Some(Change::GrantPrivilege(_) | Change::RevokePrivilege(_)) => PRIVILEGES_VERSION,
        _ => of_command(kind),
    }
}

/// The cluster version that a cluster with these users and roles needs.
pub fn of_auth_state(auth_state: &AuthState) -> u32 {
    if auth_state.privileged_roles().next().is_some() {
        PRIVILEGES_VERSION
    } else if auth_state.is_untouched() {
        0
    } else {
        of_command(CommandKind::Auth)
    }
}
