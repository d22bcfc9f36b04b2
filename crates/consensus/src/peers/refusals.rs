//! The peers that this member cannot talk to although they run, and the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_types::MemberId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::list_file::PeerList;

/// The reason why a connection to a peer's listed address has been refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    /// The peer is in touch with another process that has this member's id.
    Duplicate,
    /// The peer was forced to form a cluster without this member.
    RemovedByForce,
    /// The peer's history has split from this member's.
    Split,
    /// The address belongs to a member of another cluster, such as a restored one.
    OtherCluster,
}

impl Refusal {
    fn is_split(self) -> bool {
        matches!(self, Refusal::RemovedByForce | Refusal::Split)
    }
}

/// The last refusal of each peer.
#[derive(Default)]
pub(crate) struct Refusals {
    /// The time for which a refusal counts. Probes repeat it sooner for as long as it holds.
    age_max: Duration,
    last: Mutex<BTreeMap<MemberId, (Refusal, Duration)>>,
    /// A peer of the same history that has committed this member's removal.
    pub(crate) removed_by: Mutex<Option<MemberId>>,
    /// The members of a forced cluster, as its last refusal names them.
    pub(crate) forced_peers: Mutex<Option<PeerList>>,
    pub(crate) wake: Notify,
}

impl Refusals {
    pub(super) fn new(age_max: Duration) -> Refusals {
        Refusals { age_max, ..Refusals::default() }
    }

    /// Records that the peer `by` reports this member as removed.
    pub(crate) fn note_removal(&self, by: MemberId) {
        *self.removed_by.lock() = Some(by);
        self.wake.notify_one();
    }

    pub(crate) fn note(&self, by: MemberId, refusal: Refusal, now: Duration) {
        let mut last = self.last.lock();
        last.retain(|_, (it, at)| it.is_split() || now < *at + self.age_max);
        last.insert(by, (refusal, now));
    }

    /// Records that a peer has accepted this member.
    pub(super) fn clear(&self, by: MemberId) {
        self.last.lock().remove(&by);
    }

    /// True if a peer had another history, or was forced, when it last answered. Its disk stays so while it is stopped.
    pub(crate) fn has_split(&self, peer: MemberId) -> bool {
        self.last.lock().get(&peer).is_some_and(|(refusal, _)| refusal.is_split())
    }

    /// The peers that have lately refused this member for this reason.
    pub(crate) fn peers(&self, refusal: Refusal, now: Duration) -> BTreeSet<MemberId> {
        let last = self.last.lock();
        let counted =
            last.iter().filter(|(_, (it, at))| *it == refusal && now < *at + self.age_max);
        counted.map(|(peer, _)| *peer).collect()
    }
}
