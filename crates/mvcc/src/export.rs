//! Exports a view as a sequence of blocks.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use kvorum_types::Revision;

use crate::block::{Block, StoredChange};
use crate::changes::Change;
use crate::error::{ReadError, RestoreError};
use crate::pack::{PackLimits, Packer};
use crate::restore::invalid;
use crate::view::View;

/// Returns the blocks of a view, oldest first: stored blocks are returned unchanged, and the tail is packed into new
/// ones. An export owns its view, so it can be kept between steps.
#[derive(Clone)]
pub struct Export {
    view: View,
    limits: PackLimits,
    /// The first change that was not exported yet.
    next_change: u64,
    /// Blocks packed from the tail that were not returned yet.
    packed: VecDeque<Bytes>,
    next_serial: u64,
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export")
            .field("view", &self.view)
            .field("next_change", &self.next_change)
            .finish_non_exhaustive()
    }
}

/// The number of blocks packed from the tail at a time.
const PACKED_AHEAD: usize = 4;

impl View {
    /// Exports the whole view as blocks, for [`Restore`](crate::Restore).
    pub fn export(&self) -> Export {
        self.export_from_change(0)
    }

    /// Exports the blocks with the changes after a main revision. The first block may also have earlier ones.
    ///
    /// An earlier export up to `revision` and these blocks make up the whole view if `revision` is at least
    /// [`View::deletions_after`], even if later compactions removed history between the two: see
    /// [`Splice`](crate::Splice).
    pub fn export_after(&self, revision: i64) -> Export {
        let state = self.pinned();
        let blocks = state.blocks.blocks();
        let first = blocks.get(state.blocks.place_of_main(revision.saturating_add(1)));
        self.export_from_change(match first {
            Some(info) => info.span_start,
            None => state.tail.change_at(Revision::new(revision.saturating_add(1), 0)),
        })
    }

    /// The blocks hold a tombstone for every deletion after this main revision; -1 if no tombstone was ever dropped. It
    /// is at most the revision of the last compaction.
    pub fn deletions_after(&self) -> i64 {
        self.pinned().deletions_after
    }

    fn export_from_change(&self, next_change: u64) -> Export {
        let state = self.pinned();
        let serials = state.blocks.blocks().iter().map(|info| info.serial);
        Export {
            view: self.clone(),
            limits: state.source.pack_limits(),
            next_change,
            packed: VecDeque::new(),
            // New blocks exist only in this export, so their serials need to be unique only here.
            next_serial: serials.max().map_or(1, |serial| serial + 1),
        }
    }
}

impl Export {
    /// The changes in an exported block that the last compaction keeps: later ones, the live version of each key there, and
    /// the deletions at its very revision, which a watcher that starts there must see.
    ///
    /// A block may have others too. They must not be passed on as a history, since parts of them are gone: a deletion would
    /// seem to end a key whose next put was removed.
    pub fn kept_changes(&self, block: Bytes) -> Result<Vec<Change>, RestoreError> {
        let state = self.view.pinned();
        let compacted = state.compact_revision;
        let is_kept = |stored: &StoredChange| {
            let head = || state.history.at(state.tree.get(stored.record.key())?, compacted);
            let may_stay = !stored.is_tombstone || stored.revision.main == compacted;
            stored.revision.main > compacted
                || (may_stay && head().is_some_and(|head| head.change() == stored.change))
        };
        let block = Block::parse(block).map_err(invalid)?;
        Ok(block.changes().filter(is_kept).map(Change::from).collect())
    }

    /// The number of blocks to come, and their total length. Those in the store are not read for it.
    pub fn size(&self) -> Result<(u64, u64), ReadError> {
        let mut rest = self.clone();
        let (mut count, mut bytes) = (0, 0);
        while let Some(info) = self.view.pinned().blocks.next_from(rest.next_change) {
            (count, bytes) = (count + 1, bytes + u64::from(info.bytes));
            rest.next_change = info.span_end;
        }
        while let Some(block) = rest.next_block()? {
            (count, bytes) = (count + 1, bytes + block.len() as u64);
        }
        Ok((count, bytes))
    }

    /// Returns the next block. None after the last one.
    pub fn next_block(&mut self) -> Result<Option<Bytes>, ReadError> {
        let state = self.view.pinned();
        if let Some(info) = state.blocks.next_from(self.next_change) {
            let block = state.source.block_once(info)?;
            self.next_change = info.span_end;
            return Ok(Some(block.bytes().clone()));
        }
        if self.packed.is_empty() {
            self.pack_more();
        }
        Ok(self.packed.pop_front())
    }

    fn pack_more(&mut self) {
        let tail = &self.view.pinned().tail;
        self.next_change = self.next_change.max(tail.start());
        let mut packer = Packer::new(self.limits, self.next_change, self.next_serial);
        for stored in tail.changes(self.next_change) {
            packer.push(&stored);
            self.next_change = stored.change + 1;
            if packer.finished_bytes() >= PACKED_AHEAD * self.limits.block_bytes {
                break;
            }
        }
        let blocks = packer.finish(self.next_change);
        self.next_serial += blocks.len() as u64;
        self.packed = blocks.into_iter().map(|(_, bytes)| bytes).collect();
    }
}
