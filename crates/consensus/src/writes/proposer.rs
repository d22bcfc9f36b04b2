//! The proposer task: takes waiting requests to Raft if this member leads, otherwise to the leader.

use std::sync::Arc;

use kvorum_proto::peer;
use kvorum_proto::peer::forward_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::not_appended::Reason;
use openraft::errors::ClientWriteError;
use openraft::vote::leader_id_std::CommittedLeaderId;

use super::Writer;
use super::proposals::{NextEntry, Slot};
use super::space::ReserveError;
use super::ticket::Ticket;
use super::time_marks::TimeMarker;
use crate::environment::{Environment, ProposeError};
use crate::peers::CallError;
use crate::peers::messages::{Completion, Proposal, codec};
use crate::raft::VotedLeader;

impl<E: Environment> Writer<E> {
    /// Runs until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let marker = TimeMarker::default();
        loop {
            while let Some(leader) = self.raft.voted_leader() {
                let as_leader = self.raft.is_me(leader.id);
                if !as_leader {
                    self.proposals.refuse_as_follower();
                    // Peers take a member's announcement in the log for proof that the member has had a log, so it must not
                    // forward one before.
                    if !self.raft.has_log() {
                        self.proposals.hold();
                        break;
                    }
                }
                let Some(next) = self.proposals.next_entry(leader.term, as_leader) else { break };
                if as_leader {
                    // A leader proposes inline, to keep entries in order. A follower spawns, so that round trips overlap.
                    self.hand_to_raft(&marker, leader.term, next).await;
                } else {
                    E::spawn(self.clone().forward_to_leader(leader, next));
                }
            }
            if self.raft.voted_leader().is_none() {
                self.proposals.wait_for_leader();
                // A leader elected between the two checks was announced before `wait_for_leader`, so the change is repeated
                // here.
                if self.raft.voted_leader().is_some() {
                    self.proposals.leadership_changed();
                }
            }
            if self.raft.or_stopped(self.wait()).await.is_none() {
                return;
            }
        }
    }

    /// Waits until there may be something to send, or a delay after a refusal has ended.
    async fn wait(&self) {
        let woken = self.proposals.wait_for_work();
        match self.proposals.hold_back() {
            None => woken.await,
            Some(time) => _ = E::select2(Box::pin(woken), Box::pin(E::sleep(time))).await,
        }
    }

    /// Hands an entry to Raft, as the leader.
    async fn hand_to_raft(&self, marker: &TimeMarker, term: u64, next: NextEntry) {
        let slot = Arc::new(Slot::take(self.proposals.clone(), next.entry.len()));
        let ticket = Arc::new(Ticket::new(self.proposals.clone(), next.parts, &slot));
        let (entry, marked_by) = match self.time_mark(marker, term) {
            Some(second) => {
                (self.proposals.with_time_mark(next.entry, second), Some(marker.clone()))
            }
            None => (next.entry, None),
        };
        // Raft appends whatever it is given, so the log space is reserved before.
        let reservation = self.reserve_for_proposal(entry.len()).await;
        let reservation = match reservation.inspect_err(|_| marker.repeat()) {
            Ok(reservation) => reservation,
            Err(ReserveError::Full) => return ticket.refused_for_space(),
            Err(ReserveError::Busy) => return ticket.refused(),
        };
        let refused = ticket.clone();
        // The slot is freed when the entry is applied, refused or lost.
        let completion = Completion::new(move |result: Result<_, ClientWriteError<_>>| {
            if let Err(ClientWriteError::ForwardToLeader(_)) = result {
                marked_by.inspect(TimeMarker::repeat);
                refused.refused();
            }
            drop(slot);
        });
        let reservation = Some(Arc::new(reservation));
        let proposal = Proposal { entry, ticket: Some(ticket), reservation };
        let write = self.raft.openraft.write(proposal);
        // Bound to the term: a batch that is requeued after a leader change must not also be appended in the new term.
        let write = write.with_leader(CommittedLeaderId::new(term)).responder(completion);
        // Once stopped, Raft answers no write; the waiting clients get their error when the member stops.
        drop(write.await);
    }

    /// Forwards a batch to the leader, and records whether it was appended, refused, not appended, or may be either.
    async fn forward_to_leader(self: Arc<Self>, leader: VotedLeader, next: NextEntry) {
        let Some(sequence) = next.parts.own.first().copied() else { return };
        let proposals = &self.proposals;
        let request = peer::ForwardRequest { entry: next.entry, term: leader.term };
        let peer = self.raft.peers.get(leader.id);
        let time_limit = self.raft.reply_time_max(leader.id);
        let reply =
            peer.writes.call_within::<E::Runtime>(Body::ForwardRequest(request), time_limit).await;
        // Only a request that was never sent may be retried. After a lost reply, a retry could apply the batch twice.
        let outcome = match reply {
            Ok(Body::ForwardReply(peer::ForwardReply { outcome: Some(outcome) })) => outcome,
            Err(CallError::NotSent(_)) => return proposals.not_appended(&[sequence]),
            Ok(_) | Err(CallError::Lost) => {
                // A firewall may drop this connection's packets, while probes get their answers on one that the leader opened.
                peer.writes.retire_if_silent(time_limit);
                return proposals.unknown(sequence);
            }
        };
        let refusal = match outcome {
            Outcome::NotAppended(refusal) => refusal,
            Outcome::Appended(at) => {
                return proposals.appended(&[sequence], codec::position_from_wire(at));
            }
        };
        // A lack of resources is the client's to handle. After any other refusal the batch is sent again.
        let error = match refusal.reason() {
            Reason::TooManyRequests => ProposeError::TooManyRequests,
            Reason::NoSpace => ProposeError::NoSpace,
            Reason::NoMemory => ProposeError::NoMemory,
            Reason::Unspecified | Reason::NotLeader | Reason::Stopped => {
                return proposals.not_appended(&[sequence]);
            }
        };
        proposals.refused(sequence, &refusal.refused, &error);
    }
}
