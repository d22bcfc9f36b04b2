//! Errors of a member, grouped by what the caller does next.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine as machine;
use kvorum_types::{MemberId, Position};

/// The error text of a member that was removed from the cluster.
const REMOVED: &str = "the member has been permanently removed from the cluster: it may return only as a new member, with \
                       \"member add\" and an empty data directory, and with --initial-cluster-state existing. If a forced \
                       member has removed it, keep the old data directory, which may have the last copy of a write: see `kvorum inspect`";

/// Reasons why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The write-ahead log could not be opened.
    #[error("cannot open the write-ahead log: {}{}", .0, log_advice(.0))]
    Log(#[from] kvorum_wal::OpenError),
    /// A small file of the member, or its directory, could not be read or written.
    #[error("cannot read or write a file of the data directory: {0}")]
    File(io::Error),
    /// An earlier run with autopilot has recorded that it could not use the data.
    #[error(
        "an earlier run could not use this member's data: {reason}. Start the member with --autopilot and its peers, which \
         replaces the data. To try the data again, run `kvorum forget damage DATA_DIR`"
    )]
    RecordedCorruption {
        /// The reason that the earlier run has recorded.
        reason: String,
    },
    /// The state could not be opened or rebuilt.
    #[error("cannot open the state: {0}")]
    Machine(#[from] machine::OpenError),
    /// The disk is too full to convert the data directory of an earlier release.
    #[error("cannot open the state: {0}")]
    NoSpaceToConvert(kvorum_upgrade::NoSpace),
    /// The member failed while it replayed or extended its log.
    #[error("the member failed during its start: {0}")]
    Fatal(#[from] FatalError),
    /// The state is lost, the log does not reach back to its beginning, and no peer sent a snapshot.
    #[error("the state is lost and no peer gave a snapshot of it: {0}")]
    NoSnapshot(String),
    /// The settings contradict each other.
    #[error("invalid settings: {0}")]
    Settings(&'static str),
    /// Raft refused the log's content.
    #[error("Raft cannot start: {0}")]
    Raft(String),
    /// This member was removed from the cluster.
    #[error("{REMOVED}")]
    Removed,
}

impl From<kvorum_upgrade::ConversionError> for StartError {
    fn from(error: kvorum_upgrade::ConversionError) -> StartError {
        use kvorum_upgrade::ConversionError;
        match error {
            ConversionError::Log(error) => StartError::Log(error),
            ConversionError::Files(error) => StartError::Machine(error.into()),
            ConversionError::NoSpace(space) => StartError::NoSpaceToConvert(space),
        }
    }
}

/// The error of a start that cannot read or write a small file of the member, or its directory.
pub(crate) fn file_error(error: io::Error) -> StartError {
    StartError::File(error)
}

/// The error of a start that cannot read or write the log, after it has opened it.
pub(crate) fn log_error(error: io::Error) -> StartError {
    StartError::Fatal(FatalError::Log(Arc::new(error)))
}

/// The next step after an error of the log, as a continuation of its text.
fn log_advice(error: &kvorum_wal::OpenError) -> &'static str {
    match error {
        kvorum_wal::OpenError::Corrupt { .. } | kvorum_wal::OpenError::BadIdentity { .. } => {
            ". Acknowledged writes may be missing on this disk, so this member must not continue: check the disk, and \
             replace the member (`kvorumctl member remove`, an empty data directory, `kvorumctl member add`). If it is \
             the only one, restore a backup; `kvorum snapshot salvage DATA_DIR FILE` makes one of what is left"
        }
        kvorum_wal::OpenError::UnknownFormat { .. } => {
            ": start the member with the newer version that wrote it"
        }
        kvorum_wal::OpenError::Io { .. } | kvorum_wal::OpenError::WrongIdentity { .. } => "",
    }
}

/// Reasons why old files were not erased.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The disk has no space for a checkpoint or for a new segment of the log.
    #[error("the disk is full: free or add space")]
    NoSpace,
    /// The log holds entries that no quorum has committed.
    #[error("the log cannot be purged without a leader")]
    Uncommitted,
    /// The member has stopped.
    #[error("the member has stopped")]
    Stopped,
}

