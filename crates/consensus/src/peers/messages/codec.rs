//! Encoding and decoding of peer messages. The format is described in `docs/formats/peer.md`.
//!
//! All messages are protobuf. Only appends are both large and frequent, so they are encoded by hand as a list of parts:
//! an entry's payload goes from the log's memory to the socket without being copied. When a message is decoded,
//! payloads are slices of it.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_proto::peer::message::Body;
use kvorum_proto::{entry, peer};
use kvorum_types::Position;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use super::compression;
use super::membership::{self, MembershipError};
use super::types::{
    ENTRY_BLANK, ENTRY_COMMANDS, ENTRY_MEMBERSHIP, Entry, LogId, Payload, Proposal, TypeConfig,
    Vote, log_id,
};
use crate::environment::{MESSAGE_BYTES_MAX, PipeTx, Runtime};

/// Minimum size of a payload that becomes a part of its own. Copying a smaller one is cheaper.
const PART_BYTES_MIN: usize = 1024;

const MESSAGE_ID: u32 = 1;
const MESSAGE_APPEND_REQUEST: u32 = 4;
const APPEND_VOTE: u32 = 1;
const APPEND_PREV: u32 = 2;
const APPEND_LEADER_COMMIT: u32 = 3;
const APPEND_ENTRIES: u32 = 4;
const APPEND_LEADER_SYNCED: u32 = 5;
const ENTRY_TERM: u32 = 1;
const ENTRY_INDEX: u32 = 2;
const ENTRY_KIND: u32 = 3;
const ENTRY_PAYLOAD: u32 = 4;
const ENTRY_RAW_BYTES: u32 = 5;

/// Errors in a message from a peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("cannot decode the message: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("the message lacks {0}")]
    Missing(&'static str),
    #[error("unknown entry kind {0}")]
    UnknownKind(u32),
    #[error("the entries are not consecutive")]
    Gap,
    #[error("cannot decompress a payload: {0}")]
    Compressed(io::Error),
    #[error("a payload of {0} bytes exceeds the limit of a message")]
    TooLong(usize),
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

pub(crate) fn encode(id: u64, body: Body) -> Bytes {
    Bytes::from(peer::Message { id, body: Some(body) }.encode_to_vec())
}

/// Sends a message without an id: its connection carries one exchange at a time.
pub(crate) async fn send(tx: &mut impl PipeTx, body: Body) -> io::Result<()> {
    tx.send(&[encode(0, body)]).await
}

/// The commands of an encoded entry. One that cannot be decoded has none here, and fails when it is applied.
pub(crate) fn commands(encoded: &Bytes) -> impl Iterator<Item = entry::Command> + use<> {
    let batches = entry::Entry::decode(encoded.clone()).unwrap_or_default().batches;
    batches.into_iter().flat_map(|batch| batch.commands)
}

pub(crate) fn decode(bytes: Bytes) -> Result<(u64, Body), CodecError> {
    let message = peer::Message::decode(bytes)?;
    let body = message.body.ok_or(CodecError::Missing("a body"))?;
    Ok((message.id, body))
}

pub(crate) fn vote_to_wire(vote: &Vote) -> peer::Vote {
    peer::Vote {
        term: vote.leader_id.term,
        candidate: vote.leader_id.voted_for,
        has_candidate: true,
        committed: vote.committed,
    }
}

pub(crate) fn log_vote_to_wire(vote: &kvorum_wal::Vote) -> peer::Vote {
    peer::Vote {
        term: vote.term,
        candidate: vote.candidate.unwrap_or_default().0,
        has_candidate: vote.candidate.is_some(),
        committed: vote.committed,
    }
}

pub(crate) fn vote_from_wire(vote: Option<peer::Vote>) -> Result<Vote, CodecError> {
    let vote = vote.ok_or(CodecError::Missing("a vote"))?;
    if !vote.has_candidate {
        return Err(CodecError::Missing("a candidate"));
    }
    Ok(if vote.committed {
        Vote::new_committed(vote.term, vote.candidate)
    } else {
        Vote::new(vote.term, vote.candidate)
    })
}

pub(crate) fn log_id_to_wire(log_id: &LogId) -> peer::LogId {
    peer::LogId { term: log_id.leader_id.term, index: log_id.index }
}

pub(crate) fn log_id_from_wire(wire: peer::LogId) -> LogId {
    log_id(position_from_wire(wire))
}

pub(crate) fn position_from_wire(wire: peer::LogId) -> Position {
    Position::new(wire.term, wire.index)
}

pub(crate) fn position_to_wire(position: Position) -> peer::LogId {
    peer::LogId { term: position.term, index: position.index }
}

pub(crate) fn vote_request_to_wire<R: Runtime>(
    request: &VoteRequest<TypeConfig<R>>,
    pre_vote: bool,
) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_wire(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id_to_wire),
        pre_vote,
        leadership_transfer: request.leadership_transfer,
        confirm_leader: false,
        withdrawn_report: None,
    }
}

