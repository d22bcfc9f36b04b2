//! The newest change of users, roles or permissions in this member's log.
//!
//! An entry is in the log before the member knows that it is committed. The others may have acknowledged it already, and after a
//! crash the member may even have applied it in its last run. So while such a change is not applied, the member knows that its
//! auth state may be old, and the server grants nothing from it.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kvorum_proto::entry::CommandKind;
use prost::Message;

/// The position of the newest change of the auth state in the log.
#[derive(Debug, Default)]
pub(crate) struct AuthChanges {
    /// No entry at this index or later changes the auth state.
    end: AtomicU64,
}

/// An entry, of which only the kinds of the commands are decoded. Every appended entry is read this way.
#[derive(Message)]
struct EntryKinds {
    #[prost(message, repeated, tag = "1")]
    batches: Vec<BatchKinds>,
}

#[derive(Message)]
struct BatchKinds {
    #[prost(message, repeated, tag = "4")]
    commands: Vec<Kind>,
}

#[derive(Message)]
struct Kind {
    #[prost(enumeration = "CommandKind", tag = "1")]
    kind: i32,
}

impl AuthChanges {
    /// Records the commands of the entry at `index`. Call it before the entry can be acknowledged.
    pub(crate) fn appended(&self, index: u64, entry: &Bytes) {
        let batches = EntryKinds::decode(&entry[..]).unwrap_or_default().batches;
        let mut commands = batches.iter().flat_map(|batch| &batch.commands);
        if commands.any(|command| command.kind() == CommandKind::Auth) {
            self.end.store(index + 1, Ordering::Release);
        }
    }

    /// Records that the entries from `index` on are gone. An earlier change may remain, so all entries before `index` count as one.
    pub(crate) fn truncated_from(&self, index: u64) {
        self.end.fetch_min(index, Ordering::AcqRel);
    }

    /// True if an entry at `index` or later may change the auth state.
    pub(crate) fn has_any_from(&self, index: u64) -> bool {
        index < self.end.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::entry::{Batch, Command, Entry};

    use super::*;

    /// An entry with one batch for each of these kinds.
    fn entry(kinds: &[CommandKind]) -> Bytes {
        let batch = |kind: &CommandKind| {
            let command =
                Command { kind: (*kind).into(), request: "request".into(), ..Command::default() };
            Batch { origin: 1, commands: vec![Command::default(), command], ..Batch::default() }
        };
        Entry { batches: kinds.iter().map(batch).collect(), second: Some(7) }.encode_to_vec().into()
    }

    #[test]
    fn only_an_auth_command_counts_as_a_change() {
        let changes = AuthChanges::default();
        changes.appended(3, &entry(&[CommandKind::Put]));
        assert!(!changes.has_any_from(0));
        changes.appended(4, &entry(&[CommandKind::Put, CommandKind::Auth]));
        changes.appended(5, &entry(&[CommandKind::Txn]));
        assert!(changes.has_any_from(4));
        assert!(!changes.has_any_from(5));
    }

    #[test]
    fn a_truncation_forgets_no_change_that_remains() {
        let changes = AuthChanges::default();
        changes.appended(4, &entry(&[CommandKind::Auth]));
        changes.appended(8, &entry(&[CommandKind::Auth]));
        changes.truncated_from(6);
        assert!(changes.has_any_from(4));
        assert!(!changes.has_any_from(6));
    }
}
