//! A full backup with its increments: together they are one state.
//!
//! ```text
//!   full backup  <--names--  increment  <--names--  increment
//!   sha256 d1                base d1                base d2
//!                            sha256 d2              sha256 d3
//! ```
//!
//! Keys and their history come from all files. Everything else, such as leases and users, is whole in each of them, and
//! taken from the last.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_disk::{Disk, OpenMode};
use kvorum_lease::Table;
use kvorum_mvcc::{RestoreError, Splice, TimeMark};

use super::backup::{BackupCheck, BackupError, BackupFile, BackupSummary, read_digest};
use super::format::{CheckpointError, Kind};
use super::metadata::{BackupDigest, BackupMetadata, NamedBase};
use super::restore::{InitialBlocks, InitialLease, InitialState};
use super::scanner::{Ending, Scanner};
use crate::quota::Quotas;
use crate::state::RestoredFrom;

/// The header and the digest of a backup file. Nothing else of the file was read or verified.
#[derive(Clone, Debug)]
pub struct BackupLabel {
    /// The file.
    pub path: PathBuf,
    /// The digest that the file ends with. None for a checkpoint without one, which cannot have increments.
    pub digest: Option<BackupDigest>,
    /// The backup that this one continues. None if it is a full backup.
    pub base: Option<NamedBase>,
    /// The revision of the state.
    pub revision: i64,
}

impl BackupLabel {
    /// Reads the label of a file.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<BackupLabel, CheckpointError> {
        let file = disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let (_, header, _) = Scanner::begin(&*file, path, Kind::Stream, Ending::Any)?;
        Ok(BackupLabel {
            path: path.to_owned(),
            digest: read_digest(&*file, path)?,
            base: BackupMetadata::decode(&header.state).and_then(|metadata| metadata.base),
            revision: header.revision,
        })
    }
}

/// A full backup and its increments, read completely and found intact. There may be no increment.
#[derive(Debug)]
pub struct BackupChain {
    /// The full backup first, then each increment after its base.
    files: Vec<BackupFile>,
    last: BackupFile,
}

impl BackupChain {
    /// Reads all files and verifies every byte of them. `last` is the newest, and `earlier` are the full backup and the
    /// increments before the last one, in order.
    pub fn verify(
        disk: &dyn Disk,
        earlier: &[PathBuf],
        last: &Path,
        check: BackupCheck,
    ) -> Result<BackupChain, BackupError> {
        let mut files = Vec::with_capacity(earlier.len());
        let mut before: Option<&BackupFile> = None;
        for path in earlier {
            let mut file = BackupFile::verify_any(disk, path, check)?;
            file.check_base(before)?;
            // Those of the last file count. A chain may have hundreds of files with a million leases each.
            file.leases = Table::new();
            file.auth = Arc::default();
            files.push(file);
            before = files.last();
        }
        let last = BackupFile::verify_any(disk, last, check)?;
        last.check_base(before)?;
        Ok(BackupChain { files, last })
    }

    /// The hash, revisions and leases of the last file; the changes and the length of all files together.
    pub fn summary(&self) -> BackupSummary {
        let earlier = self.files.iter().map(BackupFile::summary);
        earlier.fold(self.last.summary(), |sum, one| BackupSummary {
            change_count: sum.change_count.saturating_add(one.change_count),
            bytes: sum.bytes.saturating_add(one.bytes),
            ..sum
        })
    }

    /// The number of increments.
    pub fn increment_count(&self) -> usize {
        self.files.len()
    }
}

impl InitialState for BackupChain {
    fn path(&self) -> &Path {
        self.last.path()
    }

    fn revision(&self) -> i64 {
        self.last.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.last.compact_revision()
    }

    fn leases(&self) -> Vec<InitialLease> {
        self.last.leases()
    }

    fn auth(&self) -> Arc<AuthState> {
        self.last.auth()
    }

    fn quotas(&self) -> Quotas {
        self.last.quotas()
    }

    fn restored_from(&self) -> Option<RestoredFrom> {
        self.last.restored_from()
    }

    fn earlier_ancestors(&self) -> Vec<RestoredFrom> {
        self.last.earlier_ancestors()
    }

