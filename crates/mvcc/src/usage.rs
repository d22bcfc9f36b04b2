//! The space that keys take, from the index alone. It follows from the transactions and compactions of a store, and not
//! from how far its maintainer is.

use std::iter;
use std::ops::ControlFlow;

use kvorum_types::{KeyRange, Usage};

use crate::index::{Head, History};
use crate::read::Lookup;
use crate::view::View;

/// A key that is live, or has changed since the compaction.
#[derive(Clone, Copy, Debug)]
pub struct KeyUsage<'a> {
    /// The key.
    pub key: &'a [u8],
    head: Head,
    history: &'a History,
    compact_revision: i64,
}

/// The effect of one change on the usage of its key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct KeyChange<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The usage that it adds. A deletion adds only history.
    pub added: Usage,
    /// The usage of the version that it replaces, without history.
    pub removed: Usage,
}

impl KeyUsage<'_> {
    /// The usage of the key.
    pub fn usage(&self) -> Usage {
        let history_bytes = self.changes().map(|(_, bytes)| bytes).sum();
        Usage { history_bytes, ..self.live() }
    }

    /// The usage of the key without its history.
    pub fn live(&self) -> Usage {
        live_usage(self.key, &self.head)
    }

    /// The revision and the bytes of each change after the compaction revision, the newest first.
    pub fn changes(&self) -> impl Iterator<Item = (i64, u64)> {
        let is_history = |head: &Head| head.main > self.compact_revision;
        let older =
            move |head: &Head| self.history.link(head.change())?.replaced.filter(is_history);
        let heads = iter::successors(Some(self.head).filter(is_history), older);
        heads.map(|head| (head.main, self.key.len() as u64 + u64::from(head.value_bytes)))
    }
}

impl<'a> KeyChange<'a> {
    /// `value_bytes` is None for a deletion.
    pub(crate) fn new(key: &'a [u8], value_bytes: Option<usize>, replaced: Option<Head>) -> Self {
        let history_bytes = (key.len() + value_bytes.unwrap_or(0)) as u64;
        let key_count = u64::from(value_bytes.is_some());
        let added = Usage { key_count, live_bytes: key_count * history_bytes, history_bytes };
        let removed = replaced.map(|head| live_usage(key, &head)).unwrap_or_default();
        KeyChange { key, added, removed }
    }
}

impl View {
    /// Visits the keys of a range in order, until `visit` returns `Break`.
    pub fn visit_usage(
        &self,
        range: &KeyRange,
        visit: impl FnMut(KeyUsage<'_>) -> ControlFlow<()>,
    ) {
        visit_usage(self, range, visit);
    }
}

pub(crate) fn visit_usage(
    lookup: &impl Lookup,
    range: &KeyRange,
    mut visit: impl FnMut(KeyUsage<'_>) -> ControlFlow<()>,
) {
    let history = lookup.history();
    let compact_revision = lookup.oldest_revision();
    lookup.tree().visit(range, |key, &head| {
        if head.is_tombstone() && head.main <= compact_revision {
            return ControlFlow::Continue(());
        }
        visit(KeyUsage { key, head, history, compact_revision })
    });
}

fn live_usage(key: &[u8], head: &Head) -> Usage {
    let key_count = head.live_count();
    let bytes = key.len() as u64 + u64::from(head.value_bytes);
    Usage { key_count, live_bytes: key_count * bytes, history_bytes: 0 }
}
