//! The usage of all quotas, the check of transactions against them, and the commands that change them.

use bytes::Bytes;
use kvorum_mvcc::{Committed, Store, View, WriteTxn};
use kvorum_proto::entry::quota_change::Change;
use kvorum_proto::entry::{Quota, QuotaChange};
use prost::Message;

use super::count::Count;
use crate::command_error::CommandError;
use crate::quota::{Limits, Quotas, STEP_ITEMS};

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
        assert_eq!(self.counts.len(), quotas.iter().len(), "each quota has one count");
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
