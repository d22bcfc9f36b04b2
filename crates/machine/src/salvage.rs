//! Gets the newest state that verifies out of the files of a member that does not start, without changing them.
//!
//! A **base** is a store, a checkpoint or the empty state. The readable log entries that follow it without a gap are
//! applied to it. The base that gets furthest is taken. All work happens on copies, in a scratch directory.
//!
//! A store has no leases, users and roles. They come from an older checkpoint and the entries since, and some of these
//! may be unreadable. Such entries are skipped and counted. A lease that keys are attached to, and whose grant is lost, is
//! granted anew: the keys matter more than its TTL.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::{Disk, OpenMode};
use kvorum_lease::Table;
use kvorum_mvcc as mvcc;
use kvorum_types::{ClusterId, LeaseId, Position};

use crate::checkpoint::{Backup, CheckpointError, Checkpoints, Scanner, checkpoint_files};
use crate::fatal::FatalError;
use crate::install::{self, Restored};
use crate::layout::Layout;
use crate::leases::{Leases, MissingLeases};
use crate::machine::{Machine, Payload};
use crate::open::{Origin, RejectedState};
use crate::state::State;
use crate::stores::{BackendKind, StoreSetupError, Stores};

/// The TTL of a lease whose grant is lost, in seconds.
pub const REGRANTED_TTL: i64 = 3600;

/// The number of entries after which the store is written, so that it does not grow in memory.
const FLUSH_ENTRIES: u64 = 256;

/// The bytes of a file that are copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// The readable entries of a member's log.
pub trait ReadableLog {
    /// The term of the entry at `index`; None if it is not readable.
    fn term_at(&self, index: u64) -> Option<u64>;

    /// Reads an entry that has a term.
    fn payload(&mut self, index: u64) -> io::Result<Payload>;
}

/// The newest state that verifies.
#[non_exhaustive]
pub struct Salvaged {
    /// The state as a backup. It is read from the scratch directory.
    pub backup: Backup,
    /// The base of the state.
    pub origin: Origin,
    /// The last entry in the state.
    pub position: Position,
    /// The number of unreadable entries that may have changed leases, users or roles.
    pub skipped_count: u64,
    /// The number of leases that were granted anew, with [`REGRANTED_TTL`].
    pub regranted_count: usize,
    /// The stores and checkpoints that do not verify.
    pub rejected: Vec<RejectedState>,
}

/// The reason why no state was salvaged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// No base verifies, or the state is empty.
    #[error("no store or checkpoint verifies, and the log does not begin with its first entry")]
    NothingLeft(Vec<RejectedState>),
    /// A file could not be read, or the scratch directory could not be written.
    #[error(transparent)]
    Files(#[from] StoreSetupError),
    /// The checkpoints could not be listed, or the backup could not be begun.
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
    Checkpoint(Position, PathBuf),
    /// A copy that has been verified.
    Store(Box<(mvcc::Opened, State)>),
}

