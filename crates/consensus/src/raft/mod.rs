//! This member's role in the Raft group: who leads, who confirms the leader, and how much of its log the others have.

pub(crate) mod adapters;
mod attempt;
mod auth_changes;
mod confirmation;
mod early_commit;
mod leadership;
mod log_events;
mod member;
mod progress;
mod round_trips;
mod sync_reports;
mod view;
pub(crate) mod witness;

use std::sync::Arc;

use kvorum_machine::MachineReader;
use kvorum_types::{Incarnation, MemberId};
use kvorum_wal::Log;
use tokio::sync::{Notify, watch};

use self::adapters::SoleMember;
use self::witness::Witness;
use crate::environment::{Environment, Settings, Stop};
use crate::peers::{OwnHistory, Peers};

pub(crate) use self::attempt::RestoreAttempt;
pub use self::attempt::{Takeover, TakeoverError};
pub(crate) use self::auth_changes::AuthChanges;
pub(crate) use self::confirmation::{Confirmations, ReadPosition};
pub(crate) use self::early_commit::{Syncs, WithdrawnReport};
pub(crate) use self::leadership::LeadershipTracker;
pub use self::leadership::{Leadership, Status};
pub(crate) use self::log_events::LogEvents;
pub(crate) use self::progress::Progress;
pub(crate) use self::round_trips::RoundTrips;
pub(crate) use self::sync_reports::SyncReports;
pub(crate) use self::view::{OpenRaft, VotedLeader};

/// This member in its Raft group: openraft, its log and state, its connections, and what it knows of the leader.
pub(crate) struct RaftMember<E: Environment> {
    pub(crate) id: MemberId,
    pub(crate) settings: Settings,
    pub(crate) incarnation: Incarnation,
    pub(crate) openraft: OpenRaft<E::Runtime>,
    pub(crate) log: Log,
    pub(crate) reader: MachineReader,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) history: Arc<OwnHistory>,
    pub(crate) auth_changes: Arc<AuthChanges>,
    pub(crate) sole_member: Arc<SoleMember>,
    pub(crate) leadership: LeadershipTracker,
    pub(crate) confirmations: Confirmations,
    pub(crate) sync_reports: Arc<SyncReports>,
    pub(crate) withdrawn_report: WithdrawnReport,
    pub(crate) progress: Progress,
    pub(crate) round_trips: Arc<RoundTrips>,
    /// Notified when a voter with a longer log refuses this member its vote.
    pub(crate) longer_log_seen: Arc<Notify>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) attempt: RestoreAttempt,
    pub(crate) stop: Arc<Stop>,
    /// True once this member answers leaders and candidates. A member with an unused log waits until its peers have
    /// recorded this start as its first: otherwise it might contradict a vote or an acknowledgement that it has lost
    /// (`member::admission::first_start`). Any other waits until its peers have confirmed that they know nothing newer of it
    /// (`member::admission::restart`). One that is forced to form a cluster of its own waits until it has.
    pub(crate) admitted: watch::Sender<bool>,
}
