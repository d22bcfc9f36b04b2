//! The corrupt records of a store, from their discovery to their repair.
//!
//! ```text
//!   a read fails --> Found --+--> Repaired      a second read worked, or it is a tombstone
//!                maintainer  +--> Superfluous   a compaction has removed it
//!                            +--> Missing ----> Repaired, by a copy from the caller; or Superfluous
//! ```
//!
//! Readers get a repaired record from here. The maintainer rewrites a segment once none of its records is missing, and an
//! entry ends with the last file in which the record was corrupt. A record is never skipped, and is only replaced by one
//! of the same revision, so a repair cannot bring a deleted key back.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_types::Revision;
use parking_lot::Mutex;

use crate::error::ReadError;
use crate::record::{Fields, Record};
use crate::segment::{SegmentFile, Slot};

/// The most memory for entries, each counted with its record. Further corruption fails reads, and is noted again when
/// rewrites have made space.
const BYTES_MAX: u64 = 256 << 20;
const ENTRY_BYTES: u64 = 256;

/// A longer key is cut in messages.
const PRINTED_KEY_BYTES_MAX: usize = 256;

/// A corrupt record that the store needs, and cannot repair by itself.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MissingRecord {
    /// The revision of the change.
    pub revision: Revision,
    /// The key; empty if that is lost too.
    pub key: Bytes,
}

impl fmt::Display for MissingRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (printed, rest) = self.key.split_at(self.key.len().min(PRINTED_KEY_BYTES_MAX));
        let key = printed.escape_ascii();
        let cut = if rest.is_empty() { "" } else { "..." };
        match printed.is_empty() {
            true => write!(f, "the record at revision {}", self.revision.main),
            false => {
                write!(f, "the record of key \"{key}{cut}\" at revision {}", self.revision.main)
            }
        }
    }
}

/// The numbers of corrupt records since a store was opened.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CorruptionCounts {
    /// All that were found.
    pub found: u64,
    /// Those that were repaired, with or without a copy.
    pub repaired: u64,
    /// Those that are neither repaired nor superfluous now.
    pub unrepaired: u64,
}

/// The progress of the repair of one record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RepairStatus {
    /// The maintainer has not looked at it yet.
    Inspecting,
    /// It needs a copy: see [`StoreReader::repair`](crate::StoreReader::repair).
    Missing(MissingRecord),
    /// Nothing is left to wait for. Repeat the read.
    Over,
}

#[derive(Clone, Debug)]
pub(crate) enum Repair {
    Found,
    /// The checksum is None if the key table is corrupt too.
    Missing {
        key: Bytes,
        checksum: Option<u32>,
    },
    Repaired(Record),
    Superfluous,
}

#[derive(Debug)]
struct Entry {
    slot: Slot,
    repair: Repair,
    files: Vec<Weak<SegmentFile>>,
}

/// The corrupt records of one store.
#[derive(Debug, Default)]
pub(crate) struct CorruptRecords {
    entries: Mutex<Entries>,
    /// True when the maintainer has something new to look at.
    has_changed: AtomicBool,
}

#[derive(Debug, Default)]
struct Entries {
    by_revision: BTreeMap<Revision, Entry>,
    bytes: u64,
    counts: CorruptionCounts,
}

impl CorruptRecords {
    /// Notes that a record cannot be read from a file. Returns it if it was repaired.
    pub fn report(&self, file: &Arc<SegmentFile>, slot: &Slot) -> Result<Record, ReadError> {
        let revision = slot.revision;
        let entries = &mut *self.entries.lock();
        if !file.is_corrupt() {
            self.report_file(file);
        }
        if !entries.by_revision.contains_key(&revision) && !entries.is_full() {
            let entry = Entry { slot: *slot, repair: Repair::Found, files: Vec::new() };
            entries.by_revision.insert(revision, entry);
            entries.bytes += cost(slot);
            entries.counts.found += 1;
            entries.counts.unrepaired += 1;
            self.set_changed();
        }
        let entry =
            entries.by_revision.get_mut(&revision).ok_or(ReadError::Corrupt { revision })?;
        if !entry.files.iter().any(|known| known.as_ptr() == Arc::as_ptr(file)) {
            entry.files.push(Arc::downgrade(file));
        }
        match &entry.repair {
            Repair::Repaired(record) => Ok(record.clone()),
            Repair::Superfluous => Err(ReadError::Compacted),
            Repair::Found | Repair::Missing { .. } => Err(ReadError::Corrupt { revision }),
        }
    }

