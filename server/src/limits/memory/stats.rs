//! Counters of the memory management.

use std::sync::atomic::{AtomicU64, Ordering};

/// The reason for a purge.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reason {
    Quiet,
    SoftLimit,
    HardLimit,
    Asked,
}

/// Counters of purges.
#[derive(Debug, Default)]
pub(crate) struct Purges {
    quiet: AtomicU64,
    soft_limit: AtomicU64,
    hard_limit: AtomicU64,
    asked_for: AtomicU64,
    failed: AtomicU64,
    given_back_bytes: AtomicU64,
}

/// The values of [`Purges`] at one moment.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct PurgeStats {
    /// Purges after a time without requests.
    pub(crate) quiet: u64,
    /// Purges above the soft limit.
    pub(crate) soft_limit: u64,
    /// Purges at the hard limit, or before a request would have been refused.
    pub(crate) hard_limit: u64,
    /// Purges requested by an operator.
    pub(crate) asked_for: u64,
    /// Number of failed purges, whatever their reason.
    pub(crate) failed: u64,
    /// Bytes returned to the system by all purges.
    pub(crate) given_back_bytes: u64,
}

impl Purges {
    pub(super) fn count(&self, reason: Reason, given_back_bytes: u64, has_failed: bool) {
        let counter = match reason {
            Reason::Quiet => &self.quiet,
            Reason::SoftLimit => &self.soft_limit,
            Reason::HardLimit => &self.hard_limit,
            Reason::Asked => &self.asked_for,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.failed.fetch_add(u64::from(has_failed), Ordering::Relaxed);
        self.given_back_bytes.fetch_add(given_back_bytes, Ordering::Relaxed);
    }

    pub(super) fn stats(&self) -> PurgeStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PurgeStats {
            quiet: read(&self.quiet),
            soft_limit: read(&self.soft_limit),
            hard_limit: read(&self.hard_limit),
            asked_for: read(&self.asked_for),
            failed: read(&self.failed),
            given_back_bytes: read(&self.given_back_bytes),
        }
    }
}
