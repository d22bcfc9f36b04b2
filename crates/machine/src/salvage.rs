//! Gets the newest state out of the files of a member that does not start, without changing them.
//!
//! A **base** is a manifest, a snapshot file or the empty state. The readable log entries that follow it
//! without a gap are applied to it. Of the bases that get furthest, the one that has lost least is taken. All work
//! happens on copies, in a scratch directory.
//!
//! A corrupt record becomes a put of an empty value, so its key keeps its revisions and its lease. A lease that keys are
//! attached to, and whose grant is lost, is granted anew: the keys matter more than its TTL.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_lease::Table;
use kvorum_mvcc as mvcc;
use kvorum_types::{ClusterId, LeaseId, Position};

use crate::checkpoint::{
    Backup, CheckpointError, Checkpoints, Loaded, Manifest, SnapshotFile, manifest_files,
};
use crate::fatal::FatalError;
use crate::layout::Layout;
use crate::machine::{Machine, Payload};
use crate::open::{Origin, RejectedState};
use crate::pin::Pin;
use crate::reader::MachineReader;

/// The TTL of a lease whose grant is lost, in seconds.
pub const REGRANTED_TTL: i64 = 3600;

/// The number of entries after which the store is written, so that it does not grow in memory.
const FLUSH_ENTRIES: u64 = 256;

/// The readable entries of a member's log.
pub trait ReadableLog {
    /// The term of the entry at `index`; None if it is not readable.
    fn term_at(&self, index: u64) -> Option<u64>;

    /// Reads an entry that has a term.
    fn payload(&mut self, index: u64) -> io::Result<Payload>;
}

/// The newest state that is left.
#[non_exhaustive]
pub struct Salvaged {
    /// The state as a backup. It is read from the scratch directory.
    pub backup: Backup,
    /// The base of the state.
    pub origin: Origin,
    /// The last entry in the state.
    pub position: Position,
    /// The components that the base has lost.
    pub losses: Losses,
    /// The checkpoints that do not verify.
    pub rejected: Vec<RejectedState>,
    /// The members, alarms and quotas of the state.
    pub reader: MachineReader,
    /// The state itself, for a backup in another format.
    pub pin: Pin,
    /// The scratch directory, which can hold the file of such a backup.
    pub scratch: Checkpoints,
}

/// The components of a base that could not be read.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Losses {
    /// The changes of keys.
    pub changes: mvcc::Losses,
    /// True if its leases, users and roles are corrupt. Only those of later entries are there.
    pub has_lost_leases_and_users: bool,
    /// The number of leases that were granted anew, with [`REGRANTED_TTL`].
    pub regranted_count: usize,
}

impl Losses {
    /// A value by which the smaller loss sorts first.
    fn weight(&self) -> (bool, u64, usize) {
        (self.has_lost_leases_and_users, self.changes.dropped_count, self.changes.emptied.len())
    }
}