impl Base {
    fn position(&self) -> Option<Position> {
        match self {
            Base::Empty => None,
            Base::Checkpoint(position, _) => Some(*position),
            Base::Store(store) => store.1.applied,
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

/// Salvages the state of the member whose files are below `dir`. `scratch` is an empty directory, which must stay until
/// the backup has been read.
pub fn salvage(
    disk: Arc<dyn Disk>,
    (dir, scratch): (&Path, &Path),
    cluster: ClusterId,
    log: &mut impl ReadableLog,
) -> Result<Salvaged, SalvageError> {
    let (member, scratch) = (Layout { dir: dir.to_owned() }, Layout { dir: scratch.to_owned() });
    let mut salvage = Salvage {
        disk,
        member,
        scratch,
        rejected: Vec::new(),
        skipped_count: 0,
        regranted_count: 0,
    };
    let mut bases = salvage.stores()?;
    bases.push(Base::Empty);
    bases.extend(salvage.checkpoints()?);
    // Of bases that get equally far, the last one is taken: it needs no replay of leases, or the fewest entries.
    bases.sort_by_cached_key(|base| reach(base.position(), log).map(|last| last.index));
    while let Some(base) = bases.pop() {
        let Some(position) = reach(base.position(), log) else { break };
        let Some((origin, mut machine, maintainer)) = salvage.open(base, log)? else { continue };
        apply_up_to(position.index, &mut machine, maintainer, log)?;
        let pin = machine.pin().expect("an entry is applied, and the leases are replayed");
        let Salvage { disk, scratch, rejected, skipped_count, regranted_count, .. } = salvage;
        let backup = Checkpoints::find(disk, &scratch.dir)?.backup(pin, cluster, None)?;
        return Ok(Salvaged { backup, origin, position, skipped_count, regranted_count, rejected });
    }
    Err(SalvageError::NothingLeft(salvage.rejected))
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
            maintainer.flush_all(Some(index))?;
        }
    }
    Ok(())
}

/// The directories of one salvage, and its findings so far.
struct Salvage {
    disk: Arc<dyn Disk>,
    member: Layout,
    scratch: Layout,
    rejected: Vec<RejectedState>,
    skipped_count: u64,
    regranted_count: usize,
}

impl Salvage {
    fn stores_in(&self, layout: &Layout) -> Stores {
        Stores::new(self.disk.clone(), layout.clone(), BackendKind::Files, mvcc::Options::default())
    }

    /// Copies the member's stores, and opens the copies that verify.
    fn stores(&mut self) -> Result<Vec<Base>, StoreSetupError> {
        let mut bases = Vec::new();
        for number in self.stores_in(&self.member).numbers()? {
            copy(&*self.disk, &self.member.store(number), &self.scratch.store(number))?;
            let open = || {
                let backend = self.stores_in(&self.scratch).open(number);
                let opened =
                    mvcc::open(backend.map_err(mvcc::OpenError::from)?, Default::default())?;
                let state =
                    opened.meta.as_ref().map(|meta| State::decode(&meta.bytes)).transpose()?;
                Ok(state.map(|state| Base::Store(Box::new((opened, state)))))
            };
            match open() {
                Ok(base) => bases.extend(base),
                Err(reason) => self.rejected.push(reason),
            }
        }
        Ok(bases)
    }

    /// The checkpoints whose header verifies, newest last.
    fn checkpoints(&mut self) -> Result<Vec<Base>, CheckpointError> {
        let mut bases = Vec::new();
        for (_, path) in checkpoint_files(&*self.disk, &self.member)? {
            let file = self.disk.open(&path, OpenMode::Read).map_err(CheckpointError::io(&path))?;
            match Scanner::begin(&*file, &path).map(|(_, header, _)| header.position) {
                Ok(position) => bases.push(Base::Checkpoint(position, path)),
                Err(error) => self.rejected.push(RejectedState::Checkpoint(error)),
            }
        }
        Ok(bases)
    }

    /// A machine with the state of a base. None if the base turns out damaged.
    fn open(
        &mut self,
        base: Base,
        log: &mut impl ReadableLog,
    ) -> Result<Option<(Origin, Machine, mvcc::Maintainer)>, SalvageError> {
        let mut stores = self.stores_in(&self.scratch);
        let (origin, opened, state, leases) = match base {
            Base::Store(store) => return self.open_store(stores, *store, log).map(Some),
            Base::Empty => {
                let created = mvcc::create(stores.create()?.1, stores.options.clone());
                let opened = created.map_err(StoreSetupError::Backend)?;
                (Origin::Nothing, opened, State::default(), Leases::default())
            }
            Base::Checkpoint(position, path) => {
                let file = self.disk.open(&path, OpenMode::Read);
                let file = file.map_err(StoreSetupError::io(&path))?;
                match install::restore(&mut stores, &*file, &path) {
                    Ok(Restored { opened, state, leases, .. }) => {
                        (Origin::Checkpoint(position), opened, state, leases)
                    }
                    Err(error) => {
                        self.rejected.push(RejectedState::of_checkpoint(error)?);
                        return Ok(None);
                    }
                }
            }
        };
        Ok(Some((origin, Machine::new(opened.store, stores, state, leases), opened.maintainer)))
    }