    fn time_marks(&self) -> Vec<TimeMark> {
        let mut marks = Vec::new();
        for file in self.files.iter().chain([&self.last]) {
            // The first revisions of an increment may have no time.
            let revision = file.base_revision().unwrap_or(0).saturating_add(1);
            marks.push(TimeMark { revision, seconds: 0 });
            marks.extend(file.time_marks());
        }
        marks
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        if self.files.is_empty() {
            return self.last.blocks();
        }
        let rest: Vec<&BackupFile> = self.files.iter().chain([&self.last]).collect();
        let mut blocks = SplicedBlocks {
            rest: rest.into(),
            open: None,
            splice: Splice::default(),
            ready: VecDeque::new(),
        };
        Ok(Box::new(std::iter::from_fn(move || blocks.next().transpose())))
    }
}

/// The blocks of a chain, as those of one store.
struct SplicedBlocks<'a> {
    /// The files that were not opened yet.
    rest: VecDeque<&'a BackupFile>,
    /// The file that is being read, with the revision of its base if it is an increment.
    open: Option<(InitialBlocks<'a>, Option<i64>)>,
    splice: Splice,
    /// Packed blocks that were not returned yet.
    ready: VecDeque<Bytes>,
}

impl SplicedBlocks<'_> {
    fn next(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        loop {
            if let Some(block) = self.ready.pop_front() {
                return Ok(Some(block));
            }
            let Some((blocks, base)) = &mut self.open else {
                let Some(file) = self.rest.pop_front() else {
                    self.ready = std::mem::take(&mut self.splice).finish().into();
                    return Ok(self.ready.pop_front());
                };
                self.open = Some((file.blocks()?, file.base_revision()));
                continue;
            };
            match (blocks.next().transpose()?, *base) {
                (None, _) => self.open = None,
                (Some(block), None) => {
                    self.splice.keep(block.clone()).map_err(refused)?;
                    return Ok(Some(block));
                }
                (Some(block), Some(after)) => {
                    self.ready = self.splice.add(block, after).map_err(refused)?.into();
                }
            }
        }
    }
}

fn refused(error: RestoreError) -> CheckpointError {
    CheckpointError::Initial(error.into())
}

#[cfg(test)]
mod tests {
    use kvorum_disk::FaultyDisk;
    use kvorum_types::LeaseId;

    use super::super::backup::Seal;
    use super::super::encoding::{Chunks, Encoding};
    use super::super::format::Header;
    use super::super::restore::RESTORED_AT;
    use super::*;
    use crate::state::State;

    /// Writes a backup without keys that has this number of leases. Returns the digest that it ends with.
    fn save(
        disk: &FaultyDisk,
        path: &Path,
        base: Option<BackupDigest>,
        leases: i64,
    ) -> BackupDigest {
        let mut table = Table::new();
        (1..=leases).for_each(|id| table.grant(LeaseId(id), 60, 0).unwrap());
        let mut state = State::default();
        state.applied = Some(RESTORED_AT);
        let metadata = BackupMetadata {
            base: base.map(|digest| NamedBase { digest, revision: 1 }),
            ..BackupMetadata::default()
        };
        let auth = AuthState::default();
        let header =
            Header::new(RESTORED_AT, Default::default(), metadata.after(&state.encode()), &auth);
        let header = if base.is_some() { header.into_increment() } else { header };
        let chunks = Chunks::new(&header, &auth, table.view(), None);
        let bytes = Encoding::new(header, chunks, Some(Seal::new())).next_part().unwrap().unwrap();
        disk.set_contents(path, &bytes).unwrap();
        *bytes.last_chunk().unwrap()
    }

    #[test]
    fn only_the_leases_of_the_last_file_are_held() {
        let (disk, dir) = (FaultyDisk::new(), Path::new("/saved"));
        disk.create_dir_all(dir).unwrap();
        let paths = ["0", "1", "2"].map(|name| dir.join(name));
        let first = save(&disk, &paths[0], None, 5);
        let second = save(&disk, &paths[1], Some(first), 6);
        save(&disk, &paths[2], Some(second), 7);
        let chain = BackupChain::verify(&disk, &paths[..2], &paths[2], BackupCheck::Digest);
        let chain = chain.unwrap();
        assert_eq!((chain.leases().len(), chain.summary().lease_count), (7, 7));
        assert!(chain.files.iter().all(|file| file.leases.view().is_empty()));
    }
}
