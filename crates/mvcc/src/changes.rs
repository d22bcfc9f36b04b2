//! Reads the history of changes in revision order.

use kvorum_types::Revision;

use crate::change::{Change, StoredChange};
use crate::error::ReadError;
use crate::read::check_revision;
use crate::record::Record;
use crate::segment::Slot;
use crate::state::State;
use crate::view::View;

/// A sequence of changes in revision order.
#[derive(Clone, Debug)]
pub struct Changes {
    /// The changes.
    pub changes: Vec<Change>,
    /// The revision to continue from. None when the changes reach the view's revision.
    pub next: Option<Revision>,
}

impl View {
    /// Reads the changes from `from` on, in revision order. Returns at least one if there is any, and stops after about
    /// `bytes_max` bytes, or before a corrupt record.
    ///
    /// If `from` is the compaction revision, the result includes the tombstones written at that revision. If it is
    /// beyond the view's revision, the result is empty.
    pub fn changes(&self, from: Revision, bytes_max: usize) -> Result<Changes, ReadError> {
        let state = self.pinned();
        let content = &state.content;
        let mut changes = Vec::new();
        if from.main > state.revision {
            return Ok(Changes { changes, next: None });
        }
        check_revision(self, from.main.max(1))?;
        let mut next = content.change_at(from);
        let mut bytes = 0;
        while bytes < bytes_max || changes.is_empty() {
            let mut taken_bytes = None;
            let run = content.run(next, |slot: &Slot| {
                let takes = taken_bytes.is_none_or(|taken| bytes + taken < bytes_max);
                *taken_bytes.get_or_insert(0) += slot.record_bytes as usize;
                takes
            });
            let Some(end) = run.end() else { break };
            let read = content.read(&run, |stored| {
                if is_history(state, &stored) {
                    bytes += stored.record.bytes().len();
                    changes.push(Change::from(stored));
                }
            });
            if let Err(ReadError::Corrupt { revision }) = read {
                changes.retain(|change| change.revision < revision);
                if !changes.is_empty() {
                    return Ok(Changes { changes, next: Some(revision) });
                }
            }
            read?;
            next = end;
        }
        Ok(Changes { changes, next: content.slots_from(next).next().map(|slot| slot.revision) })
    }

    /// The record of the change at exactly this revision, even if a compaction has made it superfluous. None if it is
    /// not stored.
    pub fn record_at(&self, revision: Revision) -> Result<Option<Record>, ReadError> {
        let content = &self.pinned().content;
        let mut found = None;
        let run = content.run(content.change_at(revision), |slot| slot.revision == revision);
        content.read(&run, |stored| found = Some(stored.record))?;
        Ok(found)
    }
}

/// True when a change belongs to the visible history. Of the changes made at the compaction revision, only those that no
/// later change of the same transaction replaced count: whether the others are still stored depends on the progress of
/// the compaction.
fn is_history(state: &State, stored: &StoredChange) -> bool {
    if stored.revision.main != state.compact_revision {
        return true;
    }
    let head = state.tree.get(stored.record.key());
    let retained = head.and_then(|head| state.history.at(head, stored.revision.main));
    retained.is_some_and(|retained| retained.change() == stored.change)
}
