//! Backups in etcd's format: a database with a digest behind it, as etcd's `Maintenance.Snapshot` sends them.
//!
//! The first pages of the file refer to its last ones, so they are written last, and the digest needs a second pass.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_disk::{DiskFile, OpenMode};
use kvorum_etcd_data::{DatabaseWriter, EtcdLease, EtcdState};
use kvorum_mvcc::{Export, Read, View};
use kvorum_types::Revision;

use super::backup::Seal;
use super::files::{Checkpoints, Shared};
use super::format::{BACKUP_DIGEST_BYTES, CheckpointError};
use super::outgoing::Backup;
use super::progress::Progress;
use crate::pin::Pin;
use crate::state::State;

/// The least that a step writes or reads unless it is the last.
const STEP_BYTES: u64 = 256 * 1024;

impl Checkpoints {
    /// Starts to write a backup in etcd's format.
    pub fn etcd_backup_writer(&self, pin: Pin) -> EtcdBackupWriter {
        let shared = self.shared.clone();
        let path = self.shared.next_temporary("backup");
        let revision = pin.view.revision();
        EtcdBackupWriter { shared, path, revision, stage: Some(Stage::Waiting(Box::new(pin))) }
    }
}

/// A backup in etcd's format being written. If dropped before it is complete, its file is deleted.
pub struct EtcdBackupWriter {
    shared: Arc<Shared>,
    path: PathBuf,
    revision: i64,
    /// None after the last step, and after an error of the file.
    stage: Option<Stage>,
}

enum Stage {
    /// Nothing is written yet.
    Waiting(Box<Pin>),
    /// The history is being written.
    History {
        writer: DatabaseWriter,
        view: View,
        export: Box<Export>,
        etcd_state: Box<EtcdState>,
        last_revision: i64,
    },
    /// The digest is being computed.
    Digest { file: Box<dyn DiskFile>, bytes: u64, covered: u64, seal: Seal },
}

impl EtcdBackupWriter {
    /// Writes the next part. After [`CheckpointError::View`] the call can be repeated.
    pub fn step(&mut self) -> Result<Progress<Backup>, CheckpointError> {
        let stage = match self.stage.take().expect("the backup is already complete") {
            Stage::Waiting(pin) => self.begin(&pin)?,
            Stage::History { mut writer, view, mut export, etcd_state, mut last_revision } => {
                match self.add_history(&mut writer, (&view, &mut export), &mut last_revision) {
                    Ok(true) => Stage::History { writer, view, export, etcd_state, last_revision },
                    Ok(false) => self.end_history(writer, &etcd_state, last_revision)?,
                    Err(error @ CheckpointError::View(_)) => {
                        self.stage = Some(Stage::History {
                            writer,
                            view,
                            export,
                            etcd_state,
                            last_revision,
                        });
                        return Err(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            Stage::Digest { file, bytes, covered, mut seal } => {
                let covered = self.add_to_digest(&*file, &mut seal, (covered, bytes))?;
                if covered == bytes {
                    let io = CheckpointError::io(&self.path);
                    file.write_all_at(bytes, &[&seal.close(bytes)]).map_err(io)?;
                    return Backup::in_file(&self.shared, &self.path, self.revision)
                        .map(Progress::Done);
                }
                Stage::Digest { file, bytes, covered, seal }
            }
        };
        let written_bytes = match &stage {
            Stage::Waiting(_) => 0,
            Stage::History { writer, .. } => writer.written_bytes(),
            Stage::Digest { bytes, .. } => *bytes,
        };
        self.stage = Some(stage);
        Ok(Progress::More { written_bytes })
    }

    fn begin(&self, pin: &Pin) -> Result<Stage, CheckpointError> {
        let file = self.shared.disk.open(&self.path, OpenMode::Replace);
        let file = file.map_err(CheckpointError::io(&self.path))?;
        let state = State::decode(&pin.state)
            .map_err(|source| CheckpointError::State { path: self.path.clone(), source })?;
        let members = state.members.current.iter();
        let leases = pin
            .leases
            .iter()
            .map(|(id, lease)| (id, EtcdLease { ttl: lease.ttl, remaining: lease.remaining }));
        let etcd_state = EtcdState {
            applied_index: pin.position.index,
            term: pin.position.term,
            compact_revision: pin.view.compact_revision(),
            leases: leases.collect(),
            voters: members.filter(|member| !member.is_learner).map(|member| member.id.0).collect(),
            auth: pin.auth.clone(),
        };
        Ok(Stage::History {
            writer: DatabaseWriter::new(file),
            view: pin.view.clone(),
            export: Box::new(pin.view.export()),
            etcd_state: Box::new(etcd_state),
            last_revision: 0,
        })
    }

    /// Writes changes for one step. Returns false once all are written.
    fn add_history(
        &self,
        writer: &mut DatabaseWriter,
        (view, export): (&View, &mut Export),
        last_revision: &mut i64,
    ) -> Result<bool, CheckpointError> {
        let end = writer.written_bytes() + STEP_BYTES;
        while writer.written_bytes() < end {
            let Some(block) = export.next_block()? else { return Ok(false) };
            let changes = view.kept_changes(block).map_err(CheckpointError::restore(&self.path))?;
            for change in changes {
                *last_revision = change.revision.main;
                writer
                    .push(change.revision, change.is_tombstone, change.record.bytes())
                    .map_err(CheckpointError::io(&self.path))?;
            }
        }
        Ok(true)
    }

    fn end_history(
        &self,
        mut writer: DatabaseWriter,
        etcd_state: &EtcdState,
        last_revision: i64,
    ) -> Result<Stage, CheckpointError> {
        let io = CheckpointError::io(&self.path);
        if self.revision > last_revision.max(etcd_state.compact_revision).max(1) {
            // etcd takes its revision from the last record. Its own tools raise it by an empty one.
            writer.push(Revision::new(self.revision, 0), false, &[]).map_err(&io)?;
        }
        let (file, bytes) = writer.finish(etcd_state).map_err(io)?;
        Ok(Stage::Digest { file, bytes, covered: 0, seal: Seal::new() })
    }

    /// Adds the next part of the file to its digest. Returns how many bytes it covers then.
    fn add_to_digest(
        &self,
        file: &dyn DiskFile,
        seal: &mut Seal,
        (covered, bytes): (u64, u64),
    ) -> Result<u64, CheckpointError> {
        let io = CheckpointError::io(&self.path);
        let count = STEP_BYTES.min(bytes - covered);
        let mut piece = vec![0; usize::try_from(count).unwrap_or_default()];
        if file.read_at(covered, &mut piece).map_err(&io)? != piece.len() {
            return Err(io(std::io::ErrorKind::UnexpectedEof.into()));
        }
        seal.cover(&piece);
        Ok(covered + count)
    }
}

impl Drop for EtcdBackupWriter {
    fn drop(&mut self) {
        // That of a complete backup has no name any more.
        self.shared.remove_if_there(&self.path);
    }
}

const _: () = assert!(BACKUP_DIGEST_BYTES == 32, "etcd's tools look for a digest of this length");
