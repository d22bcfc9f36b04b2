//! Internal to kvorum: one member of a Raft cluster, which replicates writes through a log and applies them in order.
//! This crate must never know the server's clients or their protocol: it takes requests as bytes and returns outcomes.
//!
//! # Model
//!
//! Raft keeps the same log on several members. One of them, the **leader**, appends entries. The **followers** copy
//! them. A **term** is a numbered period with one leader at most. The **position** of an entry is its term and its
//! index.
//!
//! A **quorum** is a majority of the voters: two of three, three of five. A **learner** gets the log too, but has no
//! vote. Once a quorum has synced an entry of the leader's term, that entry and all before it are **committed**. Every
//! member **applies** the committed entries in order, so all reach the same state.
//!
//! ```text
//!   | only in a checkpoint | applied | committed, not applied yet | not committed: may be truncated |
//!                          ^         ^                            ^                                 ^
//!                       purged    applied                     committed                           last
//! ```
//!
//! The [openraft] library decides elections, replication and commitment. This crate
//! gives it a log ([`kvorum_wal`]), a state machine ([`kvorum_machine`]) and a network ([`Transport`]). It adds
//! batching, forwarding, reads, lease expiry, and checks for lost disks. The server uses all of it through [`Member`].
//!
//! openraft and all tasks run on the runtime that [`Member::start`] is called on. After the start they never touch a
//! file. Each blocking job is a [`Worker`], a step function that the server runs on a thread of its own. Runtime,
//! transport, disk and clock are given from outside, so a simulation can run a whole cluster in one thread.
//!
//! # A write
//!
//! 1. The server's `Context::propose` calls [`Member::propose_command`]. That checks the disk space, raises the cluster
//!    version if the command needs it, and queues the request. A full queue refuses it at once ([`Limits`]).
//! 2. The proposer task encodes the waiting requests as one **batch**. No timer delays it. A follower forwards the
//!    batch to the leader, and names the leader's term.
//! 3. The leader merges the waiting batches into one entry, reserves log space for it, and hands it to openraft.
//! 4. The leader syncs the entry and sends it to the followers at the same time. Each syncs it before it acknowledges.
//! 5. A quorum has the entry: it is committed. The leader tells the followers. Of three voters, a follower
//!    knows it sooner, because the leader reports its syncs.
//! 6. Every member applies the entry and publishes the new state. The member that took the request then answers it.
//!
//! A write is sent again only if it is certain that it was not appended, or that a newer leader has dropped it. So it is
//! applied at most once. After a timeout the outcome is unknown.
//!
//! # A read
//!
//! A member's state may be stale. Even a leader may have been replaced without knowing it. So a linearizable read first
//! waits in [`Member::read_barrier`]. This is Raft's ReadIndex (Raft thesis 6.4):
//!
//! 1. The leader records its commit index, and the syncs that it has reported. It must have committed an entry of its own term.
//! 2. A quorum confirms that it has not voted in a later term. One such round serves all reads that waited at its
//!    start. Rounds overlap.
//! 3. The member waits until it has applied that index. Then the caller reads [`Member::reader`].
//!
//! A follower asks the leader for the index. Its request carries its vote, so with three voters the leader asks nobody
//! else. The only member of a cluster skips the round. Reads write nothing to the log, and trust no clock.
//!
//! # An election
//!
//! 1. A follower hears no leader for an election timeout, or finds its connections closed and its port refusing.
//! 2. It asks the other voters. If a quorum has lost the leader, the one with the best log stands. So an isolated member
//!    raises no term. Failing that, any voter stands after a further random time, and a pre-vote.
//! 3. The candidate starts the next term, votes for itself, and asks for votes. A voter grants one vote in a term, and only to a
//!    candidate whose log is at least as up to date as its own. It syncs the vote before it answers.
//! 4. With the votes of a quorum it leads, and appends a blank entry. Committing that commits all entries before it.
//! 5. A follower whose log conflicts with the leader's truncates the conflicting end.
//!
//! A leader that no quorum has confirmed for an election timeout reports that there is no leader ([`Leadership`]). A
//! leader transfers the leadership on request, to a voter with a higher priority, and when its disk is slow, stalls or is
//! full.
//!
//! Raft assumes that a member never forgets a vote or an entry. So a starting member asks its peers before it votes,
//! and stops if they know that its disk was wiped or reverted ([`kvorum_policy::lifecycle`]). To
//! **bootstrap** a cluster, the initial members write the same first entry, which lists them, and then elect a leader.
//!
//! # A snapshot
//!
//! Whenever the log has grown enough, a member writes a **checkpoint**: it syncs the new **segments** of its store, and
//! then a **manifest** that names all segments and holds the metadata. No key is written twice for it. The member then
//! **purges** old entries. It keeps the log back to the second newest checkpoint, in case the newest is corrupt, and some
//! more for slow followers. A follower that needs a purged entry gets a checkpoint as a **snapshot**:
//!
//! 1. The leader encodes the checkpoint as a stream of chunks: only the changes, if the follower has an earlier state.
//!    A broken transfer resumes where it stopped.
//! 2. The follower writes its own segments and manifest, and waits until openraft has nothing left to sync or apply.
//! 3. It replaces its state, and replication resumes after the snapshot's position. The leader has retained the log from there.
//!
//! A starting member that cannot rebuild its state from its checkpoints and its log fetches a snapshot from any peer.
//!
//! # A membership change
//!
//! There are two lists. The *members* are replicated state, which clients see. The *Raft configuration* decides the
//! quorum.
//!
//! 1. [`Member::change_members`] takes the change to the leader. Under the strict rules, the leader refuses a change
//!    that puts the quorum at risk. It also checks the permission of the change's client again.
//! 2. The change is committed and applied like a write. That changes the members.
//! 3. The leader changes the configuration to match, by one voter at most in each entry (Raft thesis 4.1). A new member
//!    enters the configuration as a learner. If its vote makes the quorum larger, it gets the vote only when it has
//!    caught up.
//! 4. The caller is answered once the change counts for the quorum. It need not wait for such a late vote.
//!
//! A new leader compares the two lists again, so it finishes what the last one began. A removed member runs until its
//! vote is no longer needed. For disaster recovery after a lost quorum, [`Settings::force_new_cluster`] makes one
//! member the only one.
//!
//! With [`Autopilot`], the leader makes these changes itself, and a member without a usable log asks it for a new id.
//!
//! With [`WitnessSettings`], an even number of voters gets one more, which is a record in a bucket ([`kvorum_witness`]).
//!
//! # Invariants
//!
//! - `purged <= applied <= committed <= last`. Entries that are committed are never truncated.
//! - The term and the applied index of a running member never decrease.
//! - A vote is synced before it counts. An entry is synced before it is acknowledged.
//! - A state is published before any write or read that waits for it is answered.
//! - A snapshot is always a durable checkpoint.
//! - Any quorum before a change of the configuration shares a voter with any quorum after it.
//! - Only the leader measures lease deadlines. Its decision to expire a lease counts only in an entry of its own term.
//! - A failed sync, or a panic in openraft or a worker, stops the member ([`FatalError`]). It acknowledges nothing
//!   after that.
//!
//! Assertions check this member's own bookkeeping; most of them only in builds with debug assertions. A message or a
//! file that cannot be decoded is an error, not a failed assertion.
//!
//! # Not done here
//!
//! - No sharding: there is one Raft group, and every member holds all data.
//! - No leader leases for reads, and no retry of a write whose outcome is unknown.
//! - No defence against a member that lies. Messages are checked for their form only.
//! - No sockets, TLS or threads: the transport and the server have those. The state machine gives commands their
//!   meaning.
//!
//! # Reading order
//!
//! Begin with `member/handle.rs`, the interface. Then take the folder of a section above, and `member/start/sequence.rs`
//! last. A folder uses only those below it in this table.
//!
//! | folder | holds | component |
//! |---|---|---|
//! | `member` | the interface, the life cycle, the start, and the routing of peers' requests | [`Member`] |
//! | `membership` | a membership change, the autopilot, and the witness | `Changes`, `Pilot`, `WitnessTasks` |
//! | `leases` | keep-alives and expiry | `Leases` |
//! | `writes` | a write: admission, batching and forwarding | `Writer` |
//! | `reads` | a read: barriers, catching up after a start, and copies of corrupt records | `ReadIndex` |
//! | `elections` | an election: failovers and transfers | `Elections` |
//! | `snapshots` | a snapshot: installing one, and purging the log | `Snapshots` |
//! | `health` | probes: which peers respond, and their disks and clocks | `Health` |
//! | `raft` | openraft with its adapters, the current leader, and the followers' progress | `RaftMember` |
//! | `storage` | the applier, checkpoints, backups, and the budget of disk space | |
//! | `peers` | connections, and the encoding of messages | |
//! | `environment` | settings, runtime, transport, clocks, workers and errors | |
//!
//! A component's fields name the others that it uses, and its tasks are its methods. `member/start/assembly.rs` connects
//! them. The decisions of [`kvorum_policy::leadership`] and [`kvorum_policy::membership`] are functions in another crate:
//! the tasks here gather their facts, and carry their actions out.

