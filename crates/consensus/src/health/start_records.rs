//! The first starts of the other members, saved on this member's disk.
//!
//! A member whose directory was wiped has forgotten its votes, and cannot tell. Its peers can. Before it first votes or
//! acknowledges an entry, a member has them record its **directory id**: a random number that it drew with its log. A
//! wiped member comes back with another one, and is refused (`membership::admission::first_start`). Once a member reports a vote or an
//! entry, its record only says so, and refuses every empty log.
//!
//! The file is drawn in `docs/formats/starts.md`. If it is lost or damaged, the member list still shows who has published
//! its client URLs, and the records come back with the next probes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, write_atomically};
use kvorum_types::{ByteCursor, MemberId, UnexpectedEnd};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Health;
use crate::environment::{Environment, SmallFile, small_file};
use crate::storage::Transfers;

/// The file's name in the member's directory.
const FILE: &str = "starts";
const MAGIC: [u8; 8] = *b"kvorumST";
const FORMAT_VERSION: u32 = 1;

/// The most records: far more than the members of any cluster, and a limit for what a stranger can make a member save.
const RECORDS_MAX: usize = 1024;
const FILE_BYTES_MAX: usize =
    MAGIC.len() + 3 * size_of::<u32>() + size_of::<u64>() + RECORDS_MAX * 2 * size_of::<u64>();

/// The record of a member that has voted or holds entries, in place of a directory id.
const USED: u64 = 0;

/// A directory id, or [`USED`], for each member.
type Records = BTreeMap<MemberId, u64>;

/// This member's directory id, and its records of the others.
pub(crate) struct StartRecords {
    file: SmallFile,
    directory_id: u64,
    known: Mutex<Records>,
    /// The records in the file.
    saved: watch::Sender<Records>,
    changed: Notify,
    /// The members that have reported a vote or an entry since this start; at most [`RECORDS_MAX`].
    heard_with_log: Mutex<BTreeSet<MemberId>>,
}

impl StartRecords {
    /// Reads the records in a member's directory. A directory without an id gets `random`, and so does one whose log
    /// `is_new`. An id that `is_needed` is durable on return.
    pub(crate) fn load(
        disk: Arc<dyn Disk>,
        dir: &Path,
        is_new: bool,
        is_needed: bool,
        random: u64,
    ) -> io::Result<StartRecords> {
        let path = path(dir);
        let (stored_id, records) = read(&*disk, &path)?.unzip();
        let kept_id = stored_id.filter(|_| !is_new);
        let directory_id = kept_id.unwrap_or(random.max(1));
        let records = records.unwrap_or_default();
        if is_needed && kept_id.is_none() {
            disk.create_dir_all(dir)?;
            write_atomically(&*disk, &path, &[&encode(directory_id, &records)])?;
        }
        Ok(StartRecords {
            file: SmallFile { disk, path },
            directory_id,
            known: Mutex::new(records.clone()),
            saved: watch::Sender::new(records),
            changed: Notify::new(),
            heard_with_log: Mutex::default(),
        })
    }

    pub(crate) fn directory_id(&self) -> u64 {
        self.directory_id
    }

    /// True if a member has voted or held entries, or has started with another directory id than the given one.
    pub(crate) fn has_run(&self, id: MemberId, directory_id: Option<u64>) -> bool {
        let is_earlier = |known| known == USED || directory_id.is_some_and(|new| new != known);
        self.known.lock().get(&id).copied().is_some_and(is_earlier)
    }

    /// True if any start of a member is on the disk.
    pub(crate) fn is_saved(&self, id: MemberId) -> bool {
        self.saved.borrow().contains_key(&id)
    }

    /// Records that a member has voted or holds entries. That is saved soon.
    pub(crate) fn record_use(&self, id: MemberId) {
        self.record(id, |known| *known = USED);
        let mut heard = self.heard_with_log.lock();
        if heard.len() < RECORDS_MAX {
            heard.insert(id);
        }
    }

    /// The members that have reported a vote or an entry since this start.
    pub(crate) fn heard_with_log(&self) -> Vec<MemberId> {
        self.heard_with_log.lock().iter().copied().collect()
    }

    /// Records a member's first start, and waits until the record is durable. False if the member has another record, or
    /// if there are too many.
    pub(crate) async fn record_start(&self, id: MemberId, directory_id: u64) -> bool {
        let is_vacant = !self.known.lock().contains_key(&id);
        if is_vacant {
            self.record(id, |known| *known = directory_id);
        }
        let is_known = self.known.lock().get(&id) == Some(&directory_id);
        is_known && self.saved.subscribe().wait_for(|saved| saved.contains_key(&id)).await.is_ok()
    }

    fn record(&self, id: MemberId, change: impl FnOnce(&mut u64)) {
        let mut known = self.known.lock();
        let before = known.get(&id).copied();
        if before.is_some() || known.len() < RECORDS_MAX {
            change(known.entry(id).or_default());
        }
        if known.get(&id).copied() != before {
            self.changed.notify_one();
        }
    }