    /// Records that some part of a file is corrupt.
    pub fn report_file(&self, file: &SegmentFile) {
        file.set_corrupt();
        self.set_changed();
    }

    pub fn set_changed(&self) {
        self.has_changed.store(true, Ordering::Release);
    }

    /// True if there was news since the last call.
    pub fn take_changed(&self) -> bool {
        self.has_changed.swap(false, Ordering::AcqRel)
    }

    /// The records that are found or missing, in order; true for those that are only found.
    pub fn unrepaired(&self) -> Vec<(Slot, bool)> {
        let unrepaired = |entry: &Entry| match entry.repair {
            Repair::Found => Some((entry.slot, true)),
            Repair::Missing { .. } => Some((entry.slot, false)),
            Repair::Repaired(_) | Repair::Superfluous => None,
        };
        self.entries.lock().by_revision.values().filter_map(unrepaired).collect()
    }

    pub fn is_full(&self) -> bool {
        self.entries.lock().is_full()
    }

    pub fn set(&self, revision: Revision, repair: Repair) {
        self.entries.lock().set(revision, repair);
    }

    pub fn counts(&self) -> CorruptionCounts {
        self.entries.lock().counts
    }

    /// Drops the entries whose files are all gone.
    pub fn forget_replaced(&self) {
        let Entries { by_revision, bytes, counts } = &mut *self.entries.lock();
        let is_gone = |entry: &Entry| entry.files.iter().all(|file| file.strong_count() == 0);
        for (_, entry) in by_revision.extract_if(.., |_, entry| is_gone(entry)) {
            *bytes -= cost(&entry.slot);
            counts.unrepaired -= u64::from(entry.repair.is_unrepaired());
        }
    }

    pub fn status(&self, revision: Revision) -> RepairStatus {
        let entries = self.entries.lock();
        match entries.by_revision.get(&revision).map(|entry| &entry.repair) {
            Some(Repair::Found) => RepairStatus::Inspecting,
            Some(Repair::Missing { key, .. }) => {
                RepairStatus::Missing(MissingRecord { revision, key: key.clone() })
            }
            None if entries.is_full() => {
                RepairStatus::Missing(MissingRecord { revision, key: Bytes::new() })
            }
            Some(Repair::Repaired(_) | Repair::Superfluous) | None => RepairStatus::Over,
        }
    }

    /// At most `limit` missing records from a revision on.
    pub fn missing(&self, from: Revision, limit: usize) -> Vec<MissingRecord> {
        let missing = |(revision, entry): (&Revision, &Entry)| match &entry.repair {
            Repair::Missing { key, .. } => {
                Some(MissingRecord { revision: *revision, key: key.clone() })
            }
            _ => None,
        };
        self.entries.lock().by_revision.range(from..).filter_map(missing).take(limit).collect()
    }

    /// Takes a copy of a missing record. False unless it agrees with all that is known of the record.
    pub fn repair(&self, revision: Revision, copy: &[u8]) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.by_revision.get(&revision) else { return false };
        let Repair::Missing { key, checksum } = &entry.repair else { return false };
        let fits = |fields: Fields<'_>| {
            fields.fits(revision, entry.slot.is_tombstone) && (key.is_empty() || key == fields.key)
        };
        let is_copy = copy.len() == entry.slot.record_bytes as usize
            && checksum.is_none_or(|checksum| checksum == crc32c::crc32c(copy))
            && Fields::decode(copy).is_some_and(fits);
        if is_copy {
            let record = Record::from_checked(Bytes::copy_from_slice(copy));
            entries.set(revision, Repair::Repaired(record));
            self.set_changed();
        }
        is_copy
    }
}

impl Repair {
    fn is_unrepaired(&self) -> bool {
        matches!(self, Repair::Found | Repair::Missing { .. })
    }
}

impl Entries {
    /// Changes the state of a record, unless its repair has ended.
    fn set(&mut self, revision: Revision, repair: Repair) {
        let entry = self.by_revision.get_mut(&revision);
        let Some(entry) = entry.filter(|entry| entry.repair.is_unrepaired()) else { return };
        self.counts.unrepaired -= u64::from(!repair.is_unrepaired());
        self.counts.repaired += u64::from(matches!(repair, Repair::Repaired(_)));
        entry.repair = repair;
    }

    fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }
}

fn cost(slot: &Slot) -> u64 {
    ENTRY_BYTES + u64::from(slot.record_bytes)
}
