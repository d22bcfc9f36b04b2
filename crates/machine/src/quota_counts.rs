//! The usage of the prefixes that have a quota.
//!
//! The usage is not stored: each member counts it in its index at a start, and then
//! follows each transaction and compaction. So it depends on the log alone, and all members refuse the same writes.
//!
//! | limit | refuses a transaction that ends above it and |
//! |---|---|
//! | keys, live bytes | makes the number larger |
//! | bytes of history | puts a key with the prefix |
//!
//! Counting a prefix with millions of keys would hold up all writes. So its proposer first sends one `prepare` for every
//! [`STEP_ITEMS`](crate::quota::STEP_ITEMS) keys and changes. Setting the quota counts what is left, so no outcome depends on these steps.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_mvcc::{Committed, KeyChange, KeyUsage, LiveSize, Store, View, WriteTxn};
use kvorum_proto::entry::quota_change::Change;
use kvorum_proto::entry::{Quota, QuotaChange};
use kvorum_types::{KeyRange, Usage};
use prost::Message;

use crate::command_error::CommandError;
use crate::quota::{Excess, Limits, Quotas, Resource, STEP_ITEMS};

/// The revisions in one bucket. A compaction drops whole buckets, and searches one.
const BUCKET_REVISIONS: i64 = 4096;

/// The usage of the prefixes with a quota.
///
/// - `counts` has the prefixes and limits of the state's [`Quotas`], in their order. Each has counted all its keys.
#[derive(Debug, Default)]
pub(crate) struct QuotaCounts {
    counts: Vec<Count>,
    /// For each count, the index of the one with the next shorter prefix of its own.
    parents: Vec<Option<usize>>,
    /// The count for a quota that is about to be set.
    prepared: Option<Count>,
    /// The indexes of the counts that the current transaction changes.
    touched: Vec<usize>,
}

impl QuotaCounts {
    /// Counts the usage of all quotas in a view.
    pub(crate) fn new(quotas: &Quotas, view: &View) -> QuotaCounts {
        let counts =
            quotas.iter().map(|(prefix, limits)| Count::of_view(prefix.clone(), *limits, view));
        let mut all = QuotaCounts { counts: counts.collect(), ..QuotaCounts::default() };
        all.link();
        all
    }

    /// Commits a transaction, unless it exceeds a quota. One without a put never does.
    pub(crate) fn commit(&mut self, txn: WriteTxn<'_>) -> Result<Committed, CommandError> {
        if self.counts.is_empty() && self.prepared.is_none() {
            return Ok(txn.commit());
        }
        txn.visit_changes(|change| {
            // The prefixes of a key are among those of the last prefix that sorts before it.
            let mut next = self.counts.partition_point(|it| it.prefix <= change.key).checked_sub(1);
            while let Some(index) = next {
                let count = &mut self.counts[index];
                if count.covers(change.key) && count.note(&change) {
                    self.touched.push(index);
                }
                next = self.parents[index];
            }
            if let Some(prepared) = self.prepared.as_mut().filter(|it| it.covers(change.key)) {
                prepared.note(&change);
            }
        });
        let outcome = match self.touched.iter().find_map(|index| self.counts[*index].excess()) {
            Some(excess) => Err(CommandError::QuotaExceeded(Box::new(excess))),
            None => Ok(txn.commit()),
        };
        let revision = outcome.as_ref().ok().map(|committed| committed.revision);
        self.touched.drain(..).for_each(|index| self.counts[index].settle(revision));
        self.prepared.iter_mut().for_each(|prepared| prepared.settle(revision));
        outcome
    }

    /// Commits a transaction without a put.
    pub(crate) fn commit_deletions(&mut self, txn: WriteTxn<'_>) -> Committed {
        self.commit(txn).expect("a deletion exceeds no quota")
    }

    /// Follows a compaction.
    pub(crate) fn compact(&mut self, revision: i64) {
        self.counts.iter_mut().chain(&mut self.prepared).for_each(|count| count.compact(revision));
    }

    /// Executes a quota command. True if `quotas` has changed.
    pub(crate) fn execute(
        &mut self,
        quotas: &mut Quotas,
        store: &mut Store,
        request: &[u8],
    ) -> Result<bool, CommandError> {
        // Decoding from a slice copies the prefix, which must not keep the whole entry in memory.
        match QuotaChange::decode(request)?.change.ok_or(CommandError::Malformed)? {
            Change::Prepare(quota) => {
                if !self.find(&quota.prefix).is_ok_and(|index| self.serves(index, &quota)) {
                    self.prepared = Some(self.count(store, &quota, STEP_ITEMS));
                }
                return Ok(false);
            }
            Change::Set(quota) => self.set(quotas, store, quota)?,
            Change::Delete(prefix) => {
                let index = self.find(&prefix).map_err(|_| CommandError::QuotaNotFound)?;
                self.counts.remove(index);
                quotas.remove(&prefix);
            }
        }
        self.link();
        let counted = self.counts.iter().map(|count| &count.prefix);
        assert!(counted.eq(quotas.iter().map(|(prefix, _)| prefix)), "each quota has its count");
        Ok(true)
    }