    /// A machine on a store, with the leases, users and roles that can be restored.
    fn open_store(
        &mut self,
        stores: Stores,
        (opened, mut state): (mvcc::Opened, State),
        log: &mut impl ReadableLog,
    ) -> Result<(Origin, Machine, mvcc::Maintainer), SalvageError> {
        let (table, missing) = self.leases_before(&state)?;
        let entries = missing.entries.clone();
        state.auth = missing.state.auth.clone();
        let leases = Leases::new(table, missing, HashMap::new()).expect("no key is attached");
        let mut machine = Machine::new(opened.store, stores, state, leases);
        for index in entries {
            let term = log.term_at(index);
            self.skipped_count += u64::from(term.is_none());
            let payload = if term.is_some() { log.payload(index)? } else { Payload::Blank };
            machine.replay_leases(Position::new(term.unwrap_or_default(), index), payload)?;
        }
        self.regranted_count = attach_keys(&mut machine, opened.leased);
        Ok((Origin::Store, machine, opened.maintainer))
    }

    /// The newest leases that verify and are not ahead of a store, and the entries that may have changed them since.
    /// They stand at the beginning of a checkpoint, so the rest of it may be damaged.
    fn leases_before(&self, store: &State) -> Result<(Table, MissingLeases), CheckpointError> {
        let (Some(changed), Some(applied)) = (store.lease_index, store.applied) else {
            return Ok((Table::new(), MissingLeases::default()));
        };
        let read = |(index, path): (u64, PathBuf)| {
            let file = self.disk.open(&path, OpenMode::Read).ok()?;
            let (mut scanner, _, mut state) = Scanner::begin(&*file, &path).ok()?;
            let table = scanner.leases().ok()?;
            state.auth = scanner.auth();
            Some((table, MissingLeases { entries: index + 1..changed + 1, state }))
        };
        let files = checkpoint_files(&*self.disk, &self.member)?.into_iter().rev();
        let found = files.filter(|(index, _)| *index <= applied.index).find_map(read);
        let whole_log = MissingLeases { entries: 0..changed + 1, ..MissingLeases::default() };
        Ok(found.unwrap_or((Table::new(), whole_log)))
    }
}

/// Attaches a store's keys to their leases. Returns the number of leases that had to be granted anew.
fn attach_keys(machine: &mut Machine, attached: HashMap<Bytes, i64>) -> usize {
    let (table, granted) = (&mut machine.leases.table, machine.state.applied.unwrap_or_default());
    let leases: BTreeSet<LeaseId> = attached.values().copied().map(LeaseId).collect();
    let is_regranted = |id: &LeaseId| table.grant(*id, REGRANTED_TTL, granted.index).is_ok();
    let regranted_count = leases.into_iter().filter(is_regranted).count();
    let attached = attached.into_iter().map(|(key, id)| (key, LeaseId(id)));
    table.attach_all(attached).expect("all their leases exist now");
    machine.reader.publish(&machine.state, machine.leases.view(), machine.counts);
    regranted_count
}

/// Copies a directory with everything in it.
fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StoreSetupError> {
    let mut pending = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = pending.pop() {
        // Only a directory can be listed.
        let Ok(names) = disk.list(&from) else {
            copy_file(disk, &from, &to)?;
            continue;
        };
        disk.create_dir_all(&to).map_err(StoreSetupError::io(&to))?;
        pending.extend(names.iter().map(|name| (from.join(name), to.join(name))));
    }
    Ok(())
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StoreSetupError> {
    let source = disk.open(from, OpenMode::Read).map_err(StoreSetupError::io(from))?;
    let target = disk.open(to, OpenMode::Create).map_err(StoreSetupError::io(to))?;
    let (mut buffer, mut offset) = (vec![0; COPY_BYTES], 0);
    loop {
        let read = source.read_at(offset, &mut buffer).map_err(StoreSetupError::io(from))?;
        if read == 0 {
            return Ok(());
        }
        target.write_all_at(offset, &[&buffer[..read]]).map_err(StoreSetupError::io(to))?;
        offset += read as u64;
    }
}
