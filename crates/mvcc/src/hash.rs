//! The hash of the stored history, compatible with etcd's HashKV.
//!
//! Equal histories have equal hashes, independent of how they are stored. The hash is a CRC-32C over the name of etcd's
//! bucket and then, for every stored change in order, the revision in etcd's encoding (with a marker for tombstones)
//! and the record. Of the changes up to the compaction revision, only those count that a compaction at the hashed
//! revision would keep, even if others are still stored.
//!
//! Three special cases follow etcd:
//!
//! - A tombstone exactly at the compaction revision does not count (etcd before 3.5.16 removed it).
//! - If no key is live at the hashed revision, everything that the last compaction retained counts.
//! - Of a put of the empty key only the revision counts. No client can write that key: it stands for the empty record by
//!   which `etcdutl snapshot restore --bump-revision` raised the revision of an imported history.

use std::ops::ControlFlow;

use kvorum_types::{KeyRange, REVISION_BYTES, Revision};

use crate::error::ReadError;
use crate::resolve::lost;
use crate::state::{Content, Run, State};
use crate::view::View;

/// The name of etcd's bucket for key-values.
pub(crate) const BUCKET: &[u8] = b"key";

/// The number of changes hashed or keys visited between two checks for cancellation.
const STEP_CHANGES: usize = 1024;

/// The marker after the revision of a tombstone.
const TOMBSTONE_MARK: u8 = b't';

/// The result of etcd's HashKV.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HashResult {
    /// The hash of all records up to `revision`.
    pub hash: u32,
    /// The compaction revision at the time of hashing. Hashes are comparable only if it is equal.
    pub compact_revision: i64,
    /// The revision up to which records were hashed.
    pub revision: i64,
}

impl View {
    /// Computes the hash of history up to `revision`, or of all history for 0, like etcd's HashKV.
    pub fn hash(&self, revision: i64) -> Result<HashResult, ReadError> {
        let hashed = self.hash_while(revision, || true)?;
        Ok(hashed.expect("the hash is never cancelled"))
    }

    /// Computes the same hash as [`View::hash`], which can take long on much data, but stops with None as soon as
    /// `is_needed` returns false. That is checked from time to time.
    pub fn hash_while(
        &self,
        revision: i64,
        is_needed: impl Fn() -> bool,
    ) -> Result<Option<HashResult>, ReadError> {
        let state = self.pinned();
        let current = state.revision;
        let compact_revision = state.compact_revision;
        if revision > current {
            return Err(ReadError::Future { wanted: revision, current });
        }
        if revision > 0 && revision < compact_revision {
            return Err(ReadError::Compacted);
        }
        let revision = if revision == 0 { current } else { revision };
        let mut hasher = Hasher {
            hash: crc32c::crc32c(BUCKET),
            steps: Steps { is_needed, count: 0 },
            corrupt: None,
        };
        let is_whole =
            hasher.add_retained(state, revision)? && hasher.add_later(state, revision)?;
        let Hasher { hash, corrupt, .. } = hasher;
        if let Some(revision) = corrupt.filter(|_| is_whole) {
            return Err(ReadError::Corrupt { revision });
        }
        Ok(is_whole.then_some(HashResult { hash, compact_revision, revision }))
    }
}

struct Hasher<W> {
    hash: u32,
    steps: Steps<W>,
    /// The first corrupt record.
    corrupt: Option<Revision>,
}

/// Counts the work done and checks for cancellation from time to time.
struct Steps<W> {
    is_needed: W,
    count: usize,
}

impl<W: Fn() -> bool> Steps<W> {
    /// Counts units of work. Returns false if the hash is no longer needed.
    fn go_on_after(&mut self, count: usize) -> bool {
        self.count += count;
        if self.count < STEP_CHANGES {
            return true;
        }
        self.count -= STEP_CHANGES;
        (self.is_needed)()
    }
}

