//! One member of the Raft group: openraft driven over the write-ahead log, the state machine and a transport, with
//! proposals, linearizable reads, snapshots and leadership.
//!
//! This crate must never know what a client of the server is: it takes requests as bytes and gives back outcomes.
//!
//! # Parts
//!
//! Each folder has one way in, its `mod.rs`, and uses only what stands below it here:
//!
//! ```text
//! member                  the interface for the server
//! lifecycle               start, recovery, and the tasks that connect all parts
//! offers     serve        connections for members that cannot connect to this one; requests from other members
//! shared                  what all parts work with, in one place
//! leases     members      keep-alives and expiry; changes of the members
//! writes     reads        clients' writes, until openraft has them; linearizable reads, and catching up after a start
//! handover                transfers of the leadership
//! health                  probes between members: who answers, whose disk is full or an older copy
//! snapshots               installing snapshots, and how much of the log is kept
//! raft                    this member in its group: the leader, who confirms it, and how far the others are
//! engine                  openraft's storage and network, and what it reports
//! state      peers        the workers of the state machine; the connections to other members
//! messages                the types of entries, votes and members, and their encoding
//! environment             runtime, connections, clock and workers
//! ```
//!
//! A part with tasks has a context, which holds what they work with. It dereferences to the context of a part below, so a
//! task reaches what is under it and nothing above.
//!
//! openraft and all asynchronous code run on one runtime, the one that [`Member::start`] is called on, and never touch
//! a file there. Blocking work is done by [`Worker`]s; the embedding program runs each of them on a thread of its own.

mod errors;
mod member;
mod settings;
mod status;

mod lifecycle;
mod offers;
mod serve;
mod shared;

mod leases;
mod members;
mod reads;
mod snapshots;
mod writes;

mod handover;
mod health;
mod raft;

mod engine;
mod environment;
mod messages;
mod observe;
mod peers;
mod state;
mod stop;

#[doc(hidden)]
pub mod hostile;

pub use self::environment::{
    Bell, Clock, Environment, Lane, MESSAGE_BYTES_MAX, NewerRunSeen, PipeRx, PipeTx, Removed,
    RepeatLimit, Runtime, Step, TokioRuntime, Transport, Worker, Workers,
};
pub use self::errors::{
    FatalError, LeaseError, ProposeError, ReadBarrierError, StartError, TransferError,
};
pub use self::leases::TimeToLive;
pub use self::lifecycle::{
    Discovery, FoundError, Founding, Identity, IdentityError, found, identify, salvage,
};
pub use self::member::Member;
pub use self::members::{MemberChange, MemberChangeError, Reconfiguration};
pub use self::messages::SnapshotTraffic;
pub use self::observe::{Direction, Observation};
pub use self::settings::{InitialMember, Limits, Settings, Start};
pub use self::state::{ApplyFigures, Backup, BackupError, BackupFormat, BackupRules, MinRate};
pub use self::status::{Leadership, Status};
pub use self::writes::{
    BatchName, ForwardCheck, MilestoneRecorder, Milestones, RefusedCommands, Sender, encode_entry,
};
