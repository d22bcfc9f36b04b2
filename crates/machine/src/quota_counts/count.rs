//! The usage of one prefix.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_mvcc::{KeyChange, KeyUsage, LiveSize, View};
use kvorum_types::{KeyRange, Usage};

use super::history_bytes::HistoryBytes;
use crate::quota::{Excess, Limits, Resource};

/// Visits the keys of a range, in a view or in a transaction.
pub(super) type Visit<'a> = &'a dyn Fn(&KeyRange, &mut dyn FnMut(KeyUsage<'_>) -> ControlFlow<()>);

/// The usage of the keys that have a prefix and sort before `next_key`.
#[derive(Debug)]
pub(super) struct Count {
    pub(super) prefix: Bytes,
    pub(super) limits: Limits,
    /// None once all keys are counted.
    next_key: Option<Bytes>,
    usage: Usage,
    /// None if history is not counted.
    history: Option<HistoryBytes>,
    /// The effect of the transaction that is being judged.
    added: Usage,
    removed: Usage,
}

impl Count {
    /// A count that has not begun.
    pub(super) fn new(prefix: Bytes, limits: Limits) -> Count {
        Count {
            next_key: Some(prefix.clone()),
            prefix,
            limits,
            usage: Usage::default(),
            history: limits.history_bytes.map(|_| HistoryBytes::default()),
            added: Usage::default(),
            removed: Usage::default(),
        }
    }

    /// Counts all keys of a prefix. Only a limit on history needs a visit to each of them.
    pub(super) fn of_view(prefix: Bytes, limits: Limits, view: &View) -> Count {
        let mut count = Count::new(prefix.clone(), limits);
        if count.history.is_some() {
            count.advance(&|range, visit| view.visit_usage(range, visit), u64::MAX);
            return count;
        }
        let LiveSize { key_count, key_bytes, value_bytes } =
            view.live_size(&KeyRange::prefix(prefix));
        let usage = Usage { key_count, live_bytes: key_bytes + value_bytes, history_bytes: 0 };
        Count { next_key: None, usage, ..count }
    }

    /// True if this counts what a quota needs, and no more.
    pub(super) fn serves(&self, prefix: &[u8], limits: &Limits) -> bool {
        self.prefix == prefix && self.history.is_some() == limits.history_bytes.is_some()
    }

    /// Counts the next keys, until these and their changes number `items_max`.
    pub(super) fn advance(&mut self, visit: Visit<'_>, items_max: u64) {
        let Some(start) = self.next_key.take() else { return };
        let mut item_count = 0;
        visit(&KeyRange { start, ..KeyRange::prefix(self.prefix.clone()) }, &mut |key| {
            if item_count >= items_max {
                self.next_key = Some(Bytes::copy_from_slice(key.key));
                return ControlFlow::Break(());
            }
            item_count += 1;
            self.usage += key.live();
            if let Some(history) = &mut self.history {
                for (revision, bytes) in key.changes() {
                    item_count += 1;
                    self.usage.history_bytes += bytes;
                    history.add(revision, bytes);
                }
            }
            ControlFlow::Continue(())
        });
    }

    /// True if a key is among those that are counted.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.next_key.as_ref().is_none_or(|next| key < next)
    }

    /// Notes a change of a transaction. True if it is the first.
    pub(super) fn note(&mut self, change: &KeyChange<'_>) -> bool {
        let is_first = self.added == Usage::default();
        self.added += change.added;
        self.removed += change.removed;
        is_first
    }

    /// The first limit that the noted changes exceed.
    pub(super) fn excess(&self) -> Option<Excess> {
        let has_put = self.added.key_count > 0;
        self.limits.iter().find_map(|(resource, limit)| {
            let used = resource.of(&self.usage);
            let needed = used + resource.of(&self.added) - resource.of(&self.removed);
            let grows = if resource == Resource::HistoryBytes { has_put } else { needed > used };
            let prefix = || self.prefix.clone();
            (grows && needed > limit).then(|| Excess {
                prefix: prefix(),
                resource,
                limit,
                used,
                needed,
            })
        })
    }

    /// Forgets the noted changes, or adds them if they are committed at a revision.
    pub(super) fn settle(&mut self, committed_at: Option<i64>) {
        let mut added = std::mem::take(&mut self.added);
        let removed = std::mem::take(&mut self.removed);
        let Some(revision) = committed_at else { return };
        match &mut self.history {
            Some(history) if added.history_bytes > 0 => history.add(revision, added.history_bytes),
            _ => added.history_bytes = 0,
        }
        self.usage += added;
        self.usage -= removed;
    }

    pub(super) fn compact(&mut self, revision: i64) {
        if let Some(history) = &mut self.history {
            self.usage.history_bytes -= history.remove_up_to(revision);
        }
    }
}
