//! The space that keys take, from the index alone. It follows from the transactions and compactions of a store, and not
//! from how far its maintainer is.

use std::ops::ControlFlow;

use kvorum_types::{KeyRange, Usage};

use crate::error::ReadError;
use crate::index::{Direction, Head, History, Step, Summary};
use crate::read::{Lookup, Steps};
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

/// The size of the live keys of a range.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LiveSize {
    /// The number of keys.
    pub key_count: u64,
    /// The total length of the keys.
    pub key_bytes: u64,
    /// The total length of their values.
    pub value_bytes: u64,
}

impl KeyUsage<'_> {
    /// The usage of the key.
    pub fn usage(&self) -> Usage {
        let history_bytes = self.changes().map(|(_, bytes)| bytes).sum();
        Usage { history_bytes, ..self.live() }
    }

    /// The usage of the key without its history.
    pub fn live(&self) -> Usage {
        live_usage(&Summary::of(self.key.len(), self.head))
    }

    /// The revision and the bytes of each change after the compaction revision, the newest first.
    pub fn changes(&self) -> impl Iterator<Item = (i64, u64)> {
        let heads = self.history.after(self.head, self.compact_revision);
        heads.map(|head| (head.main, self.key.len() as u64 + u64::from(head.value_bytes)))
    }
}

impl<'a> KeyChange<'a> {
    /// `value_bytes` is None for a deletion.
    pub(crate) fn new(key: &'a [u8], value_bytes: Option<usize>, replaced: Option<Head>) -> Self {
        let history_bytes = (key.len() + value_bytes.unwrap_or(0)) as u64;
        let key_count = u64::from(value_bytes.is_some());
        let added = Usage { key_count, live_bytes: key_count * history_bytes, history_bytes };
        let removed = replaced.map_or(Summary::EMPTY, |head| Summary::of(key.len(), head));
        let removed = live_usage(&removed);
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

    /// The size of the live keys of a range. Takes O(log n).
    pub fn live_size(&self, range: &KeyRange) -> LiveSize {
        let Summary { live_count, key_bytes, value_bytes, .. } =
            self.tree().summary(range, u64::MAX);
        LiveSize { key_count: live_count, key_bytes, value_bytes }
    }

    /// The usage of all keys of a range. It visits only the parts of the range whose history has changed since an earlier
    /// call. Only a [meter](View::metered) can make it fail.
    pub fn usage(&self, range: &KeyRange) -> Result<Usage, ReadError> {
        let mut steps = Steps::new(self.meter());
        let mut total = Usage::default();
        for step in self.tree().walk(range, Direction::Ascending) {
            total += self.usage_of(step, &mut steps)?;
        }
        Ok(total)
    }

    /// Picks one key for every `interval_bytes` of [usage](Usage::rank_bytes), in key order. So every folder with at least that
    /// usage has a key in the result, and the largest folders are found without a visit to every key. Only a
    /// [meter](View::metered) can make it fail.
    pub fn sample_keys(&self, interval_bytes: u64) -> Result<Vec<Vec<u8>>, ReadError> {
        let mut steps = Steps::new(self.meter());
        let mut keys = Vec::new();
        let mut bytes_since_last = 0;
        let all = KeyRange::all();
        let mut walk = self.tree().walk(&all, Direction::Ascending);
        while let Some(step) = walk.next() {
            let bytes = bytes_since_last + self.usage_of(step, &mut steps)?.rank_bytes();
            match step {
                _ if bytes < interval_bytes.max(1) => bytes_since_last = bytes,
                Step::Subtree(subtree) => walk.enter(subtree),
                Step::Key(key, _) => {
                    keys.push(key.to_vec());
                    bytes_since_last = 0;
                }
            }
        }
        Ok(keys)
    }

    fn usage_of(&self, step: Step<'_>, steps: &mut Steps<'_>) -> Result<Usage, ReadError> {
        let compact_revision = self.oldest_revision();
        let mut step_count = 1;
        let (summary, history_bytes) = match step {
            Step::Key(key, head) => {
                (Summary::of(key.len(), head), self.history().bytes_of(key, head, compact_revision))
            }
            Step::Subtree(subtree) => (
                subtree.summary,
                self.history().bytes_in(subtree, compact_revision, &mut step_count),
            ),
        };
        steps.add(step_count)?;
        Ok(Usage { history_bytes, ..live_usage(&summary) })
    }
}

pub(crate) fn visit_usage(
    lookup: &impl Lookup,
    range: &KeyRange,
    mut visit: impl FnMut(KeyUsage<'_>) -> ControlFlow<()>,
) {
    let history = lookup.history();
    let compact_revision = lookup.oldest_revision();
    let is_used =
        |summary: &Summary| summary.live_count > 0 || summary.revision_max > compact_revision;
    let mut buffer = Vec::new();
    lookup.tree().visit(range, is_used, |key, head| {
        if !is_used(&Summary::of(key.len(), head)) {
            return ControlFlow::Continue(());
        }
        visit(KeyUsage { key: key.join_in(&mut buffer), head, history, compact_revision })
    });
}

fn live_usage(summary: &Summary) -> Usage {
    Usage { key_count: summary.live_count, live_bytes: summary.live_bytes(), history_bytes: 0 }
}
