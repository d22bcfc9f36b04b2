//! The facts that a member gives the doctor.
//!
//! A known leader does not prove that writes succeed: its disks may hang, or its entries may not arrive. A test write would
//! prove it, but would change the cluster. So the member passes a read barrier, and waits for the entries that are in its log
//! already. A write that hangs is among those.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use kvorum_machine::quota::{Limits, Resource};
use kvorum_machine::{self as machine, Alarm, AlarmKind};
use kvorum_mvcc::{Read, View};
use kvorum_policy::catch_up;
use kvorum_policy::membership::tls_switch::TlsMode;
use kvorum_proto::peer::{
    self, CatchUp, ClusterView, ExpiredLeases, MemberView, PrefixLimit, PrefixQuota, Progress,
    RaftState, Report, VoterSet,
};
use kvorum_types::{KeyRange, MemberId};

use super::components::Components;
use super::handle::Member;
use crate::environment::Environment;

/// The time limit for a member's check of its progress. Two round trips come on top of it, which at most double it.
pub const PROGRESS_CHECK_TIME_MAX: Duration = Duration::from_secs(2);

/// The round trips from an election until a follower can pass its check: three to connect with TLS, one to compare the logs, one
/// to commit the leader's first entry, and two for a read barrier.
const NEW_LEADER_ROUND_TRIPS: u32 = 7;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The most leases that a report names.
const NAMED_LEASES_MAX: usize = 5;

/// The indexes of a member's log at one moment.
#[derive(Clone, Copy)]
struct Indexes {
    last: u64,
    committed: u64,
    applied: u64,
    durable: u64,
}

impl Indexes {
    /// The index that a check waits for, if it began at these indexes. A new leader may have truncated the log by `now`.
    fn target(self, now: Indexes) -> u64 {
        self.last.min(now.last)
    }
}

impl<E: Environment> Member<E> {
    /// The fields of a report that concern the log and the store. The server adds the others.
    pub fn report(&self) -> Report {
        let indexes = self.indexes();
        let placement = self.inner.health.deployment_of(self.inner.raft.id).placement;
        // The timeouts between members are made for round trips of up to 0.8 election timeouts.
        let round_trip_max = self.inner.raft.election_timeout() * 4 / 5;
        Report {
            round_trip_millis_max: round_trip_max.as_millis().try_into().unwrap_or(u64::MAX),
            zone: placement.zone,
            node: placement.node,
            scale_error: self.inner.pilot.scale_error(),
            lacks_tls: self.inner.raft.peers.dialer.tls_mode() == TlsMode::Off,
            witness: self.witness(),
            leases_awaiting_space: self.leases_awaiting_space(),
            tls_wait: self.tls_wait(),
            is_leader: self.status().is_leader,
            committed_index: indexes.committed,
            applied_index: indexes.applied,
            durable_index: indexes.durable,
            unmended_records: self.reader().store().corruption_counts().unrepaired,
            ..Report::default()
        }
    }

    /// Like [`Member::report`], after a check that this member keeps up with a leader. To be called on the runtime the member
    /// was started on.
    pub async fn checked_report(&self) -> Report {
        let deadline = self.inner.raft.now() + PROGRESS_CHECK_TIME_MAX;
        let peers = self.inner.health.others();
        // Boxed, since the type of a dial is too deep for the callers of this one.
        let probing = self.probe_peers(&peers, deadline).boxed();
        let (mut progress, mut reachable) = join(self.check_progress(), probing).await;
        // A member that has caught up during the check may have learnt of other peers, and its leader may be among them.
        let mut new_peers = self.inner.health.others();
        new_peers.retain(|id| !peers.contains(id));
        reachable.extend(self.probe_peers(&new_peers, deadline).boxed().await);
        let reaches = |leader| match self.inner.raft.is_me(leader) {
            true => self.inner.raft.is_quorum(|id| id == leader || reachable.contains(&id)),
            false => reachable.contains(&leader),
        };
        if progress != Progress::Current && !self.status().leader.is_some_and(reaches) {
            progress = Progress::NoLeader;
        }
        Report { raft: Some(self.raft_state(progress, &reachable)), ..self.report() }
    }

    /// The catch-ups by a snapshot that this member takes part in: its own, and those that it serves.
    #[doc(hidden)]
    pub fn catch_ups(&self) -> Vec<CatchUp> {
        let Components { raft, snapshots, .. } = &*self.inner;
        let mut all = snapshots.transfers.catch_ups.to_proto();
        all.extend(
            snapshots.transfers.reception.tracker().map(|it| it.to_proto(raft.id, raft.now())),
        );
        all
    }

    /// The point that this member has reached on its way to the leader's state.
    #[doc(hidden)]
    pub fn catch_up_position(&self) -> catch_up::Position {
        let progress = self.inner.snapshots.transfers.reception.progress();
        catch_up::Position::new(self.reader().applied().map_or(0, |at| at.index), progress)
    }

