//! Rebuilds the index from the blocks of a backend.
//!
//! The blocks may still contain data that a compaction made superfluous. The loader counts it per block, so that the
//! maintainer need not repeat earlier sweeps after an open.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use kvorum_types::Revision;

use crate::block::{Block, BlockInfo, ENTRY_BYTES, StoredChange};
use crate::block_set::BlockSet;
use crate::error::BackendError;
use crate::index::{Head, History, Tree};
use crate::meta::StoredMeta;
use crate::record::Fields;

/// The number of missing changes tolerated in the history, in addition to as many as it contains. It is more than any
/// single revision makes superfluous itself.
const MISSING_MAX: u64 = 1 << 16;

/// The results of loading that the maintainer needs.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub meta: StoredMeta,
    pub replacing_start: u64,
    pub tombstone_start: u64,
    pub dead: HashMap<u64, DeadRecords>,
}

/// The number of superfluous records in a block.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct DeadRecords {
    pub versions: u32,
    pub tombstones: u32,
    pub tombstone_bytes: u32,
}

/// Builds an index from blocks that are added in order.
#[derive(Debug)]
pub(crate) struct Loader {
    pub tree: Tree,
    pub history: Option<History>,
    pub blocks: Vec<BlockInfo>,
    pub dead: HashMap<u64, DeadRecords>,
    /// The first change at the compaction revision, and the first one above it.
    pub tombstone_start: Option<u64>,
    pub replacing_start: Option<u64>,
    /// The live keys that are attached to a lease, with its id.
    pub leased: HashMap<Bytes, i64>,
    compact_revision: i64,
    revision: i64,
    next_change: u64,
    last: Revision,
    /// The first change in the history table, and the number of changes in it.
    history_start: Option<u64>,
    history_count: u64,
    /// The serials seen so far. They must be unique, because caches and counts use them as keys.
    serials: BTreeSet<u64>,
}

impl Loader {
    /// Creates a loader for the store described by `meta`.
    pub fn new(meta: &StoredMeta) -> Loader {
        Loader {
            tree: Tree::default(),
            history: None,
            blocks: Vec::new(),
            dead: HashMap::new(),
            tombstone_start: None,
            replacing_start: None,
            leased: HashMap::new(),
            compact_revision: meta.compact_revision,
            revision: meta.revision,
            next_change: meta.next_change,
            last: Revision::default(),
            history_start: None,
            history_count: 0,
            serials: BTreeSet::new(),
        }
    }

    /// The lowest position at which the span of the next block may start.
    pub fn span_end(&self) -> u64 {
        self.blocks.last().map_or(0, |info| info.span_end)
    }

    /// Adds the next block.
    pub fn add(&mut self, block: &Block) -> Result<(), BackendError> {
        let info = *block.info();
        if info.span_start < self.span_end() || info.span_end > self.next_change {
            return Err(BackendError::corrupt(format!("block out of order: {info:?}")));
        }
        if !self.serials.insert(info.serial) {
            return Err(BackendError::corrupt(format!("two blocks of serial {}", info.serial)));
        }
        self.blocks.push(info);
        for stored in block.changes() {
            self.add_change(&info, &stored)?;
        }
        Ok(())
    }

    fn add_change(&mut self, info: &BlockInfo, stored: &StoredChange) -> Result<(), BackendError> {
        let fields = self.check(stored)?;
        let main = stored.revision.main;
        if main >= self.compact_revision {
            self.tombstone_start.get_or_insert(stored.change);
            if main > self.compact_revision {
                self.replacing_start.get_or_insert(stored.change);
            }
        }
        self.note_lease(&fields);
        let old = self.tree.get(fields.key).copied();
        if main >= self.compact_revision {
            self.history_start.get_or_insert(stored.change);
            self.check_gaps(stored.change)?;
            self.history_count += 1;
            let history = self.history.get_or_insert_with(|| History::starting_at(stored.change));
            history.record(stored.change, stored.is_tombstone, old.as_ref());
        }
        if let Some(old) = old.filter(|old| !old.is_tombstone())
            && main <= self.compact_revision
        {
            self.count_replaced(old.change())?;
        }
        if !stored.is_tombstone {
            let head = Head::live(main, fields.create_revision, fields.version, stored.change);
            self.tree.set(fields.key, head, old.as_ref());
        } else if main >= self.compact_revision {
            self.tree.set(fields.key, Head::tombstone(main, stored.change), old.as_ref());
        } else {
            let dead = self.dead.entry(info.serial).or_default();
            dead.tombstones += 1;
            dead.tombstone_bytes += (stored.record.bytes().len() + ENTRY_BYTES) as u32;
            if let Some(old) = old {
                self.tree.remove(fields.key, &old);
            }
        }
        Ok(())
    }

    /// Returns an error if the history has too many gaps before `change`. No change above the compaction revision is
    /// ever dropped, so large gaps mean damage, and the table would take more memory than the blocks justify.
    fn check_gaps(&self, change: u64) -> Result<(), BackendError> {
        let Some(first) = self.history_start else { return Ok(()) };
        let missing = change.saturating_sub(first).saturating_sub(self.history_count);
        if missing > self.history_count.saturating_add(MISSING_MAX) {
            let what = format!("{missing} changes are missing before change {change}");
            return Err(BackendError::corrupt(what));
        }
        Ok(())
    }

    /// Checks the history after the last block was added.
    pub fn end(&self) -> Result<(), BackendError> {
        self.check_gaps(self.next_change)
    }

    /// Records the lease of a key, or removes the record if the key has none or was deleted.
    fn note_lease(&mut self, fields: &Fields<'_>) {
        if fields.lease != 0 {
            match self.leased.get_mut(fields.key) {
                Some(lease) => *lease = fields.lease,
                None => {
                    self.leased.insert(Bytes::copy_from_slice(fields.key), fields.lease);
                }
            }
        } else if !self.leased.is_empty() {
            self.leased.remove(fields.key);
        }
    }

    /// Checks what a single block cannot: the content of the record, and its order relative to all others.
    fn check<'a>(&mut self, stored: &'a StoredChange) -> Result<Fields<'a>, BackendError> {
        let Some(fields) = Fields::decode(stored.record.bytes()) else {
            let what = format!("record of revision {} is malformed", stored.revision);
            return Err(BackendError::corrupt(what));
        };
        let is_known = fields.fits(stored.revision, stored.is_tombstone);
        if !is_known || stored.revision <= self.last || stored.revision.main > self.revision {
            let what = format!("record of revision {} does not fit: {fields:?}", stored.revision);
            return Err(BackendError::corrupt(what));
        }
        self.last = stored.revision;
        Ok(fields)
    }

    fn count_replaced(&mut self, change: u64) -> Result<(), BackendError> {
        let after = self.blocks.partition_point(|info| info.span_start <= change);
        let Some(info) = after.checked_sub(1).and_then(|place| self.blocks.get(place)) else {
            return Err(BackendError::corrupt(format!("no block for change {change}")));
        };
        self.dead.entry(info.serial).or_default().versions += 1;
        Ok(())
    }

    /// Returns the set of all added blocks.
    pub fn take_blocks(&mut self) -> BlockSet {
        BlockSet::new(std::mem::take(&mut self.blocks))
    }
}
