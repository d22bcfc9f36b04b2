//! Encodes requests as a log entry, in the format drawn in `docs/formats/entry.md`.
//!
//! The encoder is written by hand so that each request's bytes are copied once, from the buffer they were received in
//! to the one that goes to the log and to the peers.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use kvorum_machine::{BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, OWN_REVISION};
use kvorum_pool::BufferPool;
use kvorum_proto::entry::{Command, CommandKind};
use kvorum_types::{Incarnation, MemberId};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use crate::peers::messages::codec::{framed_len, number_len, put_len, put_number};

const ENTRY_BATCHES: u32 = 1;
const ENTRY_SECOND: u32 = 2;
const BATCH_ORIGIN: u32 = 1;
const BATCH_INCARNATION: u32 = 2;
const BATCH_SEQUENCE: u32 = 3;
const BATCH_COMMANDS: u32 = 4;
const BATCH_FORMAT: u32 = 5;
const COMMAND_KIND: u32 = 1;
const COMMAND_FORMAT: u32 = 2;
const COMMAND_USER: u32 = 3;
const COMMAND_AUTH_REVISION: u32 = 4;
const COMMAND_REQUEST: u32 = 5;

/// An upper bound for the framing of one command, in bytes, without the user's name.
pub(crate) const COMMAND_OVERHEAD_BYTES: usize = 40;

/// The sender of a command. While authentication is on, it decides whether the command may be applied.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Sender {
    /// A client without a user.
    #[default]
    Nobody,
    /// The member itself, which needs no permission.
    Member,
    /// A user.
    User {
        /// The user's name.
        name: Arc<str>,
        /// The auth revision under which the request was admitted.
        auth_revision: u64,
    },
}

impl Sender {
    /// The sender that an encoded command names.
    pub(super) fn of(command: &Command) -> Sender {
        Sender::from_fields(&command.user, command.auth_revision)
    }

    /// The sender with these [`fields`](Sender::fields).
    pub(crate) fn from_fields(user: &str, auth_revision: u64) -> Sender {
        match (user, auth_revision) {
            ("", 0) => Sender::Nobody,
            ("", OWN_REVISION) => Sender::Member,
            (name, auth_revision) => Sender::User { name: name.into(), auth_revision },
        }
    }

    /// The user's name, empty for none, and the auth revision.
    pub(crate) fn fields(&self) -> (&str, u64) {
        match self {
            Sender::Nobody => ("", 0),
            Sender::Member => ("", OWN_REVISION),
            Sender::User { name, auth_revision } => (name, *auth_revision),
        }
    }
}

/// A command with its sender.
type Sent<'a> = (&'a Sender, CommandKind, &'a Bytes);

/// The unique name of a batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchName {
    /// The member that proposed the batch.
    pub origin: MemberId,
    /// The run of that member.
    pub incarnation: Incarnation,
    /// The number of the batch. Each run counts on from a random one.
    pub sequence: u64,
}

/// Encodes an entry with one batch of these commands into a buffer of the pool. Each request is given as protobuf, and
/// has no user.
pub fn encode_entry<'a>(
    pool: &BufferPool,
    name: BatchName,
    commands: impl Iterator<Item = (CommandKind, &'a Bytes)> + Clone,
) -> Bytes {
    encode_sent(pool, name, commands.map(|(kind, request)| (&Sender::Nobody, kind, request)))
}

/// Encodes an entry with one batch of these commands, each with its sender.
pub(super) fn encode_sent<'a>(
    pool: &BufferPool,
    name: BatchName,
    commands: impl Iterator<Item = Sent<'a>> + Clone,
) -> Bytes {
    let command_lens = commands.clone().map(command_len);
    let batch_len = number_len(BATCH_ORIGIN, name.origin.0)
        + number_len(BATCH_INCARNATION, name.incarnation.0)
        + number_len(BATCH_SEQUENCE, name.sequence)
        + command_lens.map(|len| framed_len(BATCH_COMMANDS, len)).sum::<usize>()
        + number_len(BATCH_FORMAT, u64::from(BATCH_FORMAT_VERSION));

    let entry_len = framed_len(ENTRY_BATCHES, batch_len);
    pool.build(entry_len, |into| put_batch(name, batch_len, commands, into))
}

fn put_batch<'a>(
    name: BatchName,
    batch_len: usize,
    commands: impl Iterator<Item = Sent<'a>>,
    into: &mut Vec<u8>,
) {
    put_len(ENTRY_BATCHES, batch_len, into);
    put_number(BATCH_ORIGIN, name.origin.0, into);
    put_number(BATCH_INCARNATION, name.incarnation.0, into);
    put_number(BATCH_SEQUENCE, name.sequence, into);
    for command in commands {
        let (sender, kind, request) = command;
        put_len(BATCH_COMMANDS, command_len(command), into);
        put_number(COMMAND_KIND, kind_number(kind), into);
        put_number(COMMAND_FORMAT, u64::from(COMMAND_FORMAT_VERSION), into);
        let (user, auth_revision) = sender.fields();
        debug_assert!(
            framed_len(BATCH_COMMANDS, command_len(command))
                <= request.len() + user.len() + COMMAND_OVERHEAD_BYTES,
            "{kind:?} of {} bytes takes {}",
            request.len(),
            command_len(command)
        );
        if !user.is_empty() {
            put_len(COMMAND_USER, user.len(), into);
            into.put_slice(user.as_bytes());
        }
        put_number(COMMAND_AUTH_REVISION, auth_revision, into);
        if !request.is_empty() {
            put_len(COMMAND_REQUEST, request.len(), into);
            into.put_slice(request);
        }
    }
    put_number(BATCH_FORMAT, u64::from(BATCH_FORMAT_VERSION), into);
}

