//! The writer's version of the index, which is ahead of the published one.

use bytes::{Bytes, BytesMut};
use kvorum_types::Revision;

use crate::change::RECORD_BYTES_MAX;
use crate::index::{Head, History, Tree};
use crate::record::{Fields, Record};
use crate::tail::TailChange;
use crate::usage::KeyChange;

/// The size in bytes of one allocation for records.
const ARENA_BYTES: usize = 64 << 10;

/// The data that every write changes. Between batches it is stored in the [`Engine`](crate::engine::Engine), where the
/// maintainer may take it to remove deleted keys from the tree.
///
/// - `pending` contains the changes `published_end..next_change()`, both committed and of the open transaction.
/// - `pending` is empty while the writer is stored in the engine.
#[derive(Debug)]
pub(crate) struct Writer {
    pub tree: Tree,
    pub history: History,
    /// The revision of the last committed transaction.
    pub revision: i64,
    pub compact_revision: i64,
    /// The second that new changes get.
    pub second: u64,
    /// The number of the first unpublished change.
    pub published_end: u64,
    pending: Vec<TailChange>,
    arena: BytesMut,
}

impl Writer {
    pub fn new(
        tree: Tree,
        history: History,
        revision: i64,
        compact_revision: i64,
        next_change: u64,
    ) -> Writer {
        Writer {
            tree,
            history,
            revision,
            compact_revision,
            second: 0,
            published_end: next_change,
            pending: Vec::new(),
            arena: BytesMut::new(),
        }
    }

    /// The number of the next change.
    pub fn next_change(&self) -> u64 {
        self.published_end + self.pending.len() as u64
    }

    /// The number of unpublished changes.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// The record of an unpublished change.
    pub fn pending_record(&self, change: u64) -> Option<Record> {
        let place = usize::try_from(change.checked_sub(self.published_end)?).ok()?;
        self.pending.get(place).map(|found| Record::from_checked(found.record.clone()))
    }

    /// The unpublished changes, without the first `pending_before`.
    pub fn key_changes(&self, pending_before: usize) -> impl Iterator<Item = KeyChange<'_>> {
        let numbered = self.pending.iter().zip(self.published_end..).skip(pending_before);
        numbered.map(|(pending, change)| {
            let Fields { key, value, .. } = Fields::decode(&pending.record).unwrap_or_default();
            let replaced = self.history.link(change).and_then(|link| link.replaced);
            KeyChange::new(key, (!pending.is_tombstone).then_some(value.len()), replaced)
        })
    }

    /// Puts a value at a revision.
    pub fn put(&mut self, revision: Revision, key: &[u8], value: &[u8], lease: i64) {
        let change = self.next_change();
        let value_bytes = u32::try_from(value.len()).expect("values are shorter than 4 GiB");
        let (old, head) = self.tree.update(key, |old| match old {
            Some(old) if !old.is_tombstone() => {
                Head::live(revision.main, old.create, old.version + 1, change, value_bytes)
                    .leased(lease != 0)
            }
            _ => {
                Head::live(revision.main, revision.main, 1, change, value_bytes).leased(lease != 0)
            }
        });
        let fields = Fields {
            key,
            create_revision: head.create,
            mod_revision: revision.main,
            version: head.version,
            value,
            lease,
        };
        self.record(revision, &fields, head, old);
    }

    /// Deletes a live key, which ends its generation.
    pub fn delete(&mut self, revision: Revision, key: &[u8]) {
        let tombstone = Head::tombstone(revision.main, self.next_change());
        let (old, head) = self.tree.update(key, |_| tombstone);
        self.record(revision, &Fields::tombstone(key), head, old);
    }

    /// Records a change that the tree already has.
    fn record(&mut self, revision: Revision, fields: &Fields<'_>, head: Head, old: Option<Head>) {
        let is_tombstone = head.is_tombstone();
        self.history.record(head.change(), is_tombstone, old.as_ref());
        let record = self.encode(fields);
        self.pending.push(TailChange { revision, second: self.second, is_tombstone, record });
    }

    /// Encodes a record into the current arena. An arena is freed when no record in it is needed any more.
    fn encode(&mut self, fields: &Fields<'_>) -> Bytes {
        let length = fields.encoded_len();
        assert!(length <= RECORD_BYTES_MAX, "a record of {length} bytes");
        if self.arena.capacity() < length {
            self.arena = BytesMut::with_capacity(ARENA_BYTES.max(length));
        }
        fields.encode(&mut self.arena);
        self.arena.split().freeze()
    }

    /// Undoes the newest changes until `pending_count` are left.
    pub fn roll_back_to(&mut self, pending_count: usize) {
        while self.pending.len() > pending_count {
            let Some(undone) = self.pending.pop() else { return };
            let change = self.next_change();
            let record = Record::from_checked(undone.record);
            let replaced = self.history.link(change).and_then(|link| link.replaced);
            let Some(present) = self.tree.get(record.key()).copied() else { continue };
            debug_assert_eq!(present.change(), change, "changes are undone newest first");
            match replaced {
                Some(replaced) => self.tree.set(record.key(), replaced, Some(&present)),
                None => self.tree.remove(record.key(), &present),
            }
        }
    }

    /// Returns the changes to publish.
    pub fn take_pending(&mut self) -> Vec<TailChange> {
        self.published_end = self.next_change();
        std::mem::take(&mut self.pending)
    }

    /// Returns the emptied list of pending changes, so that its allocation is used again.
    pub fn reuse_pending(&mut self, mut pending: Vec<TailChange>) {
        const KEPT_MAX: usize = 4096;
        pending.clear();
        if self.pending.is_empty() && pending.capacity() <= KEPT_MAX {
            self.pending = pending;
        }
    }
}