/// Reasons why a proposal has no outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Too many requests are pending. Nothing was proposed.
    #[error("too many requests")]
    TooManyRequests,
    /// The disk is full. Nothing was proposed.
    #[error("the disk is full")]
    NoSpace,
    /// The leader is low on memory. Nothing was proposed.
    #[error("the leader is too low on memory for this request")]
    NoMemory,
    /// A member's version does not know the command. Nothing was proposed.
    #[error(
        "member {member} ({name}) is too old for this: it needs kvorum {first_version} or newer"
    )]
    MemberTooOld {
        /// The member with the old version.
        member: MemberId,
        /// The member's name.
        name: String,
        /// The first version that knows the command.
        first_version: &'static str,
    },
    /// A member has not responded lately, so its version may not know the command. Nothing was proposed.
    #[error(
        "member {member} ({name}) does not answer: the first use of this needs every member, to see that none is too \
         old"
    )]
    MemberUnresponsive {
        /// The member that does not respond.
        member: MemberId,
        /// The member's name.
        name: String,
    },
    /// The request timed out. The command may still be applied.
    #[error("request timed out")]
    Timeout,
    /// The request timed out, and a leader was lost in the meantime. The command may still be applied.
    #[error("request timed out, possibly due to previous leader failure")]
    TimeoutLeaderFailed,
    /// The request timed out, and this member knows no leader. The command may still be applied.
    #[error("request timed out, possibly due to connection lost")]
    TimeoutConnectionLost,
    /// Another leader took over before a leader's own proposal was committed. The command will never be applied.
    #[error("leader changed")]
    LeaderChanged,
    /// A leader's own proposal failed because this member no longer leads in its term. The command will never be
    /// applied.
    #[error("not leader")]
    NotLeader,
    /// This member is stopping. The command may still be applied.
    #[error("server stopped")]
    Stopped,
    /// The command was applied and refused. It changed nothing.
    #[error(transparent)]
    Command(#[from] machine::CommandError),
}

/// Reasons why a read cannot be served.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ReadBarrierError {
    /// Too many reads are pending.
    #[error("too many requests")]
    TooManyRequests,
    /// No leader confirmed the read in time.
    #[error("request timed out")]
    Timeout,
    /// A leader confirmed the read, but this member did not apply the entries before it in time.
    #[error("request timed out, waiting for the applied index took too long")]
    TimeoutApplying,
    /// This member is stopping.
    #[error("server stopped")]
    Stopped,
}

/// Reasons why a lease request has no answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LeaseError {
    /// Too many lease requests are pending.
    #[error("too many requests")]
    TooManyRequests,
    /// No leader was found in time. Without one no lease expires.
    #[error("no leader")]
    NoLeader,
    /// The leader did not answer in time. A keep-alive may still have renewed the lease.
    #[error("request timed out")]
    Timeout,
    /// This member is stopping.
    #[error("server stopped")]
    Stopped,
}

/// Reasons why a leadership transfer failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TransferError {
    /// This member does not lead.
    #[error("not leader")]
    NotLeader,
    /// The requested member is not a voter, or is this one. Or no member was requested, and none can be reached.
    #[error("bad leader transferee")]
    BadTransferee,
    /// The new leader did not catch up or take over in time. If it did not take over, an election follows.
    #[error("request timed out, leader transfer took too long")]
    Timeout,
    /// This member is stopping.
    #[error("server stopped")]
    Stopped,
}