/// Joins entries into one that holds all their batches, in order.
pub(crate) fn merge(pool: &BufferPool, mut entries: Vec<Bytes>) -> Bytes {
    if entries.len() == 1
        && let Some(only) = entries.pop()
    {
        return only;
    }
    pool.build(entries.iter().map(Bytes::len).sum(), |into| {
        for entry in &entries {
            into.put_slice(entry);
        }
    })
}

/// Copies an entry, and appends a time mark. A mark of 0 is written too: it ends the time of the last one.
pub(super) fn with_time_mark(pool: &BufferPool, entry: &[u8], second: u64) -> Bytes {
    pool.build(entry.len() + key_len(ENTRY_SECOND) + encoded_len_varint(second), |into| {
        into.put_slice(entry);
        encode_key(ENTRY_SECOND, WireType::Varint, into);
        encode_varint(second, into);
    })
}

fn kind_number(kind: CommandKind) -> u64 {
    u64::from(i32::from(kind).unsigned_abs())
}

fn command_len(command: Sent<'_>) -> usize {
    let (sender, kind, request) = command;
    let bytes_len = |field, bytes: &[u8]| match bytes.len() {
        0 => 0,
        len => framed_len(field, len),
    };
    let (user, auth_revision) = sender.fields();
    number_len(COMMAND_KIND, kind_number(kind))
        + number_len(COMMAND_FORMAT, u64::from(COMMAND_FORMAT_VERSION))
        + bytes_len(COMMAND_USER, user.as_bytes())
        + number_len(COMMAND_AUTH_REVISION, auth_revision)
        + bytes_len(COMMAND_REQUEST, request)
}

#[cfg(test)]
mod tests {
    use kvorum_proto::entry::{Batch, Command, Entry};
    use prost::Message;

    use super::*;

    fn batch(sequence: u64, requests: &[(CommandKind, Bytes)]) -> Batch {
        let command = |(kind, request): &(CommandKind, Bytes)| Command {
            kind: i32::from(*kind),
            format_version: COMMAND_FORMAT_VERSION,
            request: request.clone(),
            ..Command::default()
        };
        Batch {
            origin: 0xdead_beef_0000_0001,
            incarnation: 3,
            sequence,
            commands: requests.iter().map(command).collect(),
            format_version: BATCH_FORMAT_VERSION,
        }
    }

    fn encoded(pool: &BufferPool, sequence: u64, requests: &[(CommandKind, Bytes)]) -> Bytes {
        let name = BatchName {
            origin: MemberId(0xdead_beef_0000_0001),
            incarnation: Incarnation(3),
            sequence,
        };
        encode_entry(pool, name, requests.iter().map(|(kind, request)| (*kind, request)))
    }

    #[test]
    fn the_hand_written_encoder_produces_valid_protobuf() {
        let pool = BufferPool::new(1 << 20);
        let requests = [
            (CommandKind::Put, Bytes::from_static(b"a request")),
            (CommandKind::Compaction, Bytes::new()),
            (CommandKind::Txn, Bytes::from(vec![7; 300])),
        ];
        let bytes = encoded(&pool, 9, &requests);
        let expected = Entry { batches: vec![batch(9, &requests)], second: None };
        assert_eq!(bytes, expected.encode_to_vec());
        let overhead = bytes.len() - 9 - 300;
        assert!(overhead < 3 * COMMAND_OVERHEAD_BYTES + 40, "{overhead}");
    }

    #[test]
    fn senders_are_encoded_and_found_again() {
        let pool = BufferPool::new(1 << 20);
        let request = Bytes::from_static(b"a request");
        let ada = Sender::User { name: "ada".into(), auth_revision: 300 };
        for sender in [Sender::Nobody, Sender::Member, ada] {
            let name = BatchName { origin: MemberId(1), incarnation: Incarnation(3), sequence: 2 };
            let commands = [(&sender, CommandKind::Put, &request)];
            let bytes = encode_sent(&pool, name, commands.into_iter());
            let entry = Entry::decode(bytes.clone()).expect("an entry");
            assert_eq!(entry.encode_to_vec(), bytes);
            assert_eq!(Sender::of(&entry.batches[0].commands[0]), sender);
            assert_eq!(entry.batches[0].commands[0].request, request);
        }
    }

    #[test]
    fn a_time_mark_follows_the_batches() {
        let pool = BufferPool::new(1 << 20);
        let requests = [(CommandKind::Put, Bytes::from_static(b"a"))];
        for second in [0, 1_798_279_500] {
            let marked = with_time_mark(&pool, &encoded(&pool, 1, &requests), second);
            let expected = Entry { second: Some(second), batches: vec![batch(1, &requests)] };
            assert_eq!(marked, expected.encode_to_vec());
        }
    }

    #[test]
    fn merged_entries_hold_the_batches_of_all() {
        let pool = BufferPool::new(1 << 20);
        let requests = [(CommandKind::Put, Bytes::from_static(b"a"))];
        let other = [(CommandKind::Put, Bytes::from_static(b"b"))];
        let entries = vec![encoded(&pool, 1, &requests), encoded(&pool, 2, &other)];
        let merged = Entry::decode(merge(&pool, entries)).expect("an entry");
        assert_eq!(
            merged,
            Entry { batches: vec![batch(1, &requests), batch(2, &other)], second: None }
        );
    }
}
