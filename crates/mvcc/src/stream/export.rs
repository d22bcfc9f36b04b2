//! Exports a state as a sequence of blocks.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_types::Revision;

use super::block::Block;
use super::outline::{Outline, OutlineCache};
use super::pack::{BlockBuilder, BlockFill, PackLimits};
use crate::change::{Change, StoredChange};
use crate::error::{ReadError, RestoreError};
use crate::sealed::Sealed;
use crate::segment::{PinnedFiles, Revisions};
use crate::state::{Content, Run};
use crate::tail::Tail;
use crate::time_marks::TimeMark;
use crate::view::View;

/// Returns the changes of a state in blocks, oldest first. It keeps the segments of the state, and not its index.
#[derive(Clone)]
pub struct Export {
    content: Content,
    pinned_files: PinnedFiles,
    /// The first change that was not exported yet.
    next_change: u64,
    next_serial: u64,
    /// The blocks and marks to come, if they were measured in advance. None after the first block.
    outline: Option<Arc<Outline>>,
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("next_change", &self.next_change).finish_non_exhaustive()
    }
}

impl View {
    /// Exports the whole view as blocks, for [`Restore`](crate::Restore).
    pub fn export(&self) -> Export {
        self.export_after(0)
    }

    /// Exports the changes after a main revision.
    ///
    /// An earlier export up to `revision` and these blocks make up the whole view if `revision` is at least
    /// [`View::deletions_after`], even if later compactions removed history between the two: see
    /// [`Splice`](crate::Splice).
    pub fn export_after(&self, revision: i64) -> Export {
        Export::new(self.pinned().content.clone(), revision)
    }

    /// The view has a tombstone for every deletion after this main revision; -1 if no tombstone was ever dropped. It is
    /// at most the revision of the last compaction.
    pub fn deletions_after(&self) -> i64 {
        self.pinned().deletions_after
    }

    /// An export has every change after this main revision. It is at most the revision of the last compaction.
    pub fn whole_after(&self) -> i64 {
        self.pinned().whole_after
    }

    /// The revisions of the view.
    pub fn revisions(&self) -> Revisions {
        self.pinned().revisions()
    }

    /// The changes in a block of this view's export that the last compaction keeps: later ones, the live version of each
    /// key there, and the deletions at its very revision, which a watcher that starts there must see.
    ///
    /// A block may have others too. They must not be passed on as a history, since parts of them are gone: a deletion would
    /// seem to end a key whose next put was removed.
    pub fn kept_changes(&self, block: Bytes) -> Result<Vec<Change>, RestoreError> {
        let state = self.pinned();
        let compacted = state.compact_revision;
        let is_retained = |stored: &StoredChange| {
            let head = || state.history.at(state.tree.get(stored.record.key())?, compacted);
            let may_stay = !stored.is_tombstone || stored.revision.main == compacted;
            stored.revision.main > compacted
                || (may_stay && head().is_some_and(|head| head.change() == stored.change))
        };
        let block = Block::parse(block).map_err(RestoreError::of_block)?;
        Ok(block.changes().filter(is_retained).map(Change::from).collect())
    }
}

impl Sealed {
    /// Exports the changes after a main revision, as [`View::export_after`] does; all of them for 0. The blocks are the
    /// same every time.
    pub fn export_after(&self, revision: i64) -> Export {
        let source = self.source.clone();
        let segments = self.segments.clone();
        Export::new(Content { source, segments, tail: Tail::new(self.next_change) }, revision)
    }

    /// Like [`Sealed::export_after`], but [`Export::size`] and [`Export::time_marks`] come from the cache. So they cost little
    /// for the segments that it has measured before.
    pub fn export_outlined(&self, revision: i64, cache: &OutlineCache) -> Export {
        let export = self.export_after(revision);
        Export { outline: Some(Arc::new(cache.of_export(self, export.next_change))), ..export }
    }
}

impl Export {
    fn new(content: Content, after: i64) -> Export {
        let next_change = content.change_at(Revision::new(after.saturating_add(1), 0));
        let segments = content.segments.seek(|slot| slot.change < next_change);
        let pinned_files = PinnedFiles::for_reading(segments.map(|segment| &segment.file));
        Export { pinned_files, content, next_change, next_serial: 1, outline: None }
    }

    /// The segment files that the export keeps.
    pub fn files(&self) -> &PinnedFiles {
        &self.pinned_files
    }

    /// The length of those files, which is about what a copy of the changes takes on a disk.
    pub fn file_bytes(&self) -> u64 {
        let segments = self.content.segments.seek(|slot| slot.change < self.next_change);
        segments.map(|segment| segment.file.bytes()).sum()
    }

    /// The times of the changes to come. Reads no record.
    pub fn time_marks(&self) -> Vec<TimeMark> {
        match &self.outline {
            Some(outline) => outline.marks.clone(),
            None => self.content.exported_marks(self.next_change),
        }
    }

    /// The number of blocks to come, and their total length. Reads no record.
    pub fn size(&self) -> (u64, u64) {
        if let Some(outline) = &self.outline {
            return (outline.block_count, outline.block_bytes);
        }
        let mut next = self.next_change;
        let mut count = 0;
        let mut bytes = 0;
        loop {
            let (run, block_bytes) = self.plan_block(next);
            let Some(end) = run.end() else { return (count, bytes) };
            next = end;
            count += 1;
            bytes += block_bytes as u64;
        }
    }

    /// Returns the next block. None after the last one. After an error the call can be repeated.
    pub fn next_block(&mut self) -> Result<Option<Bytes>, ReadError> {
        let (run, block_bytes) = self.plan_block(self.next_change);
        let Some(end) = run.end() else { return Ok(None) };
        let mut builder = BlockBuilder::default();
        self.content.read(&run, |stored| builder.push(&stored))?;
        let block = builder.finish(self.next_serial, self.next_change, end);
        assert_eq!(block.len(), block_bytes, "a block has the length that was announced");
        self.next_change = end;
        self.next_serial += 1;
        self.outline = None;
        Ok(Some(block))
    }

    /// The changes of the block that begins at a change, and its length.
    fn plan_block(&self, change: u64) -> (Run<'_>, usize) {
        let mut fill = BlockFill::new(PackLimits::of(self.content.source.directory.config()));
        let run = self.content.run(change, |slot| {
            fill.admit(slot.change, slot.revision.main, slot.record_bytes as usize)
        });
        (run, fill.bytes())
    }
}