    /// The members, to be asked for their reports. Before the first entry is applied they come from the settings, and from the
    /// peer list of a member that joins. That list has no roles, so it adds no voter.
    pub fn known_members(&self) -> Vec<machine::Member> {
        let settings = &self.inner.raft.settings;
        let mut members = self.reader().members().to_vec();
        let addresses = &self.inner.raft.peers.addresses;
        let mut listed = Vec::new();
        if members.is_empty() {
            listed = addresses.known();
            members.extend(settings.initial_members.iter().map(|initial| machine::Member {
                id: initial.id,
                name: initial.name.clone(),
                peer_urls: initial.peer_urls.clone(),
                ..machine::Member::default()
            }));
        }
        for id in listed.into_iter().chain([settings.id]) {
            if !members.iter().any(|member| member.id == id) {
                let peer_urls = addresses.of(id);
                members.push(machine::Member {
                    id,
                    peer_urls,
                    is_learner: true,
                    ..Default::default()
                });
            }
        }
        members
    }

    /// Asks the [known members](Member::known_members) for their reports, and once more if the members have changed meanwhile.
    ///
    /// A member that was away catches up during its own check. Without the second round, its view would list the members that
    /// it knew before, and show those that were replaced since as down.
    pub async fn gather_reports<F: Future<Output = Option<Report>>>(
        &self,
        ask: impl Fn(machine::Member) -> F,
    ) -> Vec<(machine::Member, Option<Report>)> {
        let mut known = self.known_members();
        let mut reports = join_all(known.iter().cloned().map(&ask)).await;
        let current = self.known_members();
        if current != known {
            known = current;
            reports = join_all(known.iter().cloned().map(&ask)).await;
        }
        known.into_iter().zip(reports).collect()
    }

