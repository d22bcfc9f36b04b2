//! Confirmation of leadership: a leader asks the other members whether they have voted for a later leader.
//!
//! A leader that was cut off or suspended may have been replaced without knowing it. So before it answers a read it
//! runs a *round*: it reads its term, the newest configuration and the commit index together, and then asks every voter
//! for the newest vote it has saved. The round succeeds when a majority has saved no vote of a later term. In a joint
//! configuration both halves need a majority. The leader counts itself by the same rule, and only if it has a vote.
//!
//! # Why it is safe
//!
//! Suppose that a later leader has acknowledged a write before the round began. A majority voted for that leader and
//! saved its votes before the election was won. Each configuration differs from the one before it by one step, so this
//! majority and the one that answers the round share a member. That member saved a later vote before it was asked, and
//! its answer shows it. Therefore no later leader had acknowledged anything, and everything that this leader had
//! committed is covered by the commit index read at its beginning. That index is used only if its entry is of the leader's
//! own term: before that, the leader does not know what earlier leaders committed.
//!
//! A vote survives a restart, so a restarted voter gives the same answer. Members that are not yet allowed to vote give
//! no answer. No answer waits for a disk: a vote that is being saved counts as saved. Rounds may overlap: each has requests of
//! its own. The witness answers only to its holder: it can have voted for nobody else.
//!
//! # Reported syncs
//!
//! A follower may have acknowledged a write that the leader has not committed yet ([`super::sync_reports`]). So a round also
//! waits for the commit of every sync that was reported at its beginning. A follower commits only what it has synced itself, so
//! its answer can lower that bound. Then reads continue while no follower's disk takes entries.
//!
//! # Requests from followers
//!
//! A follower's request contains the newest vote that it has saved. This counts as its answer to a round that began
//! when it sent the request, after its reads had arrived. If the leader and this follower are a majority, as in a
//! cluster of three, the leader asks nobody else. The leader reads the commit index and the configuration later than
//! the follower read its vote. That does no harm: the index covers more, and while a later leader exists the
//! configuration can advance by one step at most.
//!
//! openraft records when its peers last replied, but these times are not used here: it matches replies to appends by
//! log id, so a late reply to an older append can count for a newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;
use openraft::{RaftState, ServerState};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::RaftMember;
use super::witness::Tenure;
use crate::environment::{Environment, Runtime};
use crate::peers::messages::{Membership, TypeConfig, codec, membership, position};

/// Pause before a peer that did not answer is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Size of the queue of answers. It holds one per peer at most.
const ANSWERS_MAX: usize = 64;

/// The entry that a read has to wait for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReadPosition {
    Committed(Position),
    /// The leader has reported its sync, and may never commit it.
    Reported(Position),
}

/// The time at which each other member last confirmed this leader.
///
/// - Each time is when the answer was due: a usual round trip after the request. So an answer that was held up does not look
///   newer than it is, and a distant member does not look unresponsive. No read rests on these times.
#[derive(Default)]
pub(crate) struct Confirmations {
    confirmed: Mutex<Confirmed>,
    /// Time of the last round that was started for [`RaftMember::is_round_due`] and not for a read.
    asked_at: Mutex<Option<Duration>>,
}

#[derive(Default)]
struct Confirmed {
    term: u64,
    at: BTreeMap<MemberId, Duration>,
}

impl Confirmations {
    /// Records that `by` had not voted for a leader after `term` by an answer that was due at `due_at`.
    fn record(&self, term: u64, by: MemberId, due_at: Duration) {
        let mut confirmed = self.confirmed.lock();
        if confirmed.term < term {
            *confirmed = Confirmed { term, at: BTreeMap::new() };
        }
        if confirmed.term == term {
            let at = confirmed.at.entry(by).or_default();
            *at = due_at.max(*at);
        }
    }

    /// The time at which `by` last confirmed the leader of `term`.
    pub(crate) fn last_by(&self, term: u64, by: MemberId) -> Option<Duration> {
        let confirmed = self.confirmed.lock();
        (confirmed.term == term).then(|| confirmed.at.get(&by).copied()).flatten()
    }

