//! Health reports between members: whether they answer, how new their disks are, whether these are full, and what
//! their wall clocks show.

pub(crate) mod candidacies;
pub(crate) mod clocks;
mod doubts;
pub(crate) mod full_disks;
pub(crate) mod lost_leader;
pub(crate) mod member_probe;
mod one_way;
pub(crate) mod peer_health;
pub(crate) mod standings;
pub(crate) mod start_records;
mod unresponsive;

use std::ops::Deref;
use std::sync::Arc;

use crate::environment::{Environment, Observers};
use crate::raft::RaftMember;

pub(crate) use self::candidacies::Candidacies;
pub(crate) use self::doubts::Doubts;
pub(crate) use self::full_disks::FullDisks;
pub(crate) use self::lost_leader::Inbound;
pub(crate) use self::one_way::OneWayLinks;
pub(crate) use self::peer_health::PeerHealth;
pub(crate) use self::standings::Standings;
pub(crate) use self::start_records::StartRecords;
pub(crate) use self::unresponsive::Silence;

/// Shared state of the tasks that ask the other members for their health.
pub(crate) struct HealthContext<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) peer_health: PeerHealth,
    pub(crate) inbound: Inbound,
    pub(crate) one_way: OneWayLinks,
    pub(crate) full_disks: FullDisks,
    pub(crate) standings: Standings,
    pub(crate) doubts: Doubts,
    pub(crate) candidacies: Arc<Candidacies>,
    pub(crate) starts: Arc<StartRecords>,
    /// Reports to the server what it counts.
    pub(crate) observers: Arc<Observers>,
}

impl<E: Environment> Deref for HealthContext<E> {
    type Target = RaftMember<E>;

    fn deref(&self) -> &RaftMember<E> {
        &self.raft
    }
}
