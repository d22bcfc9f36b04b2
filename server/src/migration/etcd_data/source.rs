//! The data of an etcd as the initial state of a cluster.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_disk::{Disk, OpenMode};
use kvorum_etcd_data::{EtcdChanges, EtcdData};
use kvorum_machine::{
    Alarm, AlarmKind, CheckpointError, InitialBlocks, InitialLease, InitialState,
};
use kvorum_mvcc::HistoryPacker;
use kvorum_types::MemberId;

/// The offset and the value by which a database of etcd is recognised.
const MAGIC_OFFSET: u64 = 16;
const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();

/// True if the file is a database of etcd, or a backup in its format.
pub(crate) fn is_database(disk: &dyn Disk, path: &Path) -> bool {
    let mut found = [0; MAGIC.len()];
    let read =
        disk.open(path, OpenMode::Read).and_then(|file| file.read_at(MAGIC_OFFSET, &mut found));
    read.is_ok() && found == MAGIC
}

/// The data of an etcd.
pub(crate) struct Source(pub(crate) EtcdData);

impl InitialState for Source {
    fn path(&self) -> &Path {
        self.0.path()
    }

    fn revision(&self) -> i64 {
        self.0.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.0.compact_revision()
    }

    fn leases(&self) -> Vec<InitialLease> {
        let leases = self.0.leases().iter();
        leases
            .map(|(id, lease)| InitialLease { id: *id, ttl: lease.ttl, remaining: lease.remaining })
            .collect()
    }

    fn auth(&self) -> Arc<AuthState> {
        self.0.auth().clone()
    }

    /// The alarm CORRUPT stays: another cluster may have taken over, and clients must not write here as well.
    fn alarms(&self) -> Vec<Alarm> {
        let alarm = Alarm { member: MemberId::default(), kind: AlarmKind::Corrupt };
        self.0.is_corrupt().then_some(alarm).into_iter().collect()
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let packer = Some(HistoryPacker::default());
        Ok(Box::new(Blocks { changes: self.0.changes(), packer, full: VecDeque::new() }))
    }
}

/// The history as blocks.
struct Blocks<'a> {
    changes: EtcdChanges<'a>,
    /// None after the last change, and after an error.
    packer: Option<HistoryPacker>,
    full: VecDeque<Bytes>,
}

impl Blocks<'_> {
    /// Packs the next change. False if there was none left.
    fn pack(&mut self) -> Result<bool, CheckpointError> {
        let Some(mut packer) = self.packer.take() else { return Ok(false) };
        let refused = CheckpointError::Initial;
        match self.changes.next().transpose().map_err(|error| refused(error.into()))? {
            Some(change) => {
                packer
                    .push(change.revision, change.is_tombstone, change.record)
                    .map_err(|error| refused(error.into()))?;
                self.full.extend(packer.take_full());
                self.packer = Some(packer);
            }
            None => self.full.extend(packer.finish()),
        }
        Ok(true)
    }
}

impl Iterator for Blocks<'_> {
    type Item = Result<Bytes, CheckpointError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(block) = self.full.pop_front() {
                return Some(Ok(block));
            }
            match self.pack() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
