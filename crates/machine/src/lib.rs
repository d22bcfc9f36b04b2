//! Internal to kvorum: the replicated state machine, which applies the commands of the log one at a time and in order, with
//! the same outcome on every member, and writes its whole state to checkpoints and restores it from them.
//!
//! This crate must never read a clock, draw a random number, start a thread, or access the disk other than through the
//! store and `disk`. The configuration of a member must not change the effect of a command.
//!
//! # Modules
//!
//! Each line uses only those below it.
//!
//! ```text
//! open, install   load the state from a checkpoint, at a start or after a transfer
//! machine         applies entries in order, returns outcomes, publishes and pins the state
//! command         executes the commands of an entry: entry -> command -> mvcc write transaction -> outcome
//! txn             the commands on keys: put, delete_range, transactions; etcd's reads in a transaction
//! checkpoint      writes, sends, receives and deletes checkpoints; backups
//! reader, pin     the published state, for other threads and for a backup
//! leases          grants, attached keys, revokes
//! quota_counts    the usage of prefixes, which each transaction is checked against
//! cluster         the commands on members, alarms and cluster versions
//! state           everything but keys, leases and users: member, alarm (the commands refused while one is raised)
//! auth            users and roles, by permission: the access that each request needs
//! range, stream   etcd's reads, on any view
//! validate        etcd's checks on a request, made before anything is read or proposed
//! quota           the limits on prefixes
//! cluster_version the commands that each release supports
//! ```

mod alarm;
mod auth;
pub mod checkpoint;
mod cluster;
pub mod cluster_version;
mod command;
mod command_error;
mod deferred;
mod fatal;
mod install;
mod layout;
mod leadership;
mod leases;
mod machine;
mod member;
mod open;
mod operations;
mod outcome;
pub mod permission;
mod pin;
pub mod quota;
mod quota_counts;
pub mod range;
mod reader;
pub mod salvage;
mod state;
pub mod stream;
pub mod txn;
pub mod validate;

pub use alarm::{Alarm, AlarmKind};
pub use auth::{OWN_REVISION, check_member_change};
pub use checkpoint::{
    Backup, BackupBase, BackupChain, BackupCheck, BackupDigest, BackupError, BackupFile,
    BackupHead, BackupLabel, BackupStream, BackupSummary, BaseError, Bootstrap, Checkpoint,
    CheckpointError, CheckpointInfo, CheckpointReader, CheckpointReceiver, CheckpointStep,
    CheckpointWriter, Checkpoints, EmptyState, ForeignBackup, HeaderError, IncrementError,
    InitialBlocks, InitialLease, InitialState, NamedBase, PendingCheckpoint, Progress, RESTORED_AT,
    SnapshotBase, SnapshotFile, bootstrap,
};
pub use command::{BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, CommandObserver};
pub use command_error::CommandError;
pub use deferred::{DeferredRead, DeferredReads, PartialReply};
pub use fatal::FatalError;
pub use kvorum_auth::AuthError;
pub use layout::Layout;
pub use leadership::{LEADERSHIPS_MAX, Leadership};
pub use leases::LeaseListener;
pub use machine::{Applying, Machine, Payload};
pub use member::{Member, MemberSeed};
pub use open::{
    LogEvidence, LogExtent, OpenError, Opened, Origin, RejectedState, open, open_or_import,
};
pub use outcome::{BatchOutcome, Outcome, Reply};
pub use pin::Pin;
pub use range::RangeError;
pub use reader::{AppliedReader, AuthListener, AuthReader, Counts, LEASE_BYTES, MachineReader};
pub use state::{RestoredFrom, StateError};
pub use validate::RequestError;