pub(crate) fn vote_reply_to_wire<R: Runtime>(
    reply: VoteResponse<TypeConfig<R>>,
) -> peer::VoteReply {
    peer::VoteReply {
        vote: Some(vote_to_wire(&reply.vote)),
        granted: reply.vote_granted,
        last: reply.last_log_id.as_ref().map(log_id_to_wire),
        synced_index: None,
    }
}

pub(crate) fn vote_request_from_wire<R: Runtime>(
    wire: peer::VoteRequest,
) -> Result<VoteRequest<TypeConfig<R>>, CodecError> {
    Ok(VoteRequest {
        vote: vote_from_wire(wire.vote)?,
        last_log_id: wire.last.map(log_id_from_wire),
        leadership_transfer: wire.leadership_transfer,
    })
}

/// Encodes an append as the parts of one message. Payloads of at least `compress_bytes_min` bytes are compressed.
pub(crate) fn encode_append<R: Runtime>(
    id: u64,
    request: &AppendEntriesRequest<TypeConfig<R>>,
    leader_synced: Option<Position>,
    compress_bytes_min: Option<usize>,
) -> Vec<Bytes> {
    let payloads = request.entries.iter().map(|entry| Sent::of(entry, compress_bytes_min));
    let payloads = payloads.collect::<Vec<_>>();
    let vote = vote_to_wire(&request.vote);
    let prev = request.prev_log_id.as_ref().map(log_id_to_wire);
    let commit = request.leader_commit.as_ref().map(log_id_to_wire);
    let synced = leader_synced.map(position_to_wire);

    // Protobuf puts the length before a nested message, so all lengths are computed first.
    let entry_lens = request.entries.iter().zip(&payloads);
    let entry_lens = entry_lens.map(|(entry, sent)| entry_len(entry.position(), sent));
    let entry_lens = entry_lens.collect::<Vec<_>>();
    let len = framed_len(APPEND_VOTE, vote.encoded_len())
        + prev.as_ref().map_or(0, |prev| framed_len(APPEND_PREV, prev.encoded_len()))
        + commit
            .as_ref()
            .map_or(0, |commit| framed_len(APPEND_LEADER_COMMIT, commit.encoded_len()))
        + synced
            .as_ref()
            .map_or(0, |synced| framed_len(APPEND_LEADER_SYNCED, synced.encoded_len()))
        + entry_lens.iter().map(|len| framed_len(APPEND_ENTRIES, *len)).sum::<usize>();

    let mut parts = MessageParts::default();
    put_number(MESSAGE_ID, id, &mut parts.head);
    put_len(MESSAGE_APPEND_REQUEST, len, &mut parts.head);
    put_message(APPEND_VOTE, &vote, &mut parts.head);
    if let Some(prev) = prev {
        put_message(APPEND_PREV, &prev, &mut parts.head);
    }
    if let Some(commit) = commit {
        put_message(APPEND_LEADER_COMMIT, &commit, &mut parts.head);
    }
    for ((entry, sent), len) in request.entries.iter().zip(payloads).zip(entry_lens) {
        put_len(APPEND_ENTRIES, len, &mut parts.head);
        put_entry_head(entry.position(), &sent, &mut parts.head);
        if !sent.payload.is_empty() {
            put_len(ENTRY_PAYLOAD, sent.payload.len(), &mut parts.head);
            parts.put(sent.payload);
        }
        put_number(ENTRY_RAW_BYTES, sent.raw_bytes, &mut parts.head);
    }
    if let Some(synced) = synced {
        put_message(APPEND_LEADER_SYNCED, &synced, &mut parts.head);
    }
    let parts = parts.finish();
    debug_assert_eq!(
        parts.iter().map(Bytes::len).sum::<usize>(),
        number_len(MESSAGE_ID, id) + framed_len(MESSAGE_APPEND_REQUEST, len),
        "the length of append {id}"
    );
    parts
}