    /// The time at which a majority of the voters last confirmed `me` as the leader of `term`. It is `now` if no other
    /// member is needed.
    pub(crate) fn last_by_majority(
        &self,
        term: u64,
        membership: &Membership,
        me: MemberId,
        now: Duration,
    ) -> Option<Duration> {
        let time_of = |id: &u64| match MemberId(*id) {
            id if id == me => Some(now),
            id => self.last_by(term, id),
        };
        let majority_of = |voters: &BTreeSet<u64>| {
            let mut times: Vec<Option<Duration>> = voters.iter().map(time_of).collect();
            times.sort_unstable_by(|a, b| b.cmp(a));
            times.get(voters.len() / 2).copied().flatten()
        };
        // None sorts before any time.
        membership.get_joint_config().iter().map(majority_of).min().flatten()
    }
}

impl<E: Environment> RaftMember<E> {
    /// True from time to time, for a round even without reads: so a leader knows which members respond, and notices when it
    /// has lost quorum. Must be called often. `is_unconfirmed` is true while no majority has confirmed this leader
    /// lately.
    pub(crate) fn is_round_due(&self, leading_term: Option<u64>, is_unconfirmed: bool) -> bool {
        let now = self.now();
        let mut asked_at = self.confirmations.asked_at.lock();
        if leading_term.is_none() {
            *asked_at = None;
            return false;
        }
        let interval = if is_unconfirmed { RETRY_DELAY } else { self.election_timeout() / 4 };
        if asked_at.is_some_and(|at| now.saturating_sub(at) < interval) {
            return false;
        }
        *asked_at = Some(now);
        true
    }

    /// Answers a leader's request for confirmation with the newest vote that this member has saved or is saving.
    pub(crate) fn confirmation_reply(&self) -> peer::VoteReply {
        let vote = self.log.vote().as_ref().map(codec::log_vote_to_wire);
        peer::VoteReply { vote, granted: false, last: None, synced_index: self.log.durable_index() }
    }

    /// Answers a follower's request for the commit index without asking other members. None unless
    /// this member leads and the two of them are a majority. `vote` is the newest vote that the follower had saved when
    /// it asked.
    pub(crate) async fn confirm_with_follower(
        &self,
        follower: MemberId,
        vote: Option<peer::Vote>,
    ) -> Option<ReadPosition> {
        let asker = (follower, vote?.term);
        let start = self.openraft.with_raft_state(RoundStart::of::<E::Runtime>).await.ok()??;
        let own_term = self.log.vote().map_or(0, |vote| vote.term);
        let committed = start.confirmed_by([(self.id, own_term), asker])?;
        let reported = self.sync_reports.newest_after(committed);
        Some(reported.map_or(ReadPosition::Committed(committed), ReadPosition::Reported))
    }

    /// Runs a round and returns a committed entry that covers all writes acknowledged before it began. None if this member does
    /// not lead, has committed nothing in its term yet, or too many voters have voted for a later leader. None also if a
    /// reported entry is not committed in time.
    pub(crate) async fn confirm(self: &Arc<Self>) -> Option<Position> {
        // Another round would wait for newer reports. So with less time than a voter may lag, none might ever succeed.
        let deadline = self.now() + self.report_lag_max() + self.longest_round_trip();
        let start = self.openraft.with_raft_state(RoundStart::of::<E::Runtime>).await.ok()??;
        let reports = start.committed.map(|committed| self.sync_reports.after(committed));
        let mut reports = reports.unwrap_or_default();
        let own_term = self.log.vote().map_or(0, |vote| vote.term);
        // True for members that have not voted for a later leader, false for those that have.
        let mut confirmed_by_id = BTreeMap::from([(self.id, own_term <= start.term)]);
        let (answers_tx, mut answers) = mpsc::channel(ANSWERS_MAX);
        for id in self.to_ask(&start) {
            E::spawn(self.clone().ask_to_confirm(answers_tx.clone(), id, start.term));
        }
        if let Some(witness) = membership::witness(&start.membership) {
            let tenure = Tenure { witness, term: start.term };
            E::spawn(self.clone().confirm_for_witness(answers_tx.clone(), tenure));
        }
        while !start.is_majority(|id| confirmed_by_id.get(&id) == Some(&true)) {
            if !start.is_majority(|id| confirmed_by_id.get(&id) != Some(&false)) {
                return None;
            }
            let answer = answers.recv().await?;
            confirmed_by_id.insert(answer.by, answer.voted_term <= start.term);
            answer.limit(&mut reports);
        }
        let covering = Box::pin(self.cover_reports(start.committed?, &mut reports, answers));
        let time_left = deadline.saturating_sub(self.now()).max(self.heartbeat_interval());
        let Ok(read) = E::timeout(time_left, covering).await else {
            self.warn_of_blocked_reads(&reports);
            return None;
        };
        read
    }

