//! Reads on views and write transactions.
//!
//! Both use the same index, but find the records of the newest changes in different places. [`Lookup`] hides that
//! difference.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use kvorum_types::KeyRange;

use crate::error::ReadError;
use crate::index::{Head, History, Tree};
use crate::record::{Fields, Record};

/// The options of a range read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RangeOptions {
    /// The maximum number of records to return; 0 for all.
    pub limit: usize,
    /// True to build records from the index alone: key, revisions and version, without value and lease.
    pub keys_only: bool,
    /// True to count all keys of the range. At an old revision this visits the whole range.
    pub count: bool,
}

impl Default for RangeOptions {
    fn default() -> RangeOptions {
        RangeOptions { limit: 0, keys_only: false, count: true }
    }
}

/// The result of a range read.
#[derive(Clone, Debug, Default)]
pub struct RangeResult {
    /// The records, in key order.
    pub records: Vec<Record>,
    /// The number of keys in the range, regardless of the limit; 0 if not counted.
    pub count: u64,
}

/// The data about a live key that the index holds, without its record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct KeyState {
    /// The revision that created the key's current generation.
    pub create_revision: i64,
    /// The revision of the last put.
    pub mod_revision: i64,
    /// The number of puts in the generation.
    pub version: i64,
}

/// Reads at a revision. `at <= 0` means the current one. A revision above the current one gives `Future`, one below the
/// compaction revision gives `Compacted`. The compaction revision itself can be read.
pub trait Read {
    /// The newest main revision that can be read. In a transaction with changes this is its own revision.
    fn revision(&self) -> i64;

    /// The revision of the last compaction, or -1 if there was none.
    fn compact_revision(&self) -> i64;

    /// The records of the live keys in `range`.
    fn range(
        &self,
        range: &KeyRange,
        at: i64,
        options: &RangeOptions,
    ) -> Result<RangeResult, ReadError>;

    /// The number of live keys in `range`. Takes O(log n) at the current revision.
    fn count(&self, range: &KeyRange, at: i64) -> Result<u64, ReadError>;

    /// The record of `key`. None if the key does not exist.
    fn get(&self, key: &[u8], at: i64) -> Result<Option<Record>, ReadError>;

    /// The index's data about `key`. Never reads a record.
    fn state(&self, key: &[u8], at: i64) -> Result<Option<KeyState>, ReadError>;

    /// Adds the leases to the records of a keys-only range at `at`. Views and transactions read leased keys only.
    fn add_leases(&self, records: &mut [Record], at: i64) -> Result<(), ReadError> {
        for record in records {
            if let Some(stored) = self.get(record.key(), at)? {
                *record = stored.without_value();
            }
        }
        Ok(())
    }
}

/// An index and access to the records that it refers to.
pub(crate) trait Lookup {
    fn tree(&self) -> &Tree;
    fn history(&self) -> &History;
    fn newest_revision(&self) -> i64;
    fn oldest_revision(&self) -> i64;
    /// The number of the first change that the tree has and reads must not see. `None` if they see all.
    fn end_change(&self) -> Option<u64> {
        None
    }
    /// Calls `visit` with the index in `changes` and the record of each of them, in any order. `changes` ascend.
    fn resolve(
        &self,
        changes: impl Iterator<Item = u64>,
        visit: impl FnMut(usize, Record),
    ) -> Result<(), ReadError>;
    /// Like [`Lookup::resolve`], for a `visit` that retains no record.
    fn scan(
        &self,
        changes: impl Iterator<Item = u64>,
        visit: impl FnMut(usize, Record),
    ) -> Result<(), ReadError> {
        self.resolve(changes, visit)
    }
}

impl<T: Lookup> Read for T {
    fn revision(&self) -> i64 {
        self.newest_revision()
    }

    fn compact_revision(&self) -> i64 {
        self.oldest_revision()
    }

    fn range(
        &self,
        range: &KeyRange,
        at: i64,
        options: &RangeOptions,
    ) -> Result<RangeResult, ReadError> {
        let at = check_revision(self, at)?;
        let found = find(self, range, at, options);
        let records = match options.keys_only {
            true => found.records_of_index(),
            false => found.records_of(self)?,
        };
        let count = match (options.count, found.is_whole) {
            (false, _) => 0,
            (true, true) => records.len() as u64,
            (true, false) => count_at(self, range, at),
        };
        Ok(RangeResult { records, count })
    }

    fn count(&self, range: &KeyRange, at: i64) -> Result<u64, ReadError> {
        let at = check_revision(self, at)?;
        Ok(count_at(self, range, at))
    }

