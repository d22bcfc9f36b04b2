//! The proposer task: takes waiting requests to the local engine if this member leads, otherwise to the leader.

use std::sync::Arc;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use openraft::async_runtime::Select2;
use openraft::errors::ClientWriteError;
use openraft::vote::leader_id_std::CommittedLeaderId;

use super::WriteContext;
use super::proposals::{NextEntry, Slot};
use super::space::{self, NoRoom};
use super::ticket::Ticket;
use super::time_marks::TimeMarker;
use crate::environment::{Environment, ProposeError};
use crate::peers::CallError;
use crate::peers::messages::{Completion, Proposal, codec};
use crate::raft::VotedLeader;

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<WriteContext<E>>) {
    let marker = TimeMarker::default();
    loop {
        while let Some(leader) = shared.voted_leader() {
            let as_leader = shared.is_me(leader.id);
            if !as_leader {
                shared.proposals.refuse_as_follower();
                // Peers take a member's announcement in the log for proof that the member has had a log, so it must not
                // forward one before.
                if !shared.has_log() {
                    shared.proposals.hold();
                    break;
                }
            }
            let Some(next) = shared.proposals.next_entry(leader.term, as_leader) else { break };
            if as_leader {
                propose_here(&shared, &marker, leader.term, next).await;
            } else {
                E::spawn(propose_there(shared.clone(), leader, next));
            }
        }
        if shared.voted_leader().is_none() {
            shared.proposals.wait_for_leader();
            // A leader elected between the two checks was announced before `wait_for_leader`, so the change is repeated
            // here.
            if shared.voted_leader().is_some() {
                shared.proposals.leadership_changed();
            }
        }
        if wait(&shared).await.is_err() {
            return;
        }
    }
}

struct Stopped;

async fn wait<E: Environment>(shared: &WriteContext<E>) -> Result<(), Stopped> {
    let called = async {
        match shared.proposals.hold_back() {
            None => shared.proposals.wait_for_work().await,
            Some(time) => {
                let called = Box::pin(shared.proposals.wait_for_work());
                E::select2(called, Box::pin(E::sleep(time))).await;
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(called)).await {
        Select2::First(()) => Err(Stopped),
        Select2::Second(()) => Ok(()),
    }
}

/// Proposes an entry to the local engine, as the leader.
async fn propose_here<E: Environment>(
    shared: &WriteContext<E>,
    marker: &TimeMarker,
    term: u64,
    next: NextEntry,
) {
    let ticket = Arc::new(Ticket::new(shared.proposals.clone(), next.parts));
    let slot = Slot::new(shared.proposals.clone());
    let (entry, marked_by) = match marker.next(shared, term) {
        Some(second) => (shared.proposals.with_time_mark(next.entry, second), Some(marker.clone())),
        None => (next.entry, None),
    };
    let room = space::for_proposal(shared, entry.len()).await;
    let room = match room.inspect_err(|_| marker.repeat()) {
        Ok(room) => room,
        Err(NoRoom::Full) => return ticket.refused_for_space(),
        Err(NoRoom::Busy) => return ticket.refused(),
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
    let room = Some(Arc::new(room));
    let proposal = Proposal { entry, ticket: Some(ticket), room };
    let write = shared.engine.write(proposal);
    let write = write.with_leader(CommittedLeaderId::new(term)).responder(completion);
    // A stopped engine answers no write; the waiting clients get their error when the member stops.
    drop(write.await);
}

/// Forwards a batch to the leader, and records whether it was appended, refused, not appended, or may be either.
async fn propose_there<E: Environment>(
    shared: Arc<WriteContext<E>>,
    leader: VotedLeader,
    next: NextEntry,
) {
    use peer::forward_reply::Outcome;
    use peer::not_appended::Reason;
    let Some(sequence) = next.parts.own.first().copied() else { return };
    let proposals = &shared.proposals;
    let request = peer::ForwardRequest { entry: next.entry, term: leader.term };
    let peer = shared.peers.get(leader.id);
    let call = peer.forward.call::<E::Runtime>(Body::ForwardRequest(request));
    let reply = E::timeout(shared.peer_timeout(), call).await;
    match reply.unwrap_or(Err(CallError::Lost)) {
        Ok(Body::ForwardReply(reply)) => match reply.outcome {
            Some(Outcome::Appended(at)) => {
                proposals.appended(&[sequence], codec::position_from_wire(at));
            }
            Some(Outcome::NotAppended(refusal)) => match refusal.reason() {
                Reason::TooManyRequests => {
                    proposals.refused(sequence, &ProposeError::TooManyRequests);
                }
                Reason::NoSpace => {
                    let refused = &refusal.refused;
                    proposals.refused_in_part(sequence, refused, &ProposeError::NoSpace);
                }
                Reason::NoMemory => {
                    let refused = &refusal.refused;
                    proposals.refused_in_part(sequence, refused, &ProposeError::NoMemory);
                }
                Reason::Unspecified | Reason::NotLeader | Reason::Stopped => {
                    proposals.not_appended(&[sequence]);
                }
            },
            None => proposals.unknown(sequence),
        },
        Err(CallError::NotSent(_)) => proposals.not_appended(&[sequence]),
        Ok(_) | Err(CallError::Lost) => proposals.unknown(sequence),
    }
}