    /// Waits until the reports are committed, or further answers lower them. Returns an entry that covers them.
    async fn cover_reports(
        &self,
        committed: Position,
        reports: &mut BTreeMap<MemberId, Position>,
        mut answers: mpsc::Receiver<Answer>,
    ) -> Option<Position> {
        while let Some(reported) = reports.values().copied().max().filter(|it| *it > committed) {
            let commit = self.sync_reports.log_events.wait_for_commit(&self.log, reported);
            match E::select2(pin!(commit), pin!(answers.recv())).await {
                Select2::First(is_committed) => return is_committed.then_some(reported),
                Select2::Second(answer) => answer?.limit(reports),
            }
        }
        Some(committed)
    }

    /// The members to ask: every other voter, and learners that were not asked for a while, to keep their state up to
    /// date.
    fn to_ask(&self, start: &RoundStart) -> BTreeSet<MemberId> {
        let now = self.now();
        let is_voter = |id: MemberId| start.membership.voter_ids().any(|voter| voter == id.0);
        let is_due = |id: MemberId| {
            let last = self.confirmations.last_by(start.term, id);
            last.is_none_or(|at| now.saturating_sub(at) >= self.election_timeout() / 8)
        };
        let others = membership::members(&start.membership).map(|(id, _)| MemberId(*id));
        others.filter(|id| !self.is_me(*id) && (is_voter(*id) || is_due(*id))).collect()
    }

    /// Asks one peer until it answers or the round ends. An answer that comes after the end is still recorded.
    async fn ask_to_confirm(
        self: Arc<Self>,
        answers: mpsc::Sender<Answer>,
        by: MemberId,
        term: u64,
    ) {
        let peer = self.peers.get(by);
        // A free permit comes first, so that a leader that is a quorum by itself still hears its learners.
        let turn = E::select2(pin!(peer.confirmations.acquire()), pin!(answers.closed())).await;
        let Select2::First(_permit) = turn else { return };
        loop {
            let asked_at = self.now();
            if let Some(answer) = self.newest_vote(by, term).await {
                if answer.voted_term <= term {
                    let due_at = self.now().min(asked_at + self.round_trips.to(by));
                    self.confirmations.record(term, by, due_at);
                } else {
                    // The reply to a heartbeat tells openraft of the later vote.
                    drop(self.openraft.trigger().heartbeat().await);
                }
                return drop(answers.send(answer).await);
            }
            E::sleep(RETRY_DELAY).await;
            if answers.is_closed() {
                return;
            }
        }
    }

    /// Answers for the witness, if this leader holds it before the round ends.
    async fn confirm_for_witness(self: Arc<Self>, answers: mpsc::Sender<Answer>, tenure: Tenure) {
        let acquired = self.witness.hold.acquired(|held| held == tenure);
        if let Select2::First(()) = E::select2(pin!(acquired), pin!(answers.closed())).await {
            self.confirmations.record(tenure.term, WITNESS, self.now());
            let answer = Answer { by: WITNESS, voted_term: tenure.term, synced_index: None };
            drop(answers.send(answer).await);
        }
    }

