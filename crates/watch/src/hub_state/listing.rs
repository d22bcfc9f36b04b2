//! Sends new watchers the keys that existed when they were created.
//!
//! The keys are read page by page at the revision given in the `created` reply. No view is held meanwhile, so a
//! compaction beyond that revision cancels the watcher, just like one that is catching up.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_mvcc::{FileError, RangeOptions, Read, ReadError, View};
use kvorum_types::{KeyRange, key_after};

use crate::encoder::encode_state;
use crate::hub_state::{HubState, fatal};
use crate::reply::Reply;
use crate::run::Chunk;
use crate::watcher::{Listing, Watcher};

/// Maximum number of keys in a page, however small they are.
const PAGE_KEYS_MAX: usize = 4096;

/// Number of keys read before their total size is checked. A page can exceed its size limit by this many records.
const READ_KEYS_MAX: usize = 16;

/// A page of a range's keys.
struct Page {
    bytes: Vec<u8>,
    count: usize,
    /// The start of the next page; `None` if this is the last one.
    next: Option<Bytes>,
}

impl HubState {
    /// Sends one watcher its next page. Returns true if there is more.
    pub(super) fn send_initial_keys(&mut self) -> Result<bool, FileError> {
        let after = (Bound::Excluded(self.listed_last), Bound::Unbounded);
        let next = self.listing.range(after).next().or_else(|| self.listing.first());
        let Some(&number) = next else { return Ok(false) };
        self.listed_last = number;
        self.send_page(number)?;
        Ok(!self.listing.is_empty())
    }

    fn send_page(&mut self, number: u32) -> Result<(), FileError> {
        let &Watcher { stream, next_revision, .. } = self.watcher(number);
        if !self.has_queue_space(stream) {
            self.leave(number);
            self.block(number, next_revision);
            return Ok(());
        }
        let view = self.shared.reader.view();
        let Some(&Listing { revision, ref from }) = self.listings.get(&number) else {
            return Ok(());
        };
        let end = self.ranges.range(self.watcher(number).range).end.clone();
        let range = KeyRange { start: from.clone(), end };
        let page = match read_page(&view, range, revision, self.options().step_bytes_max) {
            Ok(page) => page,
            Err(ReadError::Compacted) => {
                let compact_revision = view.compact_revision();
                if revision < compact_revision {
                    self.cancel_compacted(number, compact_revision);
                }
                return Ok(());
            }
            Err(ReadError::Corrupt { revision }) => {
                self.leave(number);
                self.park(number, revision);
                return Ok(());
            }
            Err(error) => return fatal(error),
        };
        if page.count > 0 {
            let chunk = Arc::new(Chunk::of_one(revision, page.bytes, page.count));
            // `next_revision` is after the revision of these keys, so `send_events` would skip the page.
            let next_revision = std::mem::replace(&mut self.watcher_mut(number).next_revision, 0);
            let refused = self.send_events(number, &chunk, revision);
            self.watcher_mut(number).next_revision = next_revision;
            if refused.is_some() {
                self.leave(number);
                self.block(number, next_revision);
                return Ok(());
            }
        }
        match (page.next, self.listings.get_mut(&number)) {
            (Some(next), Some(listing)) => listing.from = next,
            _ => self.finish_initial_keys(number, revision),
        }
        Ok(())
    }

    /// Queues the marker after the last key. There was space for a page, so there is space for this.
    fn finish_initial_keys(&mut self, number: u32, revision: i64) {
        self.listings.remove(&number);
        let &Watcher { stream, watch_id, .. } = self.watcher(number);
        let mark = Reply { watch_id, revision, state_complete: true, ..Reply::default() };
        self.reply(stream, mark);
        self.leave(number);
        self.resume_watcher(number);
    }
}

/// Reads about `bytes_max` bytes of a range.
fn read_page(
    view: &View,
    mut range: KeyRange,
    revision: i64,
    bytes_max: usize,
) -> Result<Page, ReadError> {
    let options = RangeOptions { limit: READ_KEYS_MAX, keys_only: false, count: false };
    let mut page = Page { bytes: Vec::new(), count: 0, next: None };
    loop {
        let records = view.range(&range, revision, &options)?.records;
        for record in &records {
            encode_state(&mut page.bytes, record);
        }
        page.count += records.len();
        let Some(last) = records.last().filter(|_| records.len() == READ_KEYS_MAX) else {
            return Ok(page);
        };
        range.start = key_after(last.key());
        if page.bytes.len() >= bytes_max || page.count >= PAGE_KEYS_MAX {
            page.next = Some(range.start);
            return Ok(page);
        }
    }
}