pub(crate) fn append_from_wire<R: Runtime>(
    wire: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig<R>>, CodecError> {
    let prev_log_id = wire.prev.map(log_id_from_wire);
    let mut next = prev_log_id.as_ref().map_or(0, |prev: &LogId| prev.index.saturating_add(1));
    let mut entries = Vec::with_capacity(wire.entries.len());
    let mut raw_bytes_left = MESSAGE_BYTES_MAX;
    for entry in wire.entries {
        if entry.index != next {
            return Err(CodecError::Gap);
        }
        next = next.saturating_add(1);
        let position = Position::new(entry.term, entry.index);
        let payload = match entry.raw_bytes as usize {
            0 => entry.payload,
            raw_bytes => {
                // One limit for all entries of a message, so that a small message cannot fill the memory.
                let left = raw_bytes_left.checked_sub(raw_bytes);
                raw_bytes_left = left.ok_or(CodecError::TooLong(raw_bytes))?;
                compression::decompress(&entry.payload, raw_bytes)
                    .map_err(CodecError::Compressed)?
            }
        };
        entries.push(entry_from_parts(position, entry.kind, payload)?);
    }
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(wire.vote)?,
        prev_log_id,
        leader_commit: wire.leader_commit.map(log_id_from_wire),
        entries,
    })
}

/// Builds an entry from its fields, as stored in the log or sent by a peer.
pub(crate) fn entry_from_parts(
    position: Position,
    kind: u32,
    payload: Bytes,
) -> Result<Entry, CodecError> {
    let payload = match u8::try_from(kind) {
        Ok(ENTRY_BLANK) => match payload.as_ref().try_into() {
            Ok(id) => Payload::Leadership(u64::from_le_bytes(id)),
            Err(_) => Payload::Blank,
        },
        Ok(ENTRY_COMMANDS) => {
            Payload::Commands(Proposal { entry: payload, ticket: None, reservation: None })
        }
        Ok(ENTRY_MEMBERSHIP) => Payload::Membership(membership::decode(payload)?.into()),
        _ => return Err(CodecError::UnknownKind(kind)),
    };
    Ok(Entry { log_id: log_id(position), payload })
}

/// An entry's kind and encoded payload, as stored in the log or sent to a peer.
pub(crate) fn payload_bytes(entry: &Entry) -> (u8, Bytes) {
    match &entry.payload {
        Payload::Blank => (ENTRY_BLANK, Bytes::new()),
        Payload::Leadership(id) => (ENTRY_BLANK, Bytes::copy_from_slice(&id.to_le_bytes())),
        Payload::Commands(proposal) => (ENTRY_COMMANDS, proposal.entry.clone()),
        Payload::Membership(membership) => (ENTRY_MEMBERSHIP, membership::encode(membership)),
    }
}

/// Builds a message from copied bytes (`head`) and from payloads that are not copied (`done`).
#[derive(Default)]
struct MessageParts {
    head: BytesMut,
    done: Vec<Bytes>,
}