    /// Asks a peer for the newest vote that it has saved. None if it does not answer in time.
    async fn newest_vote(&self, by: MemberId, term: u64) -> Option<Answer> {
        let candidate = self.id.0;
        let withdrawn = self.sync_reports.to_withdraw(by, self.log.committed());
        let question = Body::VoteRequest(peer::VoteRequest {
            vote: Some(peer::Vote { term, candidate, has_candidate: true, committed: false }),
            // Like a pre-vote, the request changes nothing on the peer.
            pre_vote: true,
            confirm_leader: true,
            withdrawn_report: withdrawn.map(|report| codec::position_to_wire(report.synced)),
            ..peer::VoteRequest::default()
        });
        let peer = self.peers.get(by);
        let asking = peer.control.call::<E::Runtime>(question);
        let Ok(Ok(Body::VoteReply(reply))) =
            E::timeout(self.reply_time_max(by), Box::pin(asking)).await
        else {
            return None;
        };
        if let Some((report, synced_index)) = withdrawn.zip(reply.synced_index) {
            self.sync_reports.record_withdrawal(by, report, synced_index);
        }
        let voted_term = reply.vote.map_or(0, |vote| vote.term);
        Some(Answer { by, voted_term, synced_index: reply.synced_index })
    }
}

/// The leader's state at the beginning of a round.
struct RoundStart {
    term: u64,
    membership: Membership,
    /// The newest committed entry. None until an entry of `term` is committed.
    committed: Option<Position>,
}

impl RoundStart {
    fn of<R: Runtime>(state: &RaftState<TypeConfig<R>>) -> Option<RoundStart> {
        if state.server_state != ServerState::Leader {
            return None;
        }
        let term = state.vote_ref().leader_id.term;
        let committed = state.cluster_committed().max(state.local_committed()).map(position);
        let committed = committed.filter(|position| position.term == term);
        let membership = state.membership_state.effective().membership().clone();
        Some(RoundStart { term, membership, committed })
    }

    /// The newest committed entry, if these two members are a majority and neither has voted in a later term.
    fn confirmed_by(self, voted: [(MemberId, u64); 2]) -> Option<Position> {
        let is_confirmed = |id| voted.iter().any(|(by, term)| *by == id && *term <= self.term);
        self.committed.filter(|_| self.is_majority(is_confirmed))
    }

    fn is_majority(&self, among: impl Fn(MemberId) -> bool) -> bool {
        is_majority(&self.membership, among)
    }
}

/// True if the voters for which `among` holds are a majority, in both halves of a joint configuration.
pub(super) fn is_majority(membership: &Membership, among: impl Fn(MemberId) -> bool) -> bool {
    membership
        .get_joint_config()
        .iter()
        .all(|voters| voters.iter().filter(|id| among(MemberId(**id))).count() > voters.len() / 2)
}

/// A peer's answer in a round.
struct Answer {
    by: MemberId,
    /// The term of the peer's newest vote.
    voted_term: u64,
    /// The last entry that the peer has synced. None for the witness.
    synced_index: Option<u64>,
}