    /// The replicated state, with the reports of [`Member::gather_reports`]. Visits every key that has a quota.
    pub fn cluster_view(
        &self,
        reports: Vec<(machine::Member, Option<Report>)>,
        alarms: &[Alarm],
    ) -> ClusterView {
        let settings = &self.inner.raft.settings;
        let members = reports.into_iter().map(|(member, report)| MemberView {
            id: member.id.0,
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
            report,
        });
        let corrupt = alarms.iter().filter(|alarm| alarm.kind == AlarmKind::Corrupt);
        let view = self.reader().store().view();
        let heartbeat_millis = settings.heartbeat_interval.as_millis();
        let quotas = self.reader().quotas();
        ClusterView {
            cluster_id: settings.cluster.0,
            member_id: settings.id.0,
            members: members.collect(),
            has_space_alarm: alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace),
            corrupt_members: corrupt.map(|alarm| alarm.member.0).collect(),
            quotas: quotas.iter().map(|(prefix, limits)| measure(&view, prefix, limits)).collect(),
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            has_users: self.reader().auth().is_enabled(),
            has_autopilot: settings.autopilot.is_some(),
            heartbeat_millis: heartbeat_millis.try_into().unwrap_or(u64::MAX),
            ..ClusterView::default()
        }
    }

    fn leases_awaiting_space(&self) -> Option<ExpiredLeases> {
        let (count, ids) = self.inner.leases.deadlines.awaiting_space(NAMED_LEASES_MAX);
        let ids = ids.into_iter().map(|id| id.0).collect();
        (count > 0).then_some(ExpiredLeases { count: count as u64, ids })
    }

    /// The peers that answer now. The regular probes take an election timeout to notice one that has just failed.
    async fn probe_peers(&self, peers: &[MemberId], deadline: Duration) -> Vec<MemberId> {
        let time_max = deadline.saturating_sub(self.inner.raft.now());
        let probe = |id: MemberId| async move {
            let asking = async move { self.inner.health.uptimes(&[id]).await };
            E::timeout(time_max, Box::pin(asking)).await.ok()?.into_keys().next()
        };
        join_all(peers.iter().copied().map(probe)).await.into_iter().flatten().collect()
    }

    /// Waits until this member has passed a read barrier, and has synced and applied the entries that are in its log now. If
    /// that takes too long, returns the stage that is stuck.
    async fn check_progress(&self) -> Progress {
        let before = self.indexes();
        let term = self.status().term;

        // The barrier shows that a quorum confirms the leader. The entries after it include any write that hangs.
        let is_current = |now: Indexes| now.applied.min(now.durable) >= before.target(now);
        let mut has_passed_barrier = false;
        let checking = async {
            while self.read_barrier().await.is_err() {
                E::sleep(POLL_INTERVAL).await;
            }
            has_passed_barrier = true;
            while !is_current(self.indexes()) {
                E::sleep(POLL_INTERVAL).await;
            }
        };

        // A barrier also waits for entries, so it does not show whether requests reach the leader. A read index does.
        let mut has_read_index = false;
        let asking = async {
            while self.inner.read_index.newest_committed().boxed().await.is_none() {
                E::sleep(POLL_INTERVAL).await;
            }
            has_read_index = true;
        };

        // Run both under one time limit. A follower's read barrier takes two round trips.
        let travel_time = PROGRESS_CHECK_TIME_MAX.min(2 * self.inner.raft.longest_round_trip());
        let time_max = PROGRESS_CHECK_TIME_MAX + travel_time;
        let is_in_time = E::timeout(time_max, Box::pin(join(checking, asking))).await.is_ok();
        if is_in_time {
            return Progress::Current;
        }

        // The check has timed out: name the first stage that has not moved at all.
        let now = self.indexes();
        let target = before.target(now);
        let is_commit_stuck = before.committed == now.committed && now.committed < target;
        let is_sync_stuck = before.durable == now.durable && now.durable < target;
        let has_applied_nothing = before.applied == now.applied;
        let is_apply_stuck = has_applied_nothing && (!has_passed_barrier || now.applied < target);
        // A new leader gives no read index before it has committed an entry.
        let has_met_election = self.status().term != term;
        let is_leader_unreachable = !has_read_index && !has_passed_barrier && !has_met_election;
        // A long append explains why no index moves, but not why this member leaves undone the work that it already has.
        let has_own_backlog =
            is_sync_stuck || (has_applied_nothing && now.applied < before.committed.min(target));
        if !has_own_backlog && self.awaits_long_append(now.committed) {
            Progress::Slow
        } else if is_commit_stuck {
            Progress::NotCommitting
        } else if is_apply_stuck {
            Progress::NotApplying
        } else if is_sync_stuck {
            Progress::NotSyncing
        } else if is_leader_unreachable {
            Progress::NoLeader
        } else {
            Progress::Slow
        }
    }

    /// True if the append that this member waits for is still crossing a narrow link. A follower waits for its leader's append. A
    /// leader waits until a quorum has the entry after `committed_index`.
    fn awaits_long_append(&self, committed_index: u64) -> bool {
        let raft = &self.inner.raft;
        let mut transferring = self.inner.health.others();
        transferring.retain(|id| raft.time_since_useful_progress(*id) < raft.reply_time_max(*id));
        let has_entry = |id| raft.matched(id).is_some_and(|last| last.index > committed_index);
        match raft.leader() {
            Some(leader) if raft.is_me(leader) => {
                raft.is_quorum(|id| has_entry(id) || transferring.contains(&id))
            }
            Some(leader) => transferring.contains(&leader),
            None => false,
        }
    }

    fn indexes(&self) -> Indexes {
        let status = self.status();
        Indexes {
            last: status.last_index.unwrap_or(0),
            committed: status.committed_index.unwrap_or(0),
            applied: status.applied_index.unwrap_or(0),
            durable: self.durable_index().unwrap_or(0),
        }
    }

    fn raft_state(&self, progress: Progress, reachable: &[MemberId]) -> RaftState {
        let Components { raft, health, writer, snapshots, .. } = &*self.inner;
        // The regular check may be a heartbeat old, and puts fail from the moment at which the log is full.
        health.check_majority();
        let status = self.status();
        let last = raft.log_end().max(raft.reader.applied());
        let voters = self.voters().into_iter();
        let voters = voters.map(|ids| VoterSet { ids: ids.iter().map(|id| id.0).collect() });
        let others = health.others().into_iter();
        let split_from = others.filter(|id| raft.peers.refusals.has_split(*id));
        let wait = health.wait_reasons.describe(Some("its peers have yet to confirm its start"));
        let new_leader_age_max =
            PROGRESS_CHECK_TIME_MAX + NEW_LEADER_ROUND_TRIPS * raft.longest_round_trip();
        RaftState {
            progress: progress.into(),
            term: status.term,
            leader: status.leader.map(|id| id.0),
            has_new_leader: raft
                .leadership
                .leader_age()
                .is_some_and(|age| age < new_leader_age_max),
            reachable: reachable.iter().map(|id| id.0).collect(),
            voters: voters.collect(),
            last_term: last.map_or(0, |last| last.term),
            last_index: last.map_or(0, |last| last.index),
            purged_index: status.purged_index.unwrap_or(0),
            wait: wait.filter(|_| !raft.is_admitted()),
            split_from: split_from.map(|id| id.0).collect(),
            is_disk_full: health.is_disk_full() || health.budget.has_refused(),
            cannot_store_snapshot: snapshots.incoming.try_lock().is_ok_and(|it| it.keeps_failing()),
            // From a leader this means all puts. With a full log it still appends those of followers for a while.
            refuses_puts: writer.refuses_puts() || (raft.log.is_full() && !status.is_leader),
        }
    }
}

/// One limit of a prefix, for a report.
pub fn prefix_limit(resource: Resource, limit: u64, used: u64) -> PrefixLimit {
    let resource = match resource {
        Resource::Keys => peer::Resource::Keys,
        Resource::Bytes => peer::Resource::Bytes,
        Resource::HistoryBytes => peer::Resource::HistoryBytes,
    };
    PrefixLimit { resource: resource.into(), limit, used }
}

fn measure(view: &View, prefix: &Bytes, limits: &Limits) -> PrefixQuota {
    let usage = view.usage(&KeyRange::prefix(prefix.clone())).expect("only a meter refuses this");
    let limits =
        limits.iter().map(|(resource, limit)| prefix_limit(resource, limit, resource.of(&usage)));
    PrefixQuota { prefix: prefix.clone(), limits: limits.collect() }
}