    /// Writes the file. Blocks.
    fn save(&self) -> io::Result<()> {
        let records = self.known.lock().clone();
        let bytes = encode(self.directory_id, &records);
        // The next start would take a longer file for a damaged one.
        assert!(
            bytes.len() <= FILE_BYTES_MAX,
            "{} records in {} bytes",
            records.len(),
            bytes.len()
        );
        self.file.write(&bytes)?;
        self.saved.send_replace(records);
        Ok(())
    }
}

/// The file of the records. It shows that the directory has had a log.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

impl<E: Environment> Health<E> {
    /// Saves the records whenever they change, on the checkpoint worker. Runs until the member stops.
    pub(crate) async fn save_starts(self: Arc<Self>, transfers: Transfers) {
        loop {
            self.starts.changed.notified().await;
            // A removed id is refused anyway.
            self.starts.known.lock().retain(|id, _| !self.raft.has_removed(*id));
            let starts = self.starts.clone();
            let Ok(saved) = transfers.run(move || starts.save()).await else { return };
            let Err(error) = saved else { continue };
            if let Some(suppressed) = self.raft.may_warn("records of starts") {
                tracing::warn!(
                    %error,
                    suppressed,
                    "cannot save which members have started, retrying; new members may have to wait: check the disk"
                );
            }
            E::sleep(self.raft.election_timeout()).await;
            self.starts.changed.notify_one();
        }
    }
}

/// The directory id and the records in the file. None if it is missing or damaged.
fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<(u64, Records)>> {
    let Some(bytes) = small_file::read(disk, path, FILE_BYTES_MAX)? else { return Ok(None) };
    let found = decode(&bytes).ok().flatten();
    if found.is_none() {
        tracing::warn!(
            path = %path.display(),
            "the record of which members have started is damaged: collecting it anew; check the disk"
        );
    }
    Ok(found)
}

fn encode(directory_id: u64, records: &Records) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&u32::try_from(records.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(&directory_id.to_le_bytes());
    for (member, record) in records {
        bytes.extend_from_slice(&member.0.to_le_bytes());
        bytes.extend_from_slice(&record.to_le_bytes());
    }
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Result<Option<(u64, Records)>, UnexpectedEnd> {
    let mut cursor = ByteCursor::new(bytes);
    let is_known = cursor.take_array()? == MAGIC && cursor.take_u32()? == FORMAT_VERSION;
    let count = cursor.take_u32()?;
    let directory_id = cursor.take_u64()?;
    let mut records = Records::new();
    for _ in 0..count {
        records.insert(MemberId(cursor.take_u64()?), cursor.take_u64()?);
    }
    let summed = bytes.get(..cursor.offset()).unwrap_or_default();
    let is_intact = cursor.take_u32()? == crc32c::crc32c(summed);
    Ok((is_known && is_intact).then_some((directory_id, records)))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use kvorum_disk::FaultyDisk;

    use super::*;

    const ID: MemberId = MemberId(7);

    fn load(disk: &FaultyDisk, is_new: bool, random: u64) -> StartRecords {
        let loaded =
            StartRecords::load(Arc::new(disk.clone()), Path::new("/member"), is_new, true, random);
        loaded.expect("no fault is planned")
    }

    #[test]
    fn a_start_counts_once_it_is_durable_and_refuses_any_other_directory() {
        let disk = FaultyDisk::new();
        let records = load(&disk, true, 1);
        assert_eq!(records.record_start(ID, 5).now_or_never(), None, "it is not saved yet");
        records.save().expect("no fault is planned");
        assert_eq!(records.record_start(ID, 5).now_or_never(), Some(true));
        disk.power_loss_taking_all();
        let records = load(&disk, false, 2);
        assert_eq!(records.record_start(ID, 6).now_or_never(), Some(false));
        let has_run = || [None, Some(5), Some(6)].map(|new| records.has_run(ID, new));
        assert_eq!(has_run(), [false, false, true]);
        records.record_use(ID);
        assert_eq!(has_run(), [true; 3]);
    }

    #[test]
    fn the_directory_id_lasts_as_long_as_the_log() {
        let disk = FaultyDisk::new();
        let ids = [(true, 1), (false, 2), (true, 3), (false, 4)];
        assert_eq!(
            ids.map(|(is_new, random)| load(&disk, is_new, random).directory_id),
            [1, 1, 3, 3]
        );
    }

    #[test]
    fn the_file_has_the_documented_bytes_and_any_damage_is_noticed() {
        let records = Records::from([(ID, 5)]);
        let bytes = encode(9, &records);
        let fields = [9_u64, 7, 5].map(u64::to_le_bytes).concat();
        assert_eq!(bytes[..40], [&b"kvorumST\x01\0\0\0\x01\0\0\0"[..], &fields].concat());
        assert_eq!(decode(&bytes), Ok(Some((9, records))));
        for offset in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 0x10;
            assert_eq!(decode(&damaged).ok().flatten(), None, "a flip at {offset}");
        }
    }
}