impl<W: Fn() -> bool> Hasher<W> {
    /// Adds the changes of a run. Continues after corruption, so that one pass finds all records that the next one needs.
    fn add(&mut self, content: &Content, run: &Run<'_>) -> Result<(), ReadError> {
        let hash = &mut self.hash;
        let read = content.read(run, |stored| {
            let (key, key_bytes) = etcd_key(stored.revision, stored.is_tombstone);
            *hash = crc32c::crc32c_append(*hash, &key[..key_bytes]);
            *hash = crc32c::crc32c_append(*hash, stored.record.hashed_bytes());
        });
        let Err(ReadError::Corrupt { revision }) = read else { return read };
        self.corrupt.get_or_insert(revision);
        Ok(())
    }

    /// Adds the relevant changes up to the compaction revision. Returns false if the hash is no longer needed.
    fn add_retained(&mut self, state: &State, revision: i64) -> Result<bool, ReadError> {
        let compacted = state.compact_revision.min(revision);
        let Some(mut retained) = self.versions_to_keep(state, revision, compacted) else {
            return Ok(false);
        };
        retained.sort_unstable();
        let mut retained = retained.into_iter().peekable();
        while let Some(&first) = retained.peek() {
            let mut run =
                state.content.run(first, |slot| slot.change < first + STEP_CHANGES as u64);
            run.slots.retain(|slot| retained.next_if_eq(&slot.change).is_some());
            if run.slots.is_empty() {
                return Err(lost(first));
            }
            if !self.steps.go_on_after(run.slots.len()) {
                return Ok(false);
            }
            self.add(&state.content, &run)?;
        }
        Ok(true)
    }

    /// The changes that a compaction would keep. None if the hash is no longer needed.
    fn versions_to_keep(
        &mut self,
        state: &State,
        revision: i64,
        compacted: i64,
    ) -> Option<Vec<u64>> {
        let (retained, is_any_live) = versions_at(state, revision, compacted, &mut self.steps)?;
        if is_any_live {
            return Some(retained);
        }
        let (retained, _) = versions_at(state, compacted, compacted, &mut self.steps)?;
        Some(retained)
    }

    /// Adds the changes above the compaction revision. Returns false if the hash is no longer needed.
    fn add_later(&mut self, state: &State, revision: i64) -> Result<bool, ReadError> {
        let first = Revision::new(state.compact_revision.saturating_add(1), 0);
        let mut next = state.content.change_at(first);
        loop {
            let end = next + STEP_CHANGES as u64;
            let mut is_first = true;
            let run = state.content.run(next, |slot| {
                slot.revision.main <= revision
                    && (std::mem::take(&mut is_first) || slot.change < end)
            });
            let Some(end) = run.end() else { return Ok(true) };
            if !self.steps.go_on_after(run.slots.len()) {
                return Ok(false);
            }
            self.add(&state.content, &run)?;
            next = end;
        }
    }
}

/// The key that a change has in etcd's bucket, and its length.
pub(crate) fn etcd_key(
    revision: Revision,
    is_tombstone: bool,
) -> ([u8; REVISION_BYTES + 1], usize) {
    let mut key = [TOMBSTONE_MARK; REVISION_BYTES + 1];
    key[..REVISION_BYTES].copy_from_slice(&revision.to_bytes());
    (key, REVISION_BYTES + usize::from(is_tombstone))
}

/// Returns the changes up to main revision `last` that are the live versions of their keys at `revision`, and true if
/// any key is live there. None if the hash is no longer needed.
fn versions_at(
    state: &State,
    revision: i64,
    last: i64,
    steps: &mut Steps<impl Fn() -> bool>,
) -> Option<(Vec<u64>, bool)> {
    let mut changes = Vec::new();
    let mut is_any_live = false;
    let mut is_needed = true;
    state.tree.visit(
        &KeyRange::all(),
        |_| true,
        |_, head| {
            let found = state.history.at(head, revision).filter(|head| !head.is_tombstone());
            if let Some(found) = found {
                is_any_live = true;
                if found.main <= last {
                    changes.push(found.change());
                }
            }
            is_needed = steps.go_on_after(1);
            if is_needed { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        },
    );
    is_needed.then_some((changes, is_any_live))
}
