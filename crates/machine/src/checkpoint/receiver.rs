//! The receiving side of a snapshot transfer: writes segments while the bytes arrive, and a manifest at the end.
//!
//! The member's own state stays as it is. A snapshot that continues it shares its segments, so catching up takes disk
//! space only for what the member has missed. It also shares the index, through a [fork](kvorum_mvcc::Fork), so the same holds
//! for memory and time.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_mvcc::{FileError, Listing, Opened, Restore, Revisions, Sealed, SegmentDirectory};
use kvorum_types::{LeaseId, Position};

use super::encoding::Contents;
use super::files::{Checkpoints, Loaded, Shared};
use super::format::{CheckpointError, Header, Kind};
use super::manifest::{CheckpointInfo, Manifest, ManifestName};
use super::metadata::BackupMetadata;
use super::parser::{Parser, Part};
use super::writer::ManifestWriter;
use crate::reader::AppliedFork;
use crate::state::State;

/// The name of a snapshot in errors.
const SNAPSHOT: &str = "snapshot";

/// A state of this member that a snapshot may continue.
#[derive(Clone, Debug)]
pub struct SnapshotBase {
    sealed: Sealed,
    history: u64,
    /// None for a checkpoint, whose index has to be built again.
    fork: Option<AppliedFork>,
}

impl SnapshotBase {
    /// The revision after which the snapshot must begin.
    pub fn revision(&self) -> i64 {
        self.sealed.revisions().revision
    }
}

impl Checkpoints {
    /// The applied state, or else the newest own checkpoint: a full disk cannot seal the applied state. None if the member has no
    /// checkpoint, or if that state is known to be corrupt.
    pub fn snapshot_base(&self) -> Option<SnapshotBase> {
        let retained = self.shared.retained.lock();
        let newest = retained.own().last()?;
        let sealed = newest.sealed.clone()?;
        let path = newest.info.path.clone();
        let applied = retained.applied.clone()?;
        drop(retained);
        let fork = applied.fork();
        let (sealed, history) = match &fork {
            Some(fork) => (fork.store.sealed().clone(), fork.history),
            None => (sealed, Manifest::read(&*self.shared.disk, &path).ok()?.state.history),
        };
        (!sealed.is_corrupt()).then_some(SnapshotBase { sealed, history, fork })
    }

    /// Starts to receive a snapshot from another member: a whole one, or one that continues `base`.
    pub fn receive(&self, base: Option<SnapshotBase>) -> CheckpointReceiver {
        self.receiver(Path::new(SNAPSHOT), base)
    }

    /// Starts to receive the bytes of a snapshot file.
    pub(super) fn receive_file(&self, path: &Path) -> CheckpointReceiver {
        self.receiver(path, None)
    }

    fn receiver(&self, path: &Path, base: Option<SnapshotBase>) -> CheckpointReceiver {
        let restore = match &base {
            Some(base) => Restore::after(&base.sealed),
            None => Restore::new(self.segments()),
        };
        CheckpointReceiver {
            shared: self.shared.clone(),
            parser: Parser::new(path, Kind::Stream),
            unparsed: BytesMut::new(),
            base,
            restore,
            begun: None,
        }
    }
}

/// A checkpoint being received. If it is dropped before [`CheckpointReceiver::finish`], its segments are unused. After an
/// error it must be dropped.
pub struct CheckpointReceiver {
    shared: Arc<Shared>,
    parser: Parser,
    /// Fewer bytes than the parser needs next.
    unparsed: BytesMut,
    base: Option<SnapshotBase>,
    restore: Restore,
    /// None before the header.
    begun: Option<(Position, Revisions, State)>,
}

impl CheckpointReceiver {
    /// The number of bytes received: the offset at which an interrupted transfer resumes.
    pub fn received_bytes(&self) -> u64 {
        self.parser.offset() + self.unparsed.len() as u64
    }

