//! How well each member is suited to lead: its priority, the speed of its disk, and its recent faults.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kvorum_policy::leadership::{Candidacy, SYNC_SAMPLES};
use kvorum_proto::peer;
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::Health;
use crate::environment::{DEFAULT_LEADER_PRIORITY, Environment};

/// The number of election timeouts for which a member declines to lead after a fault of its own.
const DECLINED_ELECTIONS: u32 = 20;

/// The last report of each other member, and the measurements of this one.
#[derive(Default)]
pub(crate) struct Candidacies {
    reported: Mutex<BTreeMap<MemberId, Candidacy>>,
    syncs: Mutex<Syncs>,
    declines_until: Mutex<Duration>,
    /// See [`Candidacy::can_upload`].
    pub(crate) can_upload: Mutex<Option<bool>>,
}

#[derive(Default)]
struct Syncs {
    last_times: VecDeque<Duration>,
    count: u64,
}

impl Candidacies {
    /// Records the time that a batch of this member's log took to write and sync.
    pub(crate) fn record_sync(&self, took: Duration) {
        let mut syncs = self.syncs.lock();
        if syncs.last_times.len() == SYNC_SAMPLES {
            syncs.last_times.pop_front();
        }
        syncs.last_times.push_back(took);
        syncs.count += 1;
    }

    pub(crate) fn sync_count(&self) -> u64 {
        self.syncs.lock().count
    }

    fn sync_time(&self) -> Option<Duration> {
        let mut times: Vec<Duration> = self.syncs.lock().last_times.iter().copied().collect();
        times.sort_unstable();
        (times.len() == SYNC_SAMPLES).then(|| times[SYNC_SAMPLES / 2])
    }

    pub(super) fn record(&self, id: MemberId, reported: peer::Candidacy) {
        self.reported.lock().insert(id, Candidacy::from_wire(reported));
    }

    /// The candidacy of another member. It has the defaults until that member answers a probe.
    pub(crate) fn of(&self, id: MemberId) -> Candidacy {
        let unknown = Candidacy { priority: DEFAULT_LEADER_PRIORITY, ..Candidacy::default() };
        self.reported.lock().get(&id).copied().unwrap_or(unknown)
    }

    /// Forgets all members but these.
    pub(super) fn retain(&self, ids: &[MemberId]) {
        self.reported.lock().retain(|id, _| ids.contains(id));
    }
}

impl<E: Environment> Health<E> {
    /// The candidacy of this member.
    pub(crate) fn own_candidacy(&self) -> Candidacy {
        let has_had_fault = self.raft.now() < *self.candidacies.declines_until.lock();
        let is_stopping = self.deployments.own.lock().is_stopping;
        Candidacy {
            priority: self.raft.settings.leader_priority,
            sync_time: self.candidacies.sync_time(),
            declines: has_had_fault || is_stopping || self.is_disk_full(),
            is_cut_off: !self.reaches_quorum(),
            can_upload: *self.candidacies.can_upload.lock(),
        }
    }

    /// Keeps the leadership from coming back at once, whatever this member's priority is.
    pub(crate) fn decline_to_lead(&self) {
        let time = DECLINED_ELECTIONS * self.raft.election_timeout();
        *self.candidacies.declines_until.lock() = self.raft.now() + time;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sync_time_ignores_outliers_and_follows_a_recovery() {
        let (candidacies, millis) = (Candidacies::default(), Duration::from_millis);
        let record = |count, time| (0..count).for_each(|_| candidacies.record_sync(millis(time)));
        record(SYNC_SAMPLES - 1, 40);
        assert_eq!(candidacies.sync_time(), None);
        record(1, 5_000);
        assert_eq!(candidacies.sync_time(), Some(millis(40)));
        record(SYNC_SAMPLES / 2 + 1, 1);
        assert_eq!(candidacies.sync_time(), Some(millis(1)));
    }
}
