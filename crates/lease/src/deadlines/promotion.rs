//! The scan of all existing leases after a member becomes leader.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_types::LeaseId;

use super::Nanos;
use crate::view::{Lease, LeaseView};

/// The progress of the scan.
///
/// - Every lease before `next` is known or revoked. A later one may be known already, if it was renewed or granted
///   since.
/// - `revoked` holds no lease before `next`.
#[derive(Debug)]
pub(super) struct Promotion {
    /// The leases to scan. Emptied when the scan is complete.
    view: LeaseView,
    /// The start of the leadership, from which the TTLs are measured, and the extra time that each lease gets.
    pub(super) began: Nanos,
    pub(super) extend: Duration,
    /// The next lease to scan. None once the scan is complete.
    next: Option<LeaseId>,
    /// Leases revoked before the scan reached them, with the index of the revoked grant.
    revoked: BTreeMap<LeaseId, u64>,
}

impl Promotion {
    pub(super) fn new(view: LeaseView, began: Nanos, extend: Duration) -> Promotion {
        let next = Some(LeaseId(i64::MIN));
        Promotion { view, began, extend, next, revoked: BTreeMap::new() }
    }

    pub(super) fn is_over(&self) -> bool {
        self.next.is_none()
    }

    /// Returns the next leases, up to `max`, except those revoked in the meantime.
    pub(super) fn scan(&mut self, max: usize) -> Vec<(LeaseId, Lease)> {
        let Some(first) = self.next else { return Vec::new() };
        debug_assert!(max > 0, "an empty step would end the scan at lease {first}");
        debug_assert!(
            self.revoked.keys().next().is_none_or(|id| *id >= first),
            "the scan is at {first}, and has passed one of {:?}",
            self.revoked
        );
        let mut scanned: Vec<_> = self.view.iter_from(first).take(max).collect();
        self.next = match scanned.last() {
            Some((last, _)) if scanned.len() == max => last.0.checked_add(1).map(LeaseId),
            _ => None,
        };
        scanned.retain(|(id, lease)| !self.is_revoked(*id, lease));
        match self.next {
            Some(next) => self.revoked = self.revoked.split_off(&next),
            None => (self.view, self.revoked) = (LeaseView::default(), BTreeMap::new()),
        }
        scanned
    }

    /// Returns a lease that the scan has not reached yet.
    pub(super) fn ahead(&self, id: LeaseId) -> Option<Lease> {
        self.next.filter(|next| *next <= id)?;
        self.view.get(id).filter(|lease| !self.is_revoked(id, lease))
    }

    /// Records that a lease was revoked, so that the scan does not add it again.
    pub(super) fn revoked(&mut self, id: LeaseId, granted: u64) {
        if self.ahead(id).is_some_and(|lease| lease.granted <= granted) {
            self.revoked.insert(id, granted);
        }
    }

    fn is_revoked(&self, id: LeaseId, lease: &Lease) -> bool {
        self.revoked.get(&id).is_some_and(|granted| lease.granted <= *granted)
    }
}