    /// Verifies and stores the next bytes.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), CheckpointError> {
        while !bytes.is_empty() {
            let Some(count) = self.parser.next_bytes() else {
                return Err(self.parser.corrupt("unexpected bytes after the trailer"));
            };
            let taken = bytes.split_off(..bytes.len().min(count - self.unparsed.len()));
            self.unparsed.extend_from_slice(taken.unwrap_or_default());
            if self.unparsed.len() < count {
                break;
            }
            match self.parser.feed(std::mem::take(&mut self.unparsed).freeze())? {
                Some(Part::Header(begun)) => self.begin(&begun.0, begun.1)?,
                Some(Part::Block(block)) => {
                    self.restore
                        .push(block)
                        .map_err(CheckpointError::restore(self.parser.path()))?;
                }
                Some(Part::End(_)) | None => {}
            }
        }
        Ok(())
    }

    fn begin(&mut self, header: &Header, state: State) -> Result<(), CheckpointError> {
        let malformed = || self.parser.corrupt("the metadata is malformed");
        let metadata = BackupMetadata::decode(&header.state).ok_or_else(malformed)?;
        let since = metadata.base.filter(|_| header.is_increment).map(|base| base.revision);
        match &self.base {
            None if header.is_increment => {
                return Err(CheckpointError::Increment { path: self.parser.path().to_owned() });
            }
            Some(base) if since != Some(base.revision()) || base.history != state.history => {
                return Err(self.parser.corrupt("the snapshot does not continue this state"));
            }
            None | Some(_) => {}
        }
        let Header { position, revision, compact_revision, .. } = *header;
        let deletions_after = metadata.deletions_after.unwrap_or(compact_revision);
        self.restore.set_time_marks(metadata.time_marks);
        self.begun =
            Some((position, Revisions { revision, compact_revision, deletions_after }, state));
        Ok(())
    }

    /// Builds the index, and adds the checkpoint to the member's. Durable on return.
    pub fn finish(self) -> Result<Checkpoint, CheckpointError> {
        self.finish_with(|_, _| {})
    }

    /// Like [`CheckpointReceiver::finish`]. From time to time it calls `on_indexed` with the number of records indexed so far, and
    /// the number of all. The first call, with 0, comes when the segments are durable.
    pub fn finish_with(
        mut self,
        on_indexed: impl FnMut(u64, u64),
    ) -> Result<Checkpoint, CheckpointError> {
        let begun = self.begun.take().filter(|_| self.parser.next_bytes().is_none());
        let (position, revisions, mut state) = begun.ok_or_else(|| self.parser.truncated())?;
        let leases;
        (state.auth, leases) = self.parser.take_leases();
        let shared = self.shared;
        let path = self.parser.path();
        let finished = self.restore.finish(revisions);
        let (listing, _files) = finished.map_err(CheckpointError::restore(path))?;
        let fork = self.base.and_then(|base| base.fork);
        let store = open_store(&shared.segments, &listing, fork, on_indexed);
        let encoded = state.encode();
        let auth = state.auth.clone();
        let loaded =
            Loaded::new(store.map_err(CheckpointError::store(path))?, state, leases, path)?;
        let contents = Contents { position, state: encoded, leases: loaded.leases.view(), auth };
        let life = Arc::default();
        let writer =
            ManifestWriter::new(&shared, &contents, loaded.store.sealed.clone().into(), false)?;
        let info = writer.finish(&Arc::downgrade(&life))?;
        let installing = Installing { shared, index: position.index, _life: life };
        Ok(Checkpoint { info, loaded: Box::new(loaded), installing })
    }
}

/// Builds the index of a received state. An increment is applied to the index of its base, unless it has more records than that
/// base: sorting all records is faster then.
fn open_store(
    segments: &SegmentDirectory,
    listing: &Listing,
    fork: Option<AppliedFork>,
    mut on_indexed: impl FnMut(u64, u64),
) -> Result<Opened, FileError> {
    let base_count = |fork: &AppliedFork| fork.store.sealed().listing().record_count();
    let fork = fork.filter(|fork| 2 * base_count(fork) >= listing.record_count());
    let record_count = listing.record_count() - fork.as_ref().map_or(0, base_count);
    on_indexed(0, record_count);
    let on_indexed = |indexed_count| on_indexed(indexed_count, record_count);
    let Some(AppliedFork { store, leases, .. }) = fork else {
        return kvorum_mvcc::open_with_progress(segments, listing, on_indexed);
    };
    let keys_of = |id: LeaseId| leases.keys(id).map(move |key| (Bytes::copy_from_slice(key), id.0));
    store.open(listing, leases.iter().flat_map(|(id, _)| keys_of(id)).collect(), on_indexed)
}

/// A checkpoint that was received, found intact and loaded. It is not deleted while this value lives, since it may still
/// be installed.
pub struct Checkpoint {
    info: CheckpointInfo,
    loaded: Box<Loaded>,
    installing: Installing,
}

/// Keeps a received checkpoint from being deleted.
pub(crate) struct Installing {
    shared: Arc<Shared>,
    index: u64,
    _life: Arc<()>,
}

impl Installing {
    /// Records that the checkpoint is installed, so that all older ones can be deleted.
    pub(crate) fn done(self) {
        self.shared.retained.lock().floor = ManifestName { index: self.index, number: 0 };
    }

    /// Deletes the checkpoint, and all others that were received and not installed.
    pub(crate) fn discard(self) {
        let mut retained = self.shared.retained.lock();
        let own_count = retained.own().len();
        let received = retained.known.split_off(own_count);
        drop(retained);
        for known in received {
            self.shared.remove_manifest(&known.info.path, known.files);
        }
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("path", &self.info.path).finish_non_exhaustive()
    }
}

impl Checkpoint {
    /// The last log entry included in the checkpoint.
    pub fn position(&self) -> Position {
        self.info.position
    }

    /// The membership at that position: the position of the entry that set it, and openraft's own encoding.
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.info.membership.clone()
    }

    /// The path of its manifest.
    pub fn path(&self) -> &Path {
        &self.info.path
    }

    pub(crate) fn into_parts(self) -> (Loaded, Installing) {
        (*self.loaded, self.installing)
    }

    pub(crate) fn into_loaded(self) -> Loaded {
        *self.loaded
    }
}