/// The error that stopped this member. From then on it acknowledges nothing.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FatalError {
    /// Writing, syncing or reading the log failed.
    #[error("the write-ahead log failed: {0}")]
    Log(Arc<io::Error>),
    /// Writing or deleting a small file of the member failed.
    #[error("cannot write a file of the data directory: {0}")]
    File(Arc<io::Error>),
    /// The state machine failed.
    #[error("the state machine failed: {0}")]
    Machine(Arc<machine::FatalError>),
    /// The store behind the state machine failed.
    #[error("the store failed: {0}")]
    Store(Arc<kvorum_mvcc::StoreError>),
    /// Writing or reading a checkpoint failed.
    #[error("a checkpoint failed: {0}")]
    Checkpoint(Arc<machine::CheckpointError>),
    /// openraft has stopped, for the reason that it gives as text.
    #[error("Raft stopped: {0}")]
    Raft(String),
    /// The other members have continued with another history.
    #[error(
        "split brain: the members' histories have diverged: {0}. Members were forced, or continued from stale disks. This \
         member's data is untouched, and may have writes that the others lack. Save it with `kvorum snapshot salvage DATA_DIR \
         FILE`. Then either move the data directory away and add this member anew, or stop the others and start this one \
         with --force-new-cluster. If the others have a witness, retire it before that: see docs/operate/witness.md"
    )]
    SplitBrain(Divergence),
    /// This member is empty and would bootstrap a cluster, but a peer has the data of another cluster.
    #[error(
        "not bootstrapping a new cluster: this member is empty, and its peer at {peer_urls} has the data of another cluster, such \
         as a restored or converted one. Keep the empty members stopped, and mount or restore their data. If that data is \
         lost, follow the manual's steps for disaster recovery. To begin with an empty store, stop that peer"
    )]
    PeerOfOtherCluster {
        /// The URLs of that peer.
        peer_urls: String,
    },
    /// One of the member's workers panicked.
    #[error("the worker `{worker}` panicked")]
    Panicked {
        /// The worker's name.
        worker: &'static str,
    },
    /// A worker hangs, most likely in a call to the disk.
    #[error("the worker `{worker}` has not come back for {} s", time.as_secs())]
    Hung {
        /// The worker's name.
        worker: &'static str,
        /// Time since the worker's step began.
        time: Duration,
    },
    /// This member's log is unused, but a peer has seen it with another log.
    #[error(
        "this member has lost its log, which member {peer} has seen: remove this member and add it again. If its volume is not \
         mounted, mount it instead"
    )]
    LogLost {
        /// The peer that has seen the log.
        peer: MemberId,
    },
    /// Another member knows of newer data of this member than its disk holds: the disk is stale, as after a reverted snapshot.
    #[error(
        "the data directory is stale: member {peer} has seen more of this member than its disk holds ({what}). \
         It cannot continue, since others count on what it has forgotten. Run `kvorumctl member remove {id}`, move the data \
         directory away, run `kvorumctl member add NAME --peer-urls=URLS`, and start the member with \
         --initial-cluster-state=existing. If no quorum is left to do that, start the member with the newest data \
         with --force-new-cluster first. In a cluster with a witness, read docs/operate/witness.md before that, because \
         half of the members may still accept writes"
    )]
    Outdated {
        /// This member.
        id: MemberId,
        /// The peer that knows of the newer data.
        peer: MemberId,
        /// The vote, run or entry that is missing on the disk.
        what: String,
    },
    /// A member with autopilot has found no quorum of the members that it was to join, and has served no client.
    #[error("no quorum has recorded this member's first start")]
    NotAdmitted,
    /// `--force-new-cluster` was given, but this member did not become the only one.
    #[error(
        "--force-new-cluster failed: the cluster still has other members or no voter: {members}"
    )]
    NotAlone {
        /// The ids of the members, separated by commas.
        members: String,
    },
    /// This member was removed from the cluster.
    #[error("{REMOVED}")]
    Removed,
}

/// The fact by which a member knows that its cluster has continued with another history.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Divergence {
    /// A peer has refused this member for its history, and the peers that share that history are no quorum.
    #[error("member {peer} has another, and no quorum is left for this one")]
    RefusedByPeer {
        /// The peer with the other history.
        peer: MemberId,
    },
    /// One term has two leaders.
    #[error("both {leader} and {other} were elected in term {term}")]
    TwoLeaders {
        /// The term.
        term: u64,
        /// The leader that sends entries now.
        leader: MemberId,
        /// The leader of that term in this member's history.
        other: MemberId,
    },
    /// The leader has other entries in place of some that this member has applied.
    #[error("the leader {leader} lacks entries that are applied here")]
    LeaderLacksApplied {
        /// The leader.
        leader: MemberId,
    },
    /// The leader has asked this member to truncate a committed entry.
    #[error("the leader lacks the committed entry {committed}")]
    LeaderLacksCommitted {
        /// The last committed entry of this member.
        committed: Position,
    },
    /// The state ends at a position where the log has another, committed entry.
    #[error("the state at {applied} is not of the log, which is committed up to {committed}")]
    StateConflictsWithLog {
        /// The last entry of the state.
        applied: Position,
        /// The last committed entry of the log.
        committed: Position,
    },
}