    fn set(
        &mut self,
        quotas: &mut Quotas,
        store: &mut Store,
        quota: Quota,
    ) -> Result<(), CommandError> {
        if !quotas.admits(&quota.prefix) {
            return Err(CommandError::TooManyQuotas);
        }
        let limits = Limits::from(&quota);
        match self.find(&quota.prefix) {
            Ok(index) if self.serves(index, &quota) => self.counts[index].limits = limits,
            Ok(index) => self.counts[index] = self.count(store, &quota, u64::MAX),
            Err(index) => {
                let count = self.count(store, &quota, u64::MAX);
                self.counts.insert(index, count);
            }
        }
        quotas.insert(quota.prefix, limits);
        Ok(())
    }

    /// Counts the next keys of a quota, from where its preparation has come to.
    fn count(&mut self, store: &mut Store, quota: &Quota, items_max: u64) -> Count {
        let limits = Limits::from(quota);
        let prepared = self.prepared.take_if(|it| it.serves(&quota.prefix, &limits));
        let mut count = prepared.unwrap_or_else(|| Count::new(quota.prefix.clone(), limits));
        count.limits = limits;
        let txn = store.begin();
        count.advance(&|range, visit| txn.visit_usage(range, visit), items_max);
        count
    }

    fn find(&self, prefix: &Bytes) -> Result<usize, usize> {
        self.counts.binary_search_by(|count| count.prefix.cmp(prefix))
    }

    fn serves(&self, index: usize, quota: &Quota) -> bool {
        self.counts[index].serves(&quota.prefix, &quota.into())
    }

    /// Finds the parent of each count.
    fn link(&mut self) {
        self.parents.clear();
        for (index, count) in self.counts.iter().enumerate() {
            let mut parent = index.checked_sub(1);
            while let Some(at) =
                parent.filter(|at| !count.prefix.starts_with(&self.counts[*at].prefix))
            {
                parent = self.parents[at];
            }
            self.parents.push(parent);
        }
    }
}

/// Visits the keys of a range, in a view or in a transaction.
type Visit<'a> = &'a dyn Fn(&KeyRange, &mut dyn FnMut(KeyUsage<'_>) -> ControlFlow<()>);

/// The usage of the keys that have a prefix and sort before `next_key`.
#[derive(Debug)]
struct Count {
    prefix: Bytes,
    limits: Limits,
    /// None once all keys are counted.
    next_key: Option<Bytes>,
    usage: Usage,
    /// None if history is not counted.
    history: Option<HistoryBytes>,
    /// The effect of the transaction that is being checked.
    added: Usage,
    removed: Usage,
}

impl Count {
    /// A count that has not begun.
    fn new(prefix: Bytes, limits: Limits) -> Count {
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
    fn of_view(prefix: Bytes, limits: Limits, view: &View) -> Count {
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
    fn serves(&self, prefix: &[u8], limits: &Limits) -> bool {
        self.prefix == prefix && self.history.is_some() == limits.history_bytes.is_some()
    }

    /// Counts the next keys, until these and their changes number `items_max`.
    fn advance(&mut self, visit: Visit<'_>, items_max: u64) {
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
    fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.next_key.as_ref().is_none_or(|next| key < next)
    }

    /// Records a change of a transaction. True if it is the first.
    fn note(&mut self, change: &KeyChange<'_>) -> bool {
        let is_first = self.added == Usage::default();
        self.added += change.added;
        self.removed += change.removed;
        is_first
    }

    /// The first limit that the pending changes exceed.
    fn excess(&self) -> Option<Excess> {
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

    /// Forgets the pending changes, or adds them if they are committed at a revision.
    fn settle(&mut self, committed_at: Option<i64>) {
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

    fn compact(&mut self, revision: i64) {
        if let Some(history) = &mut self.history {
            self.usage.history_bytes -= history.remove_up_to(revision);
        }
    }
}

/// The bytes of one prefix's changes by revision, so that a compaction can subtract them without reading the keys. Changes
/// may be added in any order.
#[derive(Debug, Default)]
struct HistoryBytes {
    /// By the first revision that each may hold.
    buckets: BTreeMap<i64, Bucket>,
}

#[derive(Debug, Default)]
struct Bucket {
    bytes: u64,
    changes: Vec<(i64, u64)>,
}

impl HistoryBytes {
    fn add(&mut self, revision: i64, bytes: u64) {
        let bucket = self.buckets.entry(revision - revision % BUCKET_REVISIONS).or_default();
        bucket.bytes += bytes;
        bucket.changes.push((revision, bytes));
    }

    /// Removes the changes up to a revision, and returns their bytes.
    fn remove_up_to(&mut self, revision: i64) -> u64 {
        let mut removed_bytes = 0;
        while let Some(mut first) = self.buckets.first_entry() {
            if *first.key() + BUCKET_REVISIONS > revision {
                let bucket = first.get_mut();
                let removed = bucket.changes.extract_if(.., |(at, _)| *at <= revision);
                let bytes: u64 = removed.map(|(_, bytes)| bytes).sum();
                bucket.bytes -= bytes;
                return removed_bytes + bytes;
            }
            removed_bytes += first.remove().bytes;
        }
        removed_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_removes_the_changes_up_to_its_revision_in_all_buckets() {
        let mut history = HistoryBytes::default();
        (1..=20_000).rev().for_each(|revision| history.add(revision, 2));
        let mut last = 0;
        for revision in [1, 4095, 4096, 4097, 16_383, 20_000] {
            assert_eq!(history.remove_up_to(revision), 2 * revision.abs_diff(last), "{revision}");
            last = revision;
        }
        assert_eq!(history.remove_up_to(1 << 40), 0);
        assert!(history.buckets.is_empty());
    }
}
