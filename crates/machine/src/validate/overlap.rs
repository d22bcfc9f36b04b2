//! The check for transactions that write the same key twice.
//!
//! Within one branch of a transaction, nested transactions included, a key may be put only once, and not be both put
//! and deleted. The rule follows etcd exactly, including its oddities, since clients can observe them:
//!
//! - Only one branch of a nested transaction runs, so both of its branches may put the same key.
//! - Nested transactions in a list are checked in order, each against the deletes found before it. If one puts `k` and
//!   a later one deletes `k`, the check passes; in the opposite order it fails.
//! - A delete of all keys from `key` on (`range_end` of one zero byte) is compared as if the range ended before that
//!   zero byte. The range is then empty and never conflicts.
//!
//! Lists are walked with an explicit stack instead of recursion, since the client chooses how deep they nest.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::wire::{RequestOp, request_op::Request};

use crate::validate::RequestError;

/// Returns an error if one branch of a transaction writes a key twice.
pub(crate) fn check(operations: &[RequestOp]) -> Result<(), RequestError> {
    // Fast path for the common case: a single operation that is not a nested transaction cannot conflict.
    let is_txn = |operation: &RequestOp| matches!(operation.request, Some(Request::RequestTxn(_)));
    if operations.len() < 2 && !operations.iter().any(is_txn) {
        return Ok(());
    }
    let mut lists = vec![List::new(operations)];
    // The keys written by the nested list finished last, to be merged into the list that contains it.
    let mut finished: Option<WrittenKeys<'_>> = None;
    while let Some(list) = lists.last_mut() {
        if let Some(written_keys) = finished.take() {
            list.take_branch(written_keys)?;
        }
        match list.next_branch() {
            Some(branch) => lists.push(List::new(branch)),
            None => {
                list.add_own_puts()?;
                finished = lists.pop().map(|list| list.written_keys);
            }
        }
    }
    Ok(())
}

/// The keys that a list of operations puts and deletes.
#[derive(Default)]
struct WrittenKeys<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Intervals<'a>,
}

/// A list of operations being checked.
struct List<'a> {
    operations: &'a [RequestOp],
    /// The number of operations already searched for nested transactions.
    searched_count: usize,
    /// The failure branch of the current nested transaction, while its success branch is checked.
    failure: Option<&'a [RequestOp]>,
    /// The keys written by the success branch, while the failure branch is checked.
    success: Option<WrittenKeys<'a>>,
    written_keys: WrittenKeys<'a>,
}

impl<'a> List<'a> {
    /// Starts with the list's own deletes, since nested puts are compared with them regardless of their order in the
    /// list.
    fn new(operations: &'a [RequestOp]) -> List<'a> {
        let mut written_keys = WrittenKeys::default();
        for operation in operations {
            if let Some(Request::RequestDeleteRange(delete)) = &operation.request {
                written_keys.deletes.add(&delete.key, &delete.range_end);
            }
        }
        List { operations, searched_count: 0, failure: None, success: None, written_keys }
    }

    /// The next nested branch to check. None after the last one.
    fn next_branch(&mut self) -> Option<&'a [RequestOp]> {
        if let Some(failure) = self.failure.take() {
            return Some(failure);
        }
        while let Some(operation) = self.operations.get(self.searched_count) {
            self.searched_count += 1;
            if let Some(Request::RequestTxn(nested)) = &operation.request {
                self.failure = Some(&nested.failure);
                return Some(&nested.success);
            }
        }
        None
    }

    /// Merges the keys written by a nested branch. The success branch is stored until the failure branch is finished.
    fn take_branch(&mut self, branch: WrittenKeys<'a>) -> Result<(), RequestError> {
        let Some(success) = self.success.take() else {
            self.success = Some(branch);
            return Ok(());
        };
        let failure = branch;
        self.refuse_known(&success.puts)?;
        self.refuse_known(&failure.puts)?;
        self.written_keys.puts.extend(success.puts);
        self.written_keys.puts.extend(failure.puts);
        self.written_keys.deletes.add_all(success.deletes);
        self.written_keys.deletes.add_all(failure.deletes);
        Ok(())
    }

    /// Adds the list's own puts. This comes last, so that they are compared with all nested operations.
    fn add_own_puts(&mut self) -> Result<(), RequestError> {
        for operation in self.operations {
            if let Some(Request::RequestPut(put)) = &operation.request {
                self.refuse_known(std::iter::once(&put.key.as_ref()))?;
                self.written_keys.puts.insert(&put.key);
            }
        }
        Ok(())
    }

    fn refuse_known<'b>(
        &self,
        keys: impl IntoIterator<Item = &'b &'b [u8]>,
    ) -> Result<(), RequestError> {
        let WrittenKeys { puts, deletes } = &self.written_keys;
        let known = |key: &[u8]| puts.contains(key) || deletes.contains(key);
        if keys.into_iter().any(|key| known(key)) {
            return Err(RequestError::DuplicateKey);
        }
        Ok(())
    }
}

/// A union of key intervals, each including its first key and excluding its end.
///
/// - Intervals are disjoint, so only the last one that starts at or before a key can contain it.
#[derive(Default)]
struct Intervals<'a> {
    ends: BTreeMap<&'a [u8], End<'a>>,
}

/// The end of an interval.
#[derive(Clone, Copy)]
enum End<'a> {
    /// The interval contains only its first key.
    Own,
    /// The interval ends before this key.
    Before(&'a [u8]),
}

impl<'a> Intervals<'a> {
    /// Adds the keys that a delete request selects with `key` and `range_end`.
    fn add(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        if range_end.is_empty() {
            if !self.contains(key) {
                self.ends.insert(key, End::Own);
            }
        } else if key < range_end {
            self.add_range(key, range_end);
        }
    }

    fn add_all(&mut self, other: Intervals<'a>) {
        for (key, end) in other.ends {
            match end {
                End::Own => self.add(key, &[]),
                End::Before(end) => self.add(key, end),
            }
        }
    }

    fn add_range(&mut self, start: &'a [u8], end: &'a [u8]) {
        let mut start = start;
        let mut end = end;
        if let Some((&before, &End::Before(before_end))) = self.ends.range(..=start).next_back()
            && start <= before_end
        {
            start = before;
            end = end.max(before_end);
        }
        // Merge all intervals that start inside the new one; the last of them may extend its end.
        while let Some((&inside, &inside_end)) = self.ends.range(start..end).next() {
            if let End::Before(inside_end) = inside_end {
                end = end.max(inside_end);
            }
            self.ends.remove(inside);
        }
        self.ends.insert(start, End::Before(end));
    }

    fn contains(&self, key: &[u8]) -> bool {
        match self.ends.range(..=key).next_back() {
            Some((&start, End::Own)) => start == key,
            Some((_, &End::Before(end))) => key < end,
            None => false,
        }
    }
}