/// The reason why no state was salvaged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// No base can be read, or the state is empty.
    #[error("no checkpoint can be read, and the log does not begin with its first entry")]
    NothingLeft(Vec<RejectedState>),
    /// A file could not be read, or the scratch directory could not be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// An entry could not be read.
    #[error("cannot read the log: {0}")]
    Log(#[from] io::Error),
    /// An entry could not be applied.
    #[error(transparent)]
    Apply(#[from] FatalError),
    /// The store in the scratch directory could not be written.
    #[error(transparent)]
    Store(#[from] mvcc::StoreError),
}

/// A state to which entries are applied.
enum Base {
    Empty,
    File(Position, SnapshotFile),
    Manifest(Box<Manifest>),
}

impl Base {
    fn position(&self) -> Option<Position> {
        match self {
            Base::Empty => None,
            Base::File(position, _) => Some(*position),
            Base::Manifest(manifest) => Some(manifest.info.position),
        }
    }
}

/// The last entry that can be applied on top of a base at `position`.
fn reach(position: Option<Position>, log: &impl ReadableLog) -> Option<Position> {
    if position.is_some_and(|at| log.term_at(at.index).is_some_and(|term| term != at.term)) {
        return position;
    }
    let mut last = position;
    loop {
        let index = last.map_or(0, |last| last.index + 1);
        match log.term_at(index).filter(|term| Some(*term) >= last.map(|last| last.term)) {
            Some(term) => last = Some(Position::new(term, index)),
            None => return last,
        }
    }
}

/// Salvages the state of the member whose files are below `dir`, or from one of `files`. `scratch` is an empty directory,
/// which must stay until the backup has been read.
pub fn salvage(
    disk: Arc<dyn Disk>,
    (dir, scratch): (&Path, &Path),
    files: &[SnapshotFile],
    cluster: ClusterId,
    log: &mut impl ReadableLog,
) -> Result<Salvaged, SalvageError> {
    let scratch = Checkpoints::find(disk.clone(), scratch, mvcc::Config::default())?;
    let member = Layout { dir: dir.to_owned() };
    let mut salvage = Salvage { disk, member, scratch, rejected: Vec::new() };
    let mut bases = salvage.bases(files)?;
    // Of bases that get equally far, the last one is tried first: it needs the fewest entries.
    bases.sort_by_cached_key(|base| reach(base.position(), log).map(|last| last.index));
    let mut best: Option<(Position, Origin, Loaded, Losses)> = None;
    while let Some(base) = bases.pop() {
        let Some(position) = reach(base.position(), log) else { break };
        let is_final = |(reached, .., losses): &(Position, _, _, Losses)| {
            position.index < reached.index || *losses == Losses::default()
        };
        if best.as_ref().is_some_and(is_final) {
            break;
        }
        match salvage.copy(base) {
            Ok((origin, loaded, losses)) => {
                if best.as_ref().is_none_or(|(.., least)| losses.weight() < least.weight()) {
                    best = Some((position, origin, loaded, losses));
                }
            }
            Err(error) => salvage.rejected.push(RejectedState::of(error)?),
        }
        salvage.scratch.free_all_unused();
    }
    let Salvage { scratch, rejected, .. } = salvage;
    let Some((position, origin, loaded, losses)) = best else {
        return Err(SalvageError::NothingLeft(rejected));
    };
    let (mut machine, maintainer) = Machine::new(loaded);
    apply_up_to(position.index, &mut machine, maintainer, log)?;
    let pin = machine.pin().expect("an entry is applied");
    let backup = scratch.backup(pin.clone(), cluster, None);
    let reader = machine.reader();
    Ok(Salvaged { backup, origin, position, losses, rejected, reader, pin, scratch })
}

fn apply_up_to(
    last: u64,
    machine: &mut Machine,
    mut maintainer: mvcc::Maintainer,
    log: &mut impl ReadableLog,
) -> Result<(), SalvageError> {
    for index in machine.applied().map_or(0, |applied| applied.index + 1)..=last {
        let position = Position::new(log.term_at(index).unwrap_or_default(), index);
        machine.apply(position, log.payload(index)?, None)?;
        if index == last || index.is_multiple_of(FLUSH_ENTRIES) {
            machine.publish();
            maintainer.flush()?;
        }
    }
    Ok(())
}

/// The directories of one salvage, and its findings so far.
struct Salvage {
    disk: Arc<dyn Disk>,
    member: Layout,
    scratch: Checkpoints,
    rejected: Vec<RejectedState>,
}

impl Salvage {
    /// The bases whose header verifies, oldest first.
    fn bases(&mut self, files: &[SnapshotFile]) -> Result<Vec<Base>, CheckpointError> {
        let disk = &*self.disk;
        let files = files.iter().map(|file| {
            Ok(Base::File(file.read_state(disk)?.applied.unwrap_or_default(), file.clone()))
        });
        let own = manifest_files(disk, &self.member)?.into_iter();
        let own = own.map(|(_, path)| Ok(Base::Manifest(Manifest::read(disk, &path)?.into())));
        let mut bases = vec![Base::Empty];
        for base in files.chain(own) {
            match base {
                Ok(base) => bases.push(base),
                Err(error) => self.rejected.push(RejectedState(error)),
            }
        }
        Ok(bases)
    }

    /// Copies a base into the scratch directory.
    fn copy(&mut self, base: Base) -> Result<(Origin, Loaded, Losses), CheckpointError> {
        match base {
            Base::Empty => {
                Ok((Origin::Nothing, Loaded::empty(self.scratch.segments()), Losses::default()))
            }
            Base::File(position, file) => {
                let imported = file.import(&*self.disk, &self.scratch)?;
                Ok((Origin::Imported(position), imported.into_loaded(), Losses::default()))
            }
            Base::Manifest(manifest) => {
                let (loaded, losses) = self.copy_manifest(&manifest)?;
                Ok((Origin::Checkpoint(manifest.info.position), loaded, losses))
            }
        }
    }

    fn copy_manifest(&mut self, manifest: &Manifest) -> Result<(Loaded, Losses), CheckpointError> {
        let path = &manifest.info.path;
        let to = self.scratch.segments();
        let options = mvcc::Config::default();
        let from = mvcc::SegmentDirectory::open(self.disk.clone(), &self.member.state(), options);
        let from = from.map_err(CheckpointError::store(path))?;
        let mut restore = mvcc::Restore::new(to);
        let changes = restore.salvage(&from, &manifest.listing);
        let changes = changes.map_err(CheckpointError::restore(path))?;
        let finished = restore.finish(manifest.listing.revisions());
        let (listing, _files) = finished.map_err(CheckpointError::restore(path))?;
        let mut store = mvcc::open(to, &listing).map_err(CheckpointError::store(path))?;

        let read = Manifest::read_state(&*self.disk, path);
        let has_lost_leases_and_users = read.is_err();
        let (state, mut leases) = read.unwrap_or_else(|error| {
            self.rejected.push(RejectedState(error));
            (manifest.state.clone(), Table::new())
        });
        let attached = std::mem::take(&mut store.leased);
        let used: BTreeSet<LeaseId> = attached.values().copied().map(LeaseId).collect();
        let granted = manifest.info.position.index;
        let is_regranted = |id: &LeaseId| leases.grant(*id, REGRANTED_TTL, granted).is_ok();
        let regranted_count = used.into_iter().filter(is_regranted).count();
        let attached = attached.into_iter().map(|(key, id)| (key, LeaseId(id)));
        leases.attach_all(attached).expect("all their leases exist now");
        let losses = Losses { changes, has_lost_leases_and_users, regranted_count };
        Ok((Loaded { store, state, leases }, losses))
    }
}
