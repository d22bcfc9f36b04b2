//! The interface between a starting member and the program that runs it: the server, or the simulation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer::{self, DiscoverReply, DiscoveredMember, JoinReply, Joined, Newcomer};
use kvorum_types::{ClusterId, MemberId};

use super::lobby::Lobby;
use crate::environment::{Autopilot, Decision, InitialMember, StartError};
use crate::membership::autopilot::Orchestrator;

/// The ids of a member and its cluster, and its initial peer list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The id of the member.
    pub member: MemberId,
    /// See [`Settings::initial_members`](crate::Settings::initial_members).
    pub initial_members: Vec<InitialMember>,
    /// True for a member that bootstraps the cluster.
    pub initialise: bool,
}

impl Identity {
    pub(super) fn of(joined: Joined) -> Identity {
        let initial = |node: peer::Node| InitialMember {
            id: MemberId(node.id),
            name: node.name,
            peer_urls: node.peer_urls,
        };
        Identity {
            cluster: ClusterId(joined.cluster_id),
            member: MemberId(joined.member_id),
            initial_members: joined.members.into_iter().map(initial).collect(),
            initialise: joined.is_bootstrap,
        }
    }
}

/// The operator's flags for a start.
pub struct StartSettings {
    /// The identity that follows from the flags. [`Identity::initialise`] is true with `--initial-cluster-state new`.
    pub configured: Identity,
    /// True with `--force-new-cluster`.
    pub force_new_cluster: bool,
    /// None without `--autopilot`.
    pub autopilot: Option<Autopilot>,
    /// The election timeout.
    pub election_timeout: Duration,
}

/// The reason why a member did not start.
#[derive(Debug)]
pub enum NotStarted<E> {
    /// Its directory or its data does not allow it.
    Member(StartError),
    /// The host has refused the flags, or has failed.
    Host(E),
    /// No peer gave a usable member list. Holds the failure at each URL.
    NoMemberList(Vec<String>),
    /// The member has run before under this id, and its log is gone.
    AlreadyStarted(MemberId),
}

impl<E> From<StartError> for NotStarted<E> {
    fn from(error: StartError) -> NotStarted<E> {
        NotStarted::Member(error)
    }
}

/// The reason why a restore may not begin yet.
#[derive(Clone, Debug)]
pub enum BackupWait {
    /// The old cluster may still run.
    Watching {
        /// The reason, for the operator.
        reason: String,
        /// The time until the next look.
        time: Duration,
    },
    /// No backup can be restored, for this reason.
    Failed(String),
}

/// The program that runs a member: its way to the peers before the member has an id, and to the operator.
pub trait Host: Sync {
    /// An open member.
    type Opened;
    /// The program's own error.
    type Error: Send;

    /// Opens the member under these ids, with [`Member::open`](crate::Member::open). The member must answer no peer yet.
    fn open(
        &self,
        identity: Identity,
        force_new_cluster: bool,
    ) -> impl Future<Output = Result<Self::Opened, StartError>> + Send;

    /// Checks that `--initial-cluster` suits a first start, and returns the peer URLs of the other members in it.
    fn listed_urls(&self) -> Result<Vec<String>, Self::Error>;

    /// Asks the member at a URL for the members of its cluster, with a time limit.
    fn ask_for_members(&self, url: &str) -> impl Future<Output = io::Result<DiscoverReply>> + Send;

    /// Checks `--initial-cluster` against the members of a cluster, and finds this member among them.
    fn find_self(&self, members: &[DiscoveredMember]) -> Result<DiscoveredMember, Self::Error>;

    /// Asks the member at a URL to list this one, with a time limit.
    fn ask_to_join(
        &self,
        url: &str,
        request: Newcomer,
    ) -> impl Future<Output = io::Result<JoinReply>> + Send;

    /// Lets the lobby answer on the peer ports until the future is dropped. Returns only if that is impossible.
    fn serve_lobby(&self, lobby: Arc<Lobby>) -> impl Future<Output = Self::Error> + Send;

    /// Looks at the backups, if [`Autopilot::restores`]. Succeeds once a restore may begin. With `needs_backup` it fails
    /// without a backup, whatever the operator allows.
    fn watch_backups(
        &self,
        _needs_backup: bool,
    ) -> impl Future<Output = Result<(), BackupWait>> + Send {
        async { Err(BackupWait::Failed("this program reads no backups".to_owned())) }
    }

    /// Creates the files of the only voter of a new cluster, from the backup that was watched. Fails with the reason. Once that
    /// member is open, the host has to call [`Member::set_takeover`](crate::Member::set_takeover).
    fn restore(&self, _identity: &Identity) -> impl Future<Output = Result<(), String>> + Send {
        async { Err("this program reads no backups".to_owned()) }
    }

    /// The system that runs the members, if this member may ask it.
    fn orchestrator(&self) -> Option<&dyn Orchestrator> {
        None
    }

    /// Counts a decision of the autopilot.
    fn count(&self, decision: Decision);

    /// Shows the member's state and what it waits for. None once it has stopped waiting.
    fn show_wait(&self, reason: Option<&str>);
}
