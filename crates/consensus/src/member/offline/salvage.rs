//! Salvages the state of a member that does not start, offline: the readable entries of its log, decoded for
//! [`kvorum_machine::salvage`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_machine::Payload;
use kvorum_machine::salvage::{self, ReadableLog, SalvageError, Salvaged};
use kvorum_wal::Remains;

use crate::raft::adapters::entry_from_log;
use crate::storage::to_machine;

struct DecodedLog<'a>(&'a mut Remains);

impl ReadableLog for DecodedLog<'_> {
    fn term_at(&self, index: u64) -> Option<u64> {
        self.0.term_at(index)
    }

    fn payload(&mut self, index: u64) -> io::Result<Payload> {
        Ok(to_machine(entry_from_log(self.0.entry(index)?)?.payload))
    }
}

/// The newest state that verifies, from the member's directory and what is left of its log. Neither is changed. `scratch`
/// is an empty directory, which must stay until the backup has been read.
pub fn salvage(
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    scratch: &Path,
    log: &mut Remains,
) -> Result<Salvaged, SalvageError> {
    let cluster = log.cluster().unwrap_or_default();
    salvage::salvage(disk, (member_dir, scratch), cluster, &mut DecodedLog(log))
}
