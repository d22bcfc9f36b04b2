//! Health reports between members: whether they answer, how new their disks are, whether these are full, and what
//! their wall clocks show.

mod candidacies;
mod clocks;
mod cluster_clock;
mod deployments;
mod full_disks;
pub(crate) mod lost_leader;
mod member_probe;
mod one_way;
mod peer_health;
pub(crate) mod standings;
mod start_records;
mod unresponsive;
mod wait_reasons;
mod witness_states;

use std::sync::Arc;

use self::full_disks::FullDisks;
use self::lost_leader::Inbound;
use self::one_way::OneWayLinks;
use self::peer_health::PeerHealth;
use self::standings::Standings;
use self::wait_reasons::WaitReasons;
use crate::environment::{Environment, Observers};
use crate::peers::Peers;
use crate::raft::RaftMember;
use crate::storage::Budget;

pub(crate) use self::candidacies::Candidacies;
pub use self::cluster_clock::{ClusterClock, ClusterTime};
pub(crate) use self::deployments::Deployments;
pub(crate) use self::start_records::{StartRecords, Starts};

/// The knowledge that probes gather about the other members, and the tasks that send and answer them.
pub(crate) struct Health<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) peer_health: PeerHealth,
    pub(crate) clocks: clocks::Clocks,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) inbound: Inbound,
    pub(crate) one_way: OneWayLinks,
    pub(crate) full_disks: FullDisks,
    pub(crate) standings: Standings,
    pub(crate) wait_reasons: WaitReasons,
    pub(crate) candidacies: Arc<Candidacies>,
    pub(crate) deployments: Deployments,
    pub(crate) starts: Arc<StartRecords>,
    /// Reports to the server what it counts.
    pub(crate) observers: Arc<Observers>,
}