impl MessageParts {
    fn put(&mut self, payload: Bytes) {
        if payload.len() < PART_BYTES_MIN {
            self.head.put_slice(&payload);
            return;
        }
        self.done.push(self.head.split().freeze());
        self.done.push(payload);
    }

    fn finish(mut self) -> Vec<Bytes> {
        if !self.head.is_empty() {
            self.done.push(self.head.freeze());
        }
        self.done
    }
}

/// An entry's payload in the form in which it is sent.
struct Sent {
    kind: u8,
    payload: Bytes,
    /// Size before compression; 0 if the payload is not compressed.
    raw_bytes: u64,
}

impl Sent {
    fn of(entry: &Entry, compress_bytes_min: Option<usize>) -> Sent {
        let (kind, payload) = payload_bytes(entry);
        let is_long = compress_bytes_min.is_some_and(|bytes_min| payload.len() >= bytes_min);
        let compressed = if is_long { compression::compress(&payload) } else { None };
        match compressed {
            Some(compressed) => Sent { kind, raw_bytes: payload.len() as u64, payload: compressed },
            None => Sent { kind, payload, raw_bytes: 0 },
        }
    }
}

// Protobuf fields, for the encoders that are written by hand to avoid copies.

pub(crate) fn framed_len(field: u32, len: usize) -> usize {
    key_len(field) + encoded_len_varint(len as u64) + len
}

pub(crate) fn number_len(field: u32, value: u64) -> usize {
    if value == 0 { 0 } else { key_len(field) + encoded_len_varint(value) }
}

/// Writes a number field. Zero is left out, as in protobuf.
pub(crate) fn put_number(field: u32, value: u64, into: &mut impl BufMut) {
    if value != 0 {
        encode_key(field, WireType::Varint, into);
        encode_varint(value, into);
    }
}

pub(crate) fn put_len(field: u32, len: usize, into: &mut impl BufMut) {
    encode_key(field, WireType::LengthDelimited, into);
    encode_varint(len as u64, into);
}

fn entry_len(position: Position, sent: &Sent) -> usize {
    let Sent { kind, payload, raw_bytes } = sent;
    let payload_len = if payload.is_empty() { 0 } else { framed_len(ENTRY_PAYLOAD, payload.len()) };
    number_len(ENTRY_TERM, position.term)
        + number_len(ENTRY_INDEX, position.index)
        + number_len(ENTRY_KIND, u64::from(*kind))
        + number_len(ENTRY_RAW_BYTES, *raw_bytes)
        + payload_len
}

/// Writes the fields in front of the payload.
fn put_entry_head(position: Position, sent: &Sent, into: &mut BytesMut) {
    put_number(ENTRY_TERM, position.term, into);
    put_number(ENTRY_INDEX, position.index, into);
    put_number(ENTRY_KIND, u64::from(sent.kind), into);
}

