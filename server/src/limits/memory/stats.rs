//! Counters of the memory management.

use parking_lot::Mutex;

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
pub(crate) struct Purges(Mutex<PurgeStats>);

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
        let mut stats = self.0.lock();
        let counter = match reason {
            Reason::Quiet => &mut stats.quiet,
            Reason::SoftLimit => &mut stats.soft_limit,
            Reason::HardLimit => &mut stats.hard_limit,
            Reason::Asked => &mut stats.asked_for,
        };
        *counter += 1;
        stats.failed += u64::from(has_failed);
        stats.given_back_bytes += given_back_bytes;
    }

    pub(super) fn stats(&self) -> PurgeStats {
        *self.0.lock()
    }
}
