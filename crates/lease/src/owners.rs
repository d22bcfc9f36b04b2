//! The users that were granted the leases. They decide nothing in the state machine: members show them, and limit by them.
//!
//! The encoding follows the leases in the order of their ids, as runs with one owner. So it is short if one user has most of
//! them, as after a leak. Drawn in `docs/formats/checkpoint.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use kvorum_types::LeaseId;

/// The most runs that are encoded, which take about half a megabyte. Later leases lose their owner.
const RUNS_MAX: usize = 250_000;

/// The owners of the leases that have one.
///
/// - `counts` has the number of leases of each user in `of_lease`, and no other user.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Owners {
    of_lease: OrdMap<LeaseId, Arc<str>>,
    counts: OrdMap<Arc<str>, u64>,
}

/// The owners of all leases of a view, for a checkpoint.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct OwnerRuns {
    /// The names of the users.
    pub users: Vec<String>,
    /// Two numbers for each run: the position of its user in `users` from 1, or 0 for none; and its number of leases.
    pub runs: Vec<u64>,
}

impl Owners {
    pub(crate) fn insert(&mut self, id: LeaseId, user: &str) {
        self.remove(id);
        let (user, count) = match self.counts.get_key_value(user) {
            Some((user, count)) => (user.clone(), *count),
            None => (Arc::from(user), 0),
        };
        self.counts.insert(user.clone(), count + 1);
        self.of_lease.insert(id, user);
    }

    pub(crate) fn remove(&mut self, id: LeaseId) {
        let Some(user) = self.of_lease.remove(&id) else { return };
        match self.counts.get(&user).copied() {
            Some(count @ 2..) => self.counts.insert(user, count - 1),
            Some(_) | None => self.counts.remove(&user),
        };
    }

    pub(crate) fn count_of(&self, user: &str) -> u64 {
        self.counts.get(user).copied().unwrap_or(0)
    }

    pub(crate) fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.counts.iter().map(|(user, count)| (&**user, *count))
    }

    /// Encodes the owners of these leases, which are in order.
    pub(crate) fn encode<'a>(&self, ids: impl Iterator<Item = &'a LeaseId>) -> OwnerRuns {
        if self.counts.is_empty() {
            return OwnerRuns::default();
        }
        let numbers: BTreeMap<&str, u64> = self.counts().map(|(user, _)| user).zip(1..).collect();
        let mut owned = self.of_lease.iter().peekable();
        let mut runs: Vec<[u64; 2]> = Vec::new();
        for id in ids {
            let user = owned.next_if(|(owned, _)| *owned == id);
            let number = user.map_or(0, |(_, user)| numbers[&**user]);
            let is_full = runs.len() == RUNS_MAX;
            match runs.last_mut() {
                Some([last, count]) if *last == number => *count += 1,
                _ if is_full => break,
                _ => runs.push([number, 1]),
            }
        }
        OwnerRuns { users: numbers.into_keys().map(str::to_owned).collect(), runs: runs.concat() }
    }

    /// Sets the owners that were encoded for these leases. Numbers that fit no user or lease are ignored.
    pub(crate) fn decode<'a>(
        &mut self,
        mut ids: impl Iterator<Item = &'a LeaseId>,
        encoded: &OwnerRuns,
    ) {
        for [number, count] in encoded.runs.as_chunks().0 {
            let index = usize::try_from(*number).ok().and_then(|number| number.checked_sub(1));
            let user = index.and_then(|index| encoded.users.get(index));
            for id in ids.by_ref().take(usize::try_from(*count).unwrap_or(usize::MAX)) {
                user.into_iter().for_each(|user| self.insert(*id, user));
            }
        }
    }
}
