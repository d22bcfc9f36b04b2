//! The times at which a write request reached each stage on its way through a member, for traces.

use std::time::Duration;

use parking_lot::Mutex;

/// The milestones of one write request. A stage that the request has not reached yet has no time.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Milestones {
    /// An entry with the request went to Raft, or to the leader.
    pub sent: Option<Duration>,
    /// The leader appended the entry to its log.
    pub appended: Option<Duration>,
    /// The entry was committed, and this member began to apply it, possibly among others.
    pub committed: Option<Duration>,
    /// This member had applied and published the entry.
    pub applied: Option<Duration>,
}

/// Records the milestones of one request while it is proposed. Each counts from the request's arrival. If an entry is
/// sent again, the last time counts.
#[derive(Debug, Default)]
pub struct MilestoneRecorder(Mutex<Milestones>);

impl MilestoneRecorder {
    /// The milestones so far.
    pub fn read(&self) -> Milestones {
        *self.0.lock()
    }

    pub(crate) fn record(&self, record: impl FnOnce(&mut Milestones)) {
        record(&mut self.0.lock());
    }
}
