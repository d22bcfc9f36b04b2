//! The task that gathers a leader's facts, and carries out the transfers that [`handover`] decides.

use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::leadership::handover::{self, Facts, Follower, History, Reason, Transfer};
use kvorum_types::MemberId;

use super::Elections;
use crate::environment::{Environment, LOG_WRITER};

/// The number of election timeouts for which a follower must have been unable to connect.
const BLOCKED_ELECTIONS: u32 = 5;

/// The number of election timeouts for which a follower's report of free space counts.
const REPORT_ELECTIONS: u32 = 2;

impl<E: Environment> Elections<E> {
    /// Runs until the member stops.
    pub(crate) async fn run_handovers(self: Arc<Self>) {
        let mut history = History::default();
        loop {
            let now = self.raft.now();
            let facts = self.gather(now);
            history.record_leader(self.raft.voted_leader().map(|it| it.id), &self.raft.voters());
            history.record_check(facts.as_ref(), now);
            match facts.and_then(|facts| handover::decide(&facts, &history, now)) {
                Some(decided) => {
                    history.record_attempt(decided.to, now);
                    self.carry_out(decided).await;
                }
                None => self.raft.pause(self.raft.heartbeat_interval()).await,
            }
        }
    }

    /// None unless this member leads, and a quorum confirms that. Otherwise another may lead already.
    fn gather(&self, now: Duration) -> Option<Facts> {
        self.raft.leader().filter(|id| self.raft.is_me(*id))?;
        let timeout = self.raft.election_timeout();
        let blocked_since = now.checked_sub(BLOCKED_ELECTIONS * timeout);
        let blocked =
            blocked_since.map(|since| self.health.one_way.blocked(since)).unwrap_or_default();
        let health = &self.health.peer_health;
        let follower = |id: MemberId| Follower {
            id,
            candidacy: self.health.candidacies.of(id),
            is_close: self.raft.keeps_up(id, timeout / 4),
            has_space: !self.health.full_disks.is_full(id)
                && health.downtimes.of(id, now).time <= REPORT_ELECTIONS * timeout,
            is_blocked: blocked.contains(&id),
            is_steady: health.time_in_touch(id, now) >= Some(self.raft.settings.health_interval),
        };
        let candidates = self.candidates(timeout);
        let can_use_witness = |id: &MemberId| {
            let state = self.health.witness_state_of(*id);
            state.is_some_and(|it| it.has_vote && it.is_usable && it.holder.is_none())
        };
        Some(Facts {
            election_timeout: timeout,
            heartbeat_interval: self.raft.heartbeat_interval(),
            own: self.health.own_candidacy(),
            is_disk_full: self.health.is_disk_full(),
            log_step_time: self.watchdog.time_in_step(LOG_WRITER).unwrap_or_default(),
            sync_count: self.health.candidacies.sync_count(),
            voter_count: self.raft.voters().len(),
            has_free_witness: !candidates.is_empty() && candidates.iter().all(can_use_witness),
            followers: candidates.into_iter().map(follower).collect(),
        })
    }

    async fn carry_out(&self, Transfer { to, reason }: Transfer) {
        self.log_transfer(to, reason);
        // These faults outlast the transfer, so this member must not be handed the leadership straight back.
        if matches!(reason, Reason::StalledDisk | Reason::Unreachable | Reason::SlowDisk) {
            self.health.decline_to_lead();
        }
        if reason.is_urgent() {
            // The result is not awaited: a stalled leader learns it only once its disk has saved the new term.
            if self.start_transfer(to).await.is_ok() {
                E::sleep(self.raft.election_timeout()).await;
            }
        } else if let Err(error) = self.transfer(Some(to)).await {
            tracing::debug!(%to, %error, "cannot transfer the leadership, will retry");
        }
    }

    fn log_transfer(&self, to: MemberId, reason: Reason) {
        let pass = || self.raft.may_warn(&format!("transfer: {reason:?}"));
        let Some(suppressed) = (if reason.is_urgent() { pass() } else { Some(0) }) else { return };
        match reason {
            Reason::StalledDisk => tracing::warn!(
                %to,
                suppressed,
                "the log's disk does not respond on this leader: transferring the leadership; check the disk"
            ),
            Reason::FullDisk => tracing::warn!(
                member = %self.raft.id,
                new_leader = %to,
                suppressed,
                "disk is full: transferring the leadership to a voter with free space; free or add disk space"
            ),
            Reason::Unreachable => tracing::warn!(
                %to,
                suppressed,
                "the followers cannot connect to this leader: transferring the leadership; check its peer port and the \
                 limit on open files"
            ),
            Reason::SlowDisk => tracing::warn!(
                %to,
                sync_time = ?self.health.own_candidacy().sync_time.unwrap_or_default(),
                their_sync_time = ?self.health.candidacies.of(to).sync_time.unwrap_or_default(),
                "this leader's syncs are much slower than its followers': transferring the leadership; check the disk"
            ),
            Reason::NoUploads => tracing::warn!(
                %to,
                "this leader cannot reach the backup location, and a follower can: transferring the leadership; check this \
                 member's network and credentials"
            ),
            Reason::Priority => {
                tracing::info!(%to, "a voter with a higher priority keeps up: it is to lead");
            }
        }
    }
}