mod member;

mod elections;
mod leases;
mod membership;
mod reads;
mod snapshots;
mod writes;

mod environment;
mod health;
mod peers;
mod raft;
mod storage;

#[doc(hidden)]
pub use self::member::fuzz;

pub use kvorum_policy::membership::tls_switch::TlsMode;

pub use self::environment::{
    Autopilot, Channel, Clock, DEFAULT_LEADER_PRIORITY, Decision, Direction, Divergence,
    Environment, EraseError, FatalError, InitialMember, LeaseError, Limits, MESSAGE_BYTES_MAX,
    MemberSetup, Notifier, Observation, OtherCluster, PipeRx, PipeTx, ProposeError,
    ReadBarrierError, Removed, RepeatLimit, Runtime, Settings, SnapshotSaved, StartError, Step,
    TokioRuntime, TransferError, Transport, WallClock, WitnessSettings, Worker, Workers,
};
pub use self::health::{ClusterClock, ClusterTime};
pub use self::leases::TimeToLive;
pub use self::member::offline::{Bootstrap, BootstrapError, bootstrap_member, salvage};
pub use self::member::{
    AutoRestore, BackupWait, Discovery, DiscoveryError, Identity, Lobby, MakeSetup, NotStarted,
    StartEvent, StartInputs, Started,
};
pub use self::member::{
    Directory, Fact, ForgetError, Inspection, MisplacedLog, clear_member_dir, has_member_data,
    is_cured_by_restart, last_wal_dir, remove_log_files, remove_member_files,
};
pub use self::member::{
    DiskCheck, DiskWatch, Disks, Member, PROGRESS_CHECK_TIME_MAX, prefix_limit,
};
pub use self::membership::autopilot::Orchestrator;
pub use self::membership::{MemberChange, MemberChangeError, Reconfiguration};
pub use self::peers::messages::SnapshotTraffic;
pub use self::raft::{Leadership, Status, Takeover, TakeoverError};
pub use self::reads::Freshness;
pub use self::storage::{
    ApplyStats, Backup, BackupError, BackupFormat, BackupOptions, MinRate, RepairError,
    RepairWaiter, Repairs,
};
pub use self::writes::{
    BatchName, ForwardCheck, MilestoneRecorder, Milestones, RefusedCommands, Sender, encode_entry,
};
