//! The inputs of a start, which the server and the simulation supply, and the reasons why a start fails.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_proto::peer::{self, DiscoverReply, DiscoveredMember, JoinReply, Joined, JoiningMember};
use kvorum_types::{ClusterId, MemberId};

use super::lobby::Lobby;
use crate::environment::{Autopilot, Decision, InitialMember, MemberSetup, StartError};
use crate::member::files::Directory;
use crate::membership::autopilot::Orchestrator;
use crate::raft::Takeover;

/// Everything that a start needs before the member knows its id.
pub struct StartInputs<'a> {
    /// The member's directories.
    pub directory: Directory,
    /// The identity that follows from the flags. [`Identity::initialise`] is true with `--initial-cluster-state new`.
    pub configured: Identity,
    /// True with `--force-new-cluster`.
    pub force_new_cluster: bool,
    /// None without `--autopilot`.
    pub autopilot: Option<Autopilot>,
    /// The election timeout.
    pub election_timeout: Duration,
    /// The network of a member without an id.
    pub discovery: &'a dyn Discovery,
    /// The backups, which are read only if [`Autopilot::restores`]. None in a build without backups.
    pub backups: Option<&'a dyn AutoRestore>,
    /// The system that runs the members, if this member may ask it.
    pub orchestrator: Option<&'a dyn Orchestrator>,
    /// Receives the progress of the start, for metrics and health checks. It must return at once.
    pub report: &'a (dyn Fn(StartEvent<'_>) + Sync),
}

impl StartInputs<'_> {
    /// The backups, or the reason why nothing can be restored.
    pub(super) fn backups(&self) -> Result<&dyn AutoRestore, String> {
        self.backups.ok_or_else(|| "this program reads no backups".to_owned())
    }
}

/// Makes the settings and the transport of a member, which depend on its identity. The second argument is the value of
/// [`Settings::force_new_cluster`](crate::Settings::force_new_cluster).
pub type MakeSetup<'a, T> = dyn Fn(Identity, bool) -> MemberSetup<T> + Sync + 'a;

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

/// The progress of a start.
#[derive(Clone, Copy, Debug)]
pub enum StartEvent<'a> {
    /// The autopilot has made a decision.
    Decided(Decision),
    /// The member waits. The text has its state and the reason, for the operator.
    Waiting(&'a str),
    /// The member has stopped waiting for its peers.
    WaitEnded,
    /// The member could not be opened. With autopilot, the start may continue under a new id.
    OpenFailed(&'a StartError),
}

/// The reason why a member did not start.
#[derive(Debug)]
pub enum NotStarted {
    /// Its directory or its data does not allow it.
    Member(StartError),
    /// [`Discovery`] has refused `--initial-cluster`, or cannot serve the peer ports.
    Discovery(DiscoveryError),
    /// No peer gave a usable member list. Holds the failure at each URL.
    NoMemberList(Vec<String>),
    /// The member has run before under this id, and its log is gone.
    AlreadyStarted(MemberId),
}

impl From<StartError> for NotStarted {
    fn from(error: StartError) -> NotStarted {
        NotStarted::Member(error)
    }
}

/// An error of a [`Discovery`], which the start returns unchanged. It is boxed, because a type parameter would compile the start,
/// and Raft with it, once more in the crate of each caller.
pub type DiscoveryError = Box<dyn Error + Send + Sync>;

/// Finds the cluster of a member without an id, by URLs. Once the member has an id, it uses a [`Transport`](crate::Transport).
pub trait Discovery: Sync {
    /// Checks that `--initial-cluster` suits a first start, and returns the peer URLs of the other members in it.
    fn listed_urls(&self) -> Result<Vec<String>, DiscoveryError>;

    /// Asks the member at a URL for the members of its cluster, with a time limit.
    fn ask_for_members<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<DiscoverReply>>;

    /// Checks `--initial-cluster` against the members of a cluster, and finds this member among them.
    fn find_self(&self, members: &[DiscoveredMember]) -> Result<DiscoveredMember, DiscoveryError>;

    /// Asks the member at a URL to list this one, with a time limit.
    fn ask_to_join<'a>(
        &'a self,
        url: &'a str,
        request: JoiningMember,
    ) -> BoxFuture<'a, io::Result<JoinReply>>;

    /// Lets the lobby answer on the peer ports until the future is dropped. Returns only if that is impossible.
    fn serve_lobby(&self, lobby: Arc<Lobby>) -> BoxFuture<'_, DiscoveryError>;
}

/// Restores a cluster from its backups, when all its initial members are empty.
pub trait AutoRestore: Sync {
    /// Looks at the backups. Succeeds once a restore may begin. With `needs_backup` it fails without a backup, whatever the
    /// operator allows.
    fn watch(&self, needs_backup: bool) -> BoxFuture<'_, Result<(), BackupWait>>;

    /// Creates the files of the only voter of a new cluster, from the backup that was watched. Returns the step by which that
    /// member later makes its cluster current, or the reason of the failure, for the operator.
    fn restore(&self, identity: Identity) -> BoxFuture<'_, Result<Takeover, String>>;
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