impl Answer {
    /// Lowers the report to this peer to the last entry that it can have committed. Its commit index would not do: that may
    /// go back in a crash.
    fn limit(&self, reports: &mut BTreeMap<MemberId, Position>) {
        if let Some((reported, synced_index)) = reports.get_mut(&self.by).zip(self.synced_index) {
            reported.index = reported.index.min(synced_index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::messages::Node;

    const ME: MemberId = MemberId(1);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn membership(configs: &[&[u64]]) -> Membership {
        let nodes = configs.concat().into_iter().map(|id| (id, Node::default()));
        let nodes = nodes.collect::<BTreeMap<_, _>>();
        let configs = configs.iter().map(|voters| voters.iter().copied().collect());
        Membership::new(configs.collect(), nodes).expect("voters are members")
    }

    fn last(confirmations: &Confirmations, configs: &[&[u64]]) -> Option<Duration> {
        confirmations.last_by_majority(7, &membership(configs), ME, seconds(9))
    }

    #[test]
    fn a_majority_has_confirmed_when_its_slowest_member_did() {
        let confirmations = Confirmations::default();
        assert_eq!(last(&confirmations, &[&[1]]), Some(seconds(9)), "nobody else is needed");
        assert_eq!(last(&confirmations, &[&[1, 2, 3]]), None);
        confirmations.record(7, MemberId(2), seconds(5));
        assert_eq!(last(&confirmations, &[&[1, 2, 3]]), Some(seconds(5)));
        assert_eq!(last(&confirmations, &[&[1, 2, 3, 4]]), None);
        confirmations.record(7, MemberId(3), seconds(4));
        assert_eq!(last(&confirmations, &[&[1, 2, 3]]), Some(seconds(5)));
        assert_eq!(last(&confirmations, &[&[1, 2, 3, 4]]), Some(seconds(4)));
        assert_eq!(last(&confirmations, &[&[2, 3]]), Some(seconds(4)), "it has no vote itself");
    }

    #[test]
    fn a_leader_and_the_follower_that_asks_are_a_majority_of_three() {
        let confirmed = |configs: &[&[u64]], own_term, asker, asker_term| {
            let committed = Some(Position::new(7, 20));
            let start = RoundStart { term: 7, membership: membership(configs), committed };
            start.confirmed_by([(ME, own_term), (MemberId(asker), asker_term)]).is_some()
        };
        assert!(confirmed(&[&[1, 2, 3]], 7, 2, 7));
        assert!(confirmed(&[&[1, 2, 3]], 7, 2, 6), "it has not heard of the leader's election yet");
        assert!(!confirmed(&[&[1, 2, 3]], 7, 2, 8), "the follower has voted for a later leader");
        assert!(!confirmed(&[&[1, 2, 3]], 8, 2, 7), "the leader itself has");
        assert!(!confirmed(&[&[1, 2, 3]], 7, 4, 7), "the follower has no vote");
        assert!(!confirmed(&[&[2, 3]], 7, 2, 7), "the leader has no vote");
        assert!(!confirmed(&[&[1, 2, 3, 4]], 7, 2, 7), "two of four are no majority");
        assert!(!confirmed(&[&[1, 2, 3], &[1, 4, 5]], 7, 2, 7), "one half lacks a majority");
        let unknown = RoundStart { term: 7, membership: membership(&[&[1, 2]]), committed: None };
        assert_eq!(unknown.confirmed_by([(ME, 7), (MemberId(2), 7)]), None);
    }

    #[test]
    fn both_halves_of_a_joint_configuration_need_a_majority() {
        let confirmations = Confirmations::default();
        confirmations.record(7, MemberId(2), seconds(5));
        assert_eq!(last(&confirmations, &[&[1, 2, 3], &[1, 4, 5]]), None);
        confirmations.record(7, MemberId(4), seconds(3));
        assert_eq!(last(&confirmations, &[&[1, 2, 3], &[1, 4, 5]]), Some(seconds(3)));
    }

    #[test]
    fn an_answer_counts_for_its_term_and_from_when_it_was_due() {
        let confirmations = Confirmations::default();
        confirmations.record(7, MemberId(2), seconds(5));
        confirmations.record(7, MemberId(2), seconds(3));
        assert_eq!(confirmations.last_by(7, MemberId(2)), Some(seconds(5)), "it came late");
        confirmations.record(6, MemberId(2), seconds(8));
        assert_eq!(confirmations.last_by(7, MemberId(2)), Some(seconds(5)));
        confirmations.record(8, MemberId(3), seconds(8));
        assert_eq!(confirmations.last_by(7, MemberId(2)), None);
        assert_eq!(confirmations.last_by(8, MemberId(2)), None, "it was asked in another term");
    }
}
