//! Moves the leadership to a voter with a higher priority, and away from a slow disk.
//!
//! A leader is slow if its syncs take several times as long as those of followers that are a majority without it. Speed
//! comes before priority. A member counts as recovered only well below that ratio, so the leadership does not go back and
//! forth.

use std::sync::Arc;
use std::time::Duration;

use kvorum_types::MemberId;

use super::transfer;
use crate::environment::Environment;
use crate::health::candidacies::{self, Candidacy, SYNC_SAMPLES};
use crate::health::{HealthContext, full_disks};

/// A leader is slow from this ratio of sync times on, and a follower has not recovered from that one on.
const SLOW_RATIO: u32 = 4;
const UNRECOVERED_RATIO: u32 = 2;

/// A sync is never slow if it takes less than a heartbeat interval divided by this.
const HARMLESS_PART: u32 = 20;

/// The number of election timeouts for which a leader must have been slow.
const SLOW_ELECTIONS: u32 = 10;

/// The start of a period in which this leader has been slow.
#[derive(Clone, Copy)]
struct SlowSince {
    at: Duration,
    sync_count: u64,
}

/// A leader and the voters that could take over, the preferred one first.
struct Choice {
    own: Candidacy,
    others: Vec<(MemberId, Candidacy)>,
    voter_count: usize,
    harmless: Duration,
}

impl Choice {
    fn is_slower(&self, one: &Candidacy, other: &Candidacy, ratio: u32) -> bool {
        let times = one.sync_time.zip(other.sync_time);
        times.is_some_and(|(one, other)| one >= self.harmless && one >= other.saturating_mul(ratio))
    }

    /// The voter to take over if this leader is slow.
    fn faster(&self) -> Option<MemberId> {
        let faster =
            || self.others.iter().filter(|(_, it)| self.is_slower(&self.own, it, SLOW_RATIO));
        let willing = faster().find(|(_, it)| !it.declines && it.priority > 0);
        willing.filter(|_| faster().count() > self.voter_count / 2).map(|(id, _)| *id)
    }

    /// The voters that should lead in place of this one because of their priority.
    fn preferred(&self) -> impl Iterator<Item = MemberId> {
        let is_fit = |it: &Candidacy| {
            let is_slow = self.is_slower(it, &self.own, UNRECOVERED_RATIO);
            self.own.priority == 0 || !(it.declines || is_slow)
        };
        let is_preferred = move |it: &Candidacy| it.priority > self.own.priority && is_fit(it);
        self.others.iter().filter(move |(_, it)| is_preferred(it)).map(|(id, _)| *id)
    }
}

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let watching = async {
        let mut slow_since = None;
        loop {
            shared.pause(shared.settings.election_timeout / 2).await;
            match choice(&shared) {
                Some(choice) => hand_over(&shared, &choice, &mut slow_since).await,
                None => slow_since = None,
            }
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await;
}

/// None unless this member leads.
fn choice<E: Environment>(shared: &HealthContext<E>) -> Option<Choice> {
    shared.leadership.current().leader.filter(|id| shared.is_me(*id))?;
    let mut others = transfer::candidates(shared, shared.settings.election_timeout / 4);
    let full_disks = full_disks::full_disks(shared);
    others.retain(|id| !full_disks.contains(id));
    Some(Choice {
        own: candidacies::own(shared),
        others: others.into_iter().map(|id| (id, shared.candidacies.of(id))).collect(),
        voter_count: shared.view.voters().len(),
        harmless: shared.settings.heartbeat_interval / HARMLESS_PART,
    })
}

async fn hand_over<E: Environment>(
    shared: &HealthContext<E>,
    choice: &Choice,
    slow_since: &mut Option<SlowSince>,
) {
    let (now, sync_count) = (shared.leadership.now(), shared.candidacies.sync_count());
    let faster = choice.faster();
    *slow_since = faster.map(|_| slow_since.unwrap_or(SlowSince { at: now, sync_count }));
    // An idle leader has only old measurements.
    let has_lasted = |since: SlowSince| {
        now >= since.at + SLOW_ELECTIONS * shared.settings.election_timeout
            && sync_count >= since.sync_count + SYNC_SAMPLES as u64
    };
    // A member that keeps crashing must not take the leadership with it each time.
    let is_steady = |id: &MemberId| {
        let time = shared.peer_health.time_in_touch(*id, now);
        choice.own.priority == 0 || time.is_some_and(|time| time >= shared.settings.health_interval)
    };
    let to = if let Some(to) = faster.filter(|_| slow_since.is_some_and(has_lasted)) {
        tracing::warn!(
            %to,
            sync_time = ?choice.own.sync_time.unwrap_or_default(),
            their_sync_time = ?shared.candidacies.of(to).sync_time.unwrap_or_default(),
            "this leader's syncs are much slower than its followers': transferring the leadership; check the disk"
        );
        candidacies::decline(shared);
        *slow_since = None;
        to
    } else if let Some(to) = choice.preferred().find(is_steady) {
        tracing::info!(%to, "a voter with a higher priority keeps up: it is to lead");
        to
    } else {
        return;
    };
    if let Err(error) = transfer(shared, Some(to)).await {
        tracing::debug!(%to, %error, "cannot transfer the leadership, will retry");
        // A failed transfer costs an election.
        E::sleep(SLOW_ELECTIONS * shared.settings.election_timeout).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The choice of the first of these members, each with its priority and its sync time in milliseconds.
    fn choice(members: &[(u32, u64)]) -> Choice {
        let candidacy = |&(priority, millis): &(u32, u64)| Candidacy {
            priority,
            sync_time: Some(Duration::from_millis(millis)),
            declines: false,
        };
        Choice {
            own: candidacy(&members[0]),
            others: (1..).map(MemberId).zip(members[1..].iter().map(candidacy)).collect(),
            voter_count: members.len(),
            harmless: Duration::from_millis(5),
        }
    }

    #[test]
    fn a_leader_is_slow_only_beside_a_faster_majority() {
        let faster = |members: &[(u32, u64)]| choice(members).faster().map(|id| id.0);
        assert_eq!(faster(&[(9, 40), (1, 10), (1, 2)]), Some(1));
        assert_eq!(faster(&[(9, 40), (0, 10), (1, 2)]), Some(2), "priority 0 does not lead");
        assert_eq!(faster(&[(1, 40), (1, 40), (1, 2)]), None, "a commit needs a slow disk anyway");
        assert_eq!(faster(&[(1, 40), (1, 11), (1, 11)]), None);
        assert_eq!(faster(&[(1, 4), (1, 0), (1, 0)]), None, "too short to matter");
    }

    #[test]
    fn a_higher_priority_counts_once_its_disk_has_recovered() {
        let preferred = |members: &[(u32, u64)]| choice(members).preferred().next().map(|id| id.0);
        assert_eq!(preferred(&[(1, 10), (1, 1), (1, 1)]), None);
        assert_eq!(preferred(&[(1, 10), (9, 20), (1, 10)]), None);
        assert_eq!(preferred(&[(1, 10), (9, 19), (1, 10)]), Some(1));
        assert_eq!(preferred(&[(0, 1), (1, 90), (1, 90)]), Some(1), "any other voter can lead");
    }
}