    fn get(&self, key: &[u8], at: i64) -> Result<Option<Record>, ReadError> {
        let at = check_revision(self, at)?;
        let Some(head) = live_at(self, self.tree().get(key), at) else { return Ok(None) };
        let mut record = None;
        self.resolve(std::iter::once(head.change()), |_, found| record = Some(found))?;
        Ok(record)
    }

    fn state(&self, key: &[u8], at: i64) -> Result<Option<KeyState>, ReadError> {
        let at = check_revision(self, at)?;
        let head = live_at(self, self.tree().get(key), at);
        Ok(head.map(|head| KeyState {
            create_revision: head.create,
            mod_revision: head.main,
            version: head.version,
        }))
    }

    fn add_leases(&self, records: &mut [Record], at: i64) -> Result<(), ReadError> {
        let at = check_revision(self, at)?;
        let mut leased = Vec::new();
        for (index, record) in records.iter().enumerate() {
            let head = live_at(self, self.tree().get(record.key()), at);
            leased.extend(head.filter(Head::is_leased).map(|head| (head.change(), index)));
        }
        leased.sort_unstable();
        self.scan(leased.iter().map(|(change, _)| *change), |index, record| {
            records[leased[index].1] = record.without_value();
        })
    }
}

/// Returns the revision to read at, or an error if it cannot be read.
pub(crate) fn check_revision(lookup: &impl Lookup, at: i64) -> Result<i64, ReadError> {
    let current = lookup.newest_revision();
    if at > current {
        return Err(ReadError::Future { wanted: at, current });
    }
    let at = if at <= 0 { current } else { at };
    if at < lookup.oldest_revision() { Err(ReadError::Compacted) } else { Ok(at) }
}

/// The version of a key that is live at a revision.
fn live_at(lookup: &impl Lookup, head: Option<&Head>, at: i64) -> Option<Head> {
    let mut head = lookup.history().at(head?, at)?;
    while lookup.end_change().is_some_and(|end| head.change() >= end) {
        head = lookup.history().link(head.change())?.replaced?;
    }
    (!head.is_tombstone()).then_some(head)
}

fn count_at(lookup: &impl Lookup, range: &KeyRange, at: i64) -> u64 {
    if at >= lookup.newest_revision() && lookup.end_change().is_none() {
        return lookup.tree().count(range);
    }
    let mut count = 0;
    lookup.tree().visit(range, |_, head| {
        count += u64::from(live_at(lookup, Some(head), at).is_some());
        ControlFlow::Continue(())
    });
    count
}

/// The versions found by a range read, in key order.
struct Found<'a> {
    keys: Vec<&'a [u8]>,
    heads: Vec<Head>,
    /// True when the limit left nothing out.
    is_whole: bool,
}

fn find<'a>(
    lookup: &'a impl Lookup,
    range: &KeyRange,
    at: i64,
    options: &RangeOptions,
) -> Found<'a> {
    let limit = if options.limit == 0 { usize::MAX } else { options.limit };
    let mut found = Found { keys: Vec::new(), heads: Vec::new(), is_whole: true };
    lookup.tree().visit(range, |key, head| {
        let Some(head) = live_at(lookup, Some(head), at) else {
            return ControlFlow::Continue(());
        };
        if found.heads.len() == limit {
            found.is_whole = false;
            return ControlFlow::Break(());
        }
        if options.keys_only {
            found.keys.push(key);
        }
        found.heads.push(head);
        ControlFlow::Continue(())
    });
    found
}

impl Found<'_> {
    /// Reads the stored records. They are read in the order of the files, so that neighbours are read together.
    fn records_of(&self, lookup: &impl Lookup) -> Result<Vec<Record>, ReadError> {
        let mut order: Vec<(u64, u32)> =
            self.heads.iter().zip(0..).map(|(head, place)| (head.change(), place)).collect();
        order.sort_unstable();
        let mut records = vec![Record::default(); order.len()];
        lookup.resolve(order.iter().map(|(change, _)| *change), |index, record| {
            records[order[index].1 as usize] = record;
        })?;
        Ok(records)
    }

    /// Builds records from the index alone, in one shared allocation.
    fn records_of_index(&self) -> Vec<Record> {
        let fields: Vec<Fields<'_>> = self.keys.iter().zip(&self.heads).map(index_fields).collect();
        let mut arena = BytesMut::with_capacity(fields.iter().map(Fields::encoded_len).sum());
        let encode = |fields: &Fields<'_>| -> Bytes {
            fields.encode(&mut arena);
            arena.split().freeze()
        };
        fields.iter().map(encode).map(Record::from_checked).collect()
    }
}

fn index_fields<'a>((key, head): (&&'a [u8], &Head)) -> Fields<'a> {
    Fields {
        key,
        create_revision: head.create,
        mod_revision: head.main,
        version: head.version,
        value: &[],
        lease: 0,
    }
}
