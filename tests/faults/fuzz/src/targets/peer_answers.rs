//! The answers of a peer to requests for a vote, about its leader, to append entries, and to take over the leadership.
//!
//! Input: up to eight answers, each a message as in a frame.
//!
//! - Every answer to a pending request is accepted, in the order of the requests.
//! - An answer to no request, or to another one, is ignored.

use bytes::Bytes;
use kvorum_consensus::fuzz::{self, APPENDS, Taken};
use kvorum_proto::peer::append_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{AppendReply, LogId, Message, TransferReply, Vote, VoteReply};
use prost::Message as _;

use super::peer_stream::block_on;
use crate::input::{Input, Writer};

const ANSWERS_MAX: usize = 8;

/// Runs the target.
pub fn peer_answers(bytes: &[u8]) {
    let answers = Input::new(bytes).sections(ANSWERS_MAX);
    let answers: Vec<Bytes> = answers.into_iter().map(Bytes::copy_from_slice).collect();
    let taken = block_on(fuzz::answers(answers.clone()));
    // An unreadable answer ends its connection.
    let read = answers.into_iter().map_while(|answer| {
        let message = Message::decode(answer).ok()?;
        Some((message.id, message.body?))
    });
    let read: Vec<(u64, Body)> = read.collect();
    let first = read.iter().find(|(id, _)| *id == 1).map(|(_, body)| body);
    let vote = match first {
        Some(Body::VoteReply(reply)) if is_whole(reply.vote) => {
            Some(VoteReply { synced_index: None, ..*reply })
        }
        _ => None,
    };
    let heartbeat = match first {
        Some(Body::AppendReply(reply)) => outcome(reply, true),
        _ => None,
    };
    let is_transferred = first == Some(&Body::TransferReply(TransferReply { accepted: true }));
    assert_eq!(taken, Taken { vote, heartbeat, appends: appends(&read), is_transferred });
}

fn is_whole(vote: Option<Vote>) -> bool {
    vote.is_some_and(|vote| vote.has_candidate)
}

/// The accepted form of an answer to an append. An append at the beginning of the log cannot conflict.
fn outcome(reply: &AppendReply, has_entry_before: bool) -> Option<AppendReply> {
    let outcome = match reply.outcome? {
        Outcome::Success(_) => Outcome::Success(true),
        Outcome::Conflict(_) if has_entry_before => Outcome::Conflict(true),
        Outcome::HigherVote(vote) if is_whole(Some(vote)) => Outcome::HigherVote(vote),
        Outcome::Conflict(_) | Outcome::HigherVote(_) => return None,
    };
    Some(AppendReply { outcome: Some(outcome), takes_notices: false })
}

/// The accepted answers to appends, which have the ids from 1 on. Any answer but a success ends them.
fn appends(read: &[(u64, Body)]) -> Vec<AppendReply> {
    let mut taken: Vec<AppendReply> = Vec::new();
    for (id, body) in read {
        let Body::AppendReply(reply) = body else { break };
        let next = taken.len() as u64 + 1;
        if *id < next {
            continue;
        }
        let Some(reply) = outcome(reply, next > 1).filter(|_| *id == next) else { break };
        taken.push(reply);
        if reply.outcome != Some(Outcome::Success(true)) || taken.len() == APPENDS {
            break;
        }
    }
    taken
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let append =
        |outcome| Body::AppendReply(AppendReply { outcome: Some(outcome), takes_notices: true });
    let higher = Vote { term: 9, candidate: 2, has_candidate: true, committed: true };
    let vote = VoteReply {
        vote: Some(Vote { term: 3, candidate: 1, has_candidate: true, committed: false }),
        granted: true,
        last: Some(LogId { term: 2, index: 6 }),
        synced_index: None,
    };
    let all = [
        vec![(1, Body::VoteReply(vote))],
        vec![(1, Body::TransferReply(TransferReply { accepted: true }))],
        vec![(1, append(Outcome::HigherVote(higher)))],
        (0..=3).map(|id| (id, append(Outcome::Success(true)))).collect(),
        vec![(1, append(Outcome::Success(true))), (2, append(Outcome::Conflict(true)))],
        vec![(1, append(Outcome::Conflict(true)))],
    ];
    let seed = |answers: Vec<(u64, Body)>| {
        let encoded =
            answers.into_iter().map(|(id, body)| Message { id, body: Some(body) }.encode_to_vec());
        encoded.fold(Writer::new(), |writer, answer| writer.section(&answer)).finish()
    };
    all.into_iter().map(seed).collect()
}
