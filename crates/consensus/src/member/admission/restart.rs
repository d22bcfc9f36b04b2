//! Gathers the facts about a member that starts with data: another process with its id, what its peers have seen of it, and
//! the result of a force.

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::lifecycle::{
    Action, DiskEnd, Event, OldAddress, Original, Restart, is_conclusive,
};
use kvorum_proto::peer::ProbeReply;
use kvorum_types::{MemberId, Position};
use parking_lot::Mutex;

use super::Admission;
use crate::environment::Environment;
use crate::peers::Refusal;

impl<E: Environment> Admission<E> {
    /// The peer URLs of this member in the member list, if it has started with others.
    pub(super) fn old_urls(&self) -> Option<Vec<String>> {
        let stored = self.peers.addresses.of(self.raft.id);
        let own = self.raft.settings.own_urls();
        (!own.is_empty() && !stored.iter().all(|url| own.contains(url))).then_some(stored)
    }

    /// Calls the member's former URLs until no other process with its id is found there.
    pub(super) async fn ask_at_old_address(&self) -> Action {
        let urls = self.old_urls().unwrap_or_default();
        let mut facts = OldAddress { me: self.raft.id, urls, ..OldAddress::default() };
        loop {
            let finding =
                self.peers.dialer.finds_other_run::<E::Runtime>(self.raft.id, &facts.urls);
            let has_answered = finding.await;
            facts.now = self.raft.now();
            if has_answered {
                facts.original = Some(Original::seen(facts.original, facts.now));
            }
            match self.decide(Event::OldAddress(&facts)) {
                Action::Wait(wait) => self.show_wait(&wait),
                action => return action,
            }
            E::sleep(self.raft.election_timeout()).await;
        }
    }

    /// Asks all peers in rounds, until the member may vote or has to exit. Each round has fresh answers.
    pub(super) async fn ask_about_disk(&self) -> Action {
        self.health.wait_reasons.clear_at_start();
        self.peers.dialer.allow_calls();
        let log = &self.raft.log;
        let disk = DiskEnd {
            voted_term: log.vote().map_or(0, |vote| vote.term),
            last: log.last().or(log.purged()).max(self.raft.reader.applied()),
        };
        let mut facts = Restart { disk, ..Restart::default() };
        loop {
            let next_round = self.raft.now() + self.raft.election_timeout();
            if let Some(action) = self.run_round(&mut facts).await {
                return action;
            }
            E::sleep(next_round.saturating_sub(self.raft.now())).await;
        }
    }

    /// Waits until the last entry of a force is applied, and openraft knows that it is.
    pub(super) async fn apply_force(&self, entry: Option<Position>) -> Action {
        let former = self.raft.reader.members();
        let index = entry.map(|entry| entry.index);
        while self.raft.committed_membership().log_id().as_ref().map(|at| at.index) < index
            || self.raft.reader.applied().map(|at| at.index) < index
        {
            E::sleep(self.raft.heartbeat_interval()).await;
        }
        // Clients are served already, and may have added a member since.
        let members = self.raft.reader.members();
        let mut remaining = members.iter().filter(|it| former.iter().any(|old| old.id == it.id));
        let is_alone = remaining.all(|it| self.raft.is_me(it.id))
            && members.iter().any(|it| self.raft.is_me(it.id) && !it.is_learner);
        let action = self.decide(Event::ForceApplied { is_alone });
        if action == Action::Vote {
            tracing::info!("this member is now the only one of its cluster");
        }
        action
    }

    /// Asks all peers at once. Each answer is checked as it arrives, because another may never come. None if the member waits.
    async fn run_round(&self, facts: &mut Restart) -> Option<Action> {
        let others = self.health.others();
        facts.replies.clear();
        let untried = &Mutex::new(others.clone());
        let ask = |id| async move { (id, self.answer_of(id, untried).await) };
        let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
        let mut deadline = self.raft.now() + self.raft.election_timeout();
        loop {
            let left = deadline.saturating_sub(self.raft.now());
            let answer = match E::timeout(left, answers.next()).await {
                // Connecting to a distant peer takes longer than an election timeout.
                Err(_) if !untried.lock().is_empty() => {
                    deadline = self.raft.now() + self.raft.heartbeat_interval() / 4;
                    continue;
                }
                answer => answer.ok().flatten(),
            };
            facts.now = self.raft.now();
            facts.is_round_over = answer.is_none();
            // Raft reports its voters a moment after the start, so they are read anew each time.
            facts.voters = self.raft.voters();
            facts.voters.retain(|id| !self.raft.is_me(*id));
            match answer {
                Some(reply) => facts.replies.push(reply),
                None => self.record_duplicate(facts),
            }
            match self.decide(Event::Restart(facts)) {
                Action::Continue => {}
                Action::Wait(wait) => self.show_wait(&wait),
                action => return Some(action),
            }
            if facts.is_round_over {
                return None;
            }
        }
    }

    /// Records a peer that has not answered because it is connected to another process with this member's id.
    fn record_duplicate(&self, facts: &mut Restart) {
        let refusing = self.peers.refusals.peers(Refusal::Duplicate, facts.now);
        if let Some(peer) = refusing.into_iter().find(|peer| !facts.has_answered(*peer)) {
            let earlier = facts.duplicate.map(|(_, original)| original);
            facts.duplicate = Some((peer, Original::seen(earlier, facts.now)));
        }
    }

    /// Probes a peer until it gives an answer that counts. The peer leaves `untried` when its first probe has ended.
    async fn answer_of(&self, peer: MemberId, untried: &Mutex<Vec<MemberId>>) -> ProbeReply {
        loop {
            let reply = self.health.probe(peer, self.raft.id).await;
            untried.lock().retain(|id| *id != peer);
            if let Some(reply) = reply.filter(|reply| is_conclusive(&self.state.lock(), reply)) {
                return reply;
            }
            E::sleep(self.raft.heartbeat_interval() / 2).await;
        }
    }
}
