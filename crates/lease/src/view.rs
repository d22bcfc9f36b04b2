//! Immutable views of the leases.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kvorum_types::LeaseId;

use crate::owners::{OwnerRuns, Owners};

/// A key. Its bytes are shared by all places that refer to it.
pub(crate) type Key = Arc<[u8]>;

/// A granted lease.
///
/// - `ttl >= 1` and `0 <= remaining <= ttl`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lease {
    /// The TTL in seconds, at least 1. The lease expires if it is not renewed within this time.
    pub ttl: i64,
    /// The index of the entry that granted the lease. It distinguishes leases that used the same id one after the
    /// other.
    pub granted: u64,
    /// The remaining seconds that the leader last reported in a checkpoint; 0 if there is no checkpoint.
    pub remaining: i64,
}

/// The leases and their keys at the time the view was taken. A view is immutable, and taking or cloning one is very
/// cheap.
#[derive(Clone, Default)]
pub struct LeaseView {
    pub(crate) leases: OrdMap<LeaseId, Lease>,
    /// Every attached key, sorted by lease and then by key.
    pub(crate) keys: OrdSet<(LeaseId, Key)>,
    pub(crate) owners: Owners,
}

impl LeaseView {
    /// Returns a lease. None if it does not exist.
    pub fn get(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// True when there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The number of leases that a user was granted, and that still exist.
    pub fn count_of(&self, user: &str) -> u64 {
        self.owners.count_of(user)
    }

    /// The users that have leases, by name, each with their number.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.owners.counts()
    }

    /// Encodes the owners. Empty if no lease has one.
    pub fn owner_runs(&self) -> OwnerRuns {
        self.owners.encode(self.leases.keys())
    }

    /// The number of attached keys of all leases together.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The keys attached to a lease, in key order.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> {
        let from = (id, Key::default());
        self.keys.range(from..).take_while(move |(of, _)| *of == id).map(|(_, key)| &**key)
    }

    /// The first key attached to a lease that is at or after `from`.
    pub fn first_key_from(&self, id: LeaseId, from: &[u8]) -> Option<&[u8]> {
        let (of, key) = self.keys.range((id, Key::from(from))..).next()?;
        (*of == id).then_some(&**key)
    }

    /// All leases, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, *lease))
    }

    /// The leases from `first` on, ordered by id, so that a scan can resume where it stopped.
    pub fn iter_from(&self, first: LeaseId) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.leases.range(first..).map(|(id, lease)| (*id, *lease))
    }
}

impl std::fmt::Debug for LeaseView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseView")
            .field("leases", &self.len())
            .field("keys", &self.key_count())
            .finish()
    }
}