fn put_message(field: u32, message: &impl Message, into: &mut BytesMut) {
    put_len(field, message.encoded_len(), into);
    message.encode_raw(into);
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::environment::TokioRuntime;
    use crate::peers::messages::types::{Membership, Node};

    type Request = AppendEntriesRequest<TypeConfig<TokioRuntime>>;

    fn entry(term: u64, index: u64, payload: Payload) -> Entry {
        Entry { log_id: log_id(Position::new(term, index)), payload }
    }

    fn commands(bytes: Vec<u8>) -> Payload {
        Payload::Commands(Proposal { entry: bytes.into(), ticket: None, reservation: None })
    }

    fn request() -> Request {
        let nodes = BTreeMap::from([(5, Node::default())]);
        let membership = Membership::new(vec![BTreeSet::from([5])], nodes).expect("5 is a member");
        Request {
            vote: Vote::new_committed(3, 5),
            prev_log_id: Some(log_id(Position::new(2, 6))),
            leader_commit: Some(log_id(Position::new(2, 4))),
            entries: vec![
                entry(3, 7, Payload::Blank),
                entry(3, 8, commands(vec![7; 100])),
                entry(3, 9, commands(vec![8; 5000])),
                entry(3, 10, Payload::Membership(membership.into())),
                entry(3, 11, commands(vec![9; 1024])),
            ],
        }
    }

    #[test]
    fn a_hand_encoded_append_equals_the_generated_encoding() {
        for request in [
            request(),
            Request { entries: vec![], ..request() },
            Request { prev_log_id: None, leader_commit: None, entries: vec![], ..request() },
        ] {
            let synced = Some(Position::new(3, 8));
            for (synced, compress_bytes_min) in
                [(None, None), (synced, Some(0)), (synced, Some(2000))]
            {
                let parts = encode_append(77, &request, synced, compress_bytes_min);
                let bytes = Bytes::from(parts.concat());
                let (id, body) = decode(bytes.clone()).expect("it decodes");
                assert_eq!(id, 77);
                assert_eq!(
                    encode(id, body.clone()),
                    bytes,
                    "byte for byte as the generated code writes it"
                );
                let Body::AppendRequest(wire) = body else { panic!("another message: {body:?}") };
                assert_eq!(wire.leader_synced.map(position_from_wire), synced);
                let decoded: Request = append_from_wire(wire).expect("it is an append");
                assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
            }
        }
    }

    #[test]
    fn long_payloads_are_not_copied() {
        let request = request();
        let Payload::Commands(long) = &request.entries[2].payload else { panic!("commands") };
        let parts = encode_append(1, &request, None, None);
        assert!(parts.iter().any(|part| part.as_ptr() == long.entry.as_ptr()));
    }

    /// Found by `tests/faults/fuzz`: the size limit of a message used to apply to each entry separately.
    #[test]
    fn fuzz_entries_that_decompress_to_more_than_a_message_are_refused() {
        let half = MESSAGE_BYTES_MAX / 2;
        let payload = compression::compress(&vec![0; half]).expect("zeroes compress");
        let entry = |index| peer::LogEntry {
            term: 3,
            index,
            kind: u32::from(ENTRY_COMMANDS),
            payload: payload.clone(),
            raw_bytes: u32::try_from(half).expect("it is less than a message"),
        };
        let append = |count| peer::AppendRequest {
            vote: Some(vote_to_wire(&Vote::new_committed(3, 5))),
            prev: None,
            leader_commit: None,
            entries: (0..count).map(entry).collect(),
            leader_synced: None,
        };
        assert!(append_from_wire::<TokioRuntime>(append(2)).is_ok());
        let bomb = append_from_wire::<TokioRuntime>(append(3));
        assert!(matches!(bomb, Err(CodecError::TooLong(_))));
    }

    #[test]
    fn malformed_messages_are_refused() {
        assert!(matches!(decode(Bytes::from_static(&[0xff, 0xff])), Err(CodecError::Decode(_))));
        assert!(matches!(decode(Bytes::new()), Err(CodecError::Missing(_))));
        let bytes = Bytes::from(encode_append(1, &request(), None, None).concat());
        let Ok((_, Body::AppendRequest(mut wire))) = decode(bytes) else { panic!("an append") };
        wire.entries.remove(1);
        assert!(matches!(append_from_wire::<TokioRuntime>(wire.clone()), Err(CodecError::Gap)));
        wire.entries.truncate(1);
        wire.entries[0].raw_bytes = 7;
        let made_up = append_from_wire::<TokioRuntime>(wire.clone());
        assert!(matches!(made_up, Err(CodecError::Compressed(_))));
        wire.entries[0].raw_bytes = u32::MAX;
        let bomb = append_from_wire::<TokioRuntime>(wire.clone());
        assert!(matches!(bomb, Err(CodecError::TooLong(_))));
        wire.entries[0].raw_bytes = 0;
        wire.entries[0].kind = 9;
        assert!(matches!(
            append_from_wire::<TokioRuntime>(wire.clone()),
            Err(CodecError::UnknownKind(9))
        ));
        wire.entries.clear();
        wire.vote = None;
        assert!(matches!(append_from_wire::<TokioRuntime>(wire), Err(CodecError::Missing(_))));
    }
}
