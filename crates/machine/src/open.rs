//! Opens the machine at the start of a member: checks the store, and rebuilds it if it cannot be trusted.
//!
//! The store is a working copy. It is used unless one of these checks fails. They run in this order:
//!
//! 1. The host was rebooted since the store was created: the store's data was written to the kernel, but never synced.
//! 2. The store is missing, the backend cannot open it, or its blocks do not verify.
//! 3. The store has applied entries that the log does not hold durably.
//! 4. The store is behind the entries purged from the log, so the log cannot bring it up to date.
//! 5. The store is empty, but a checkpoint exists.
//! 6. Leases were in use, but they cannot be restored: that needs a checkpoint no newer than the store, and the log
//!    from there on.
//!
//! The store is then rebuilt from the newest checkpoint that verifies, or from nothing if the log is complete. No part
//! of a damaged checkpoint is used. The caller then applies the rest of the log, from [`Machine::applied`] on.
//!
//! A store is deleted only after its replacement has been verified. If there is no replacement, a store of an earlier
//! boot is used after all, provided that it passes the other checks: they verify every block.
//!
//! Leases, users and roles are not part of the store. They are restored from the newest checkpoint that is not ahead of
//! the store, and from the log entries between the two. The caller first passes those entries, given by
//! [`Machine::leases_to_replay`], to [`Machine::replay_leases`]. There are none if nothing of it has changed since that
//! checkpoint.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_lease::Table;
use kvorum_mvcc as mvcc;
use kvorum_types::{LeaseId, Position};

use crate::checkpoint::{Checkpoint, CheckpointError, CheckpointInfo, Checkpoints};
use crate::install::{self, Restored};
use crate::layout::Layout;
use crate::leases::{Leases, MissingLeases};
use crate::machine::Machine;
use crate::state::{State, StateError};
use crate::stores::{BackendKind, Boot, CurrentStore, StoreSetupError, Stores};

/// The range of entries in the log, by index.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LogExtent {
    /// The last purged index. None if nothing was purged.
    pub purged: Option<u64>,
    /// The last durable index, including purged ones. None if the log is empty.
    pub durable: Option<u64>,
}

impl LogExtent {
    /// True when the entry at `index` is or was durable in the log.
    fn covers(&self, index: u64) -> bool {
        Some(index) <= self.durable.max(self.purged)
    }
}

/// The result of [`open`]: a machine ready to apply the entry after [`Machine::applied`].
pub struct Opened {
    /// The state machine.
    pub machine: Machine,
    /// The background work of the machine's store.
    pub maintainer: mvcc::Maintainer,
    /// The member's checkpoints.
    pub checkpoints: Checkpoints,
    /// The source of the state.
    pub origin: Origin,
    /// The stores and checkpoints that were rejected, in the order they were checked.
    pub refused: Vec<RejectedState>,
}

/// The source of the state at a start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// The existing store.
    Store,
    /// The checkpoint at this position.
    Checkpoint(Position),
    /// An empty store: the log is applied from its beginning.
    Nothing,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Store => f.write_str("the store"),
            Origin::Checkpoint(position) => write!(f, "the checkpoint at {position}"),
            Origin::Nothing => f.write_str("an empty store"),
        }
    }
}

/// The reason a store or checkpoint was rejected at a start. No data is lost: the log and the other checkpoints are
/// sufficient.
#[derive(Debug, thiserror::Error)]
pub enum RejectedState {
    /// The host was rebooted after the store was created.
    #[error("the host was rebooted after the store was written")]
    OtherBoot,
    /// The store's directory is missing.
    #[error("the store is missing")]
    StoreMissing,
    /// The store is damaged or cannot be opened.
    #[error("the store cannot be used: {0}")]
    Store(#[from] mvcc::OpenError),
    /// The small state in the store cannot be decoded.
    #[error("the store cannot be used: {0}")]
    State(#[from] StateError),
    /// The small state in the store belongs to another log index than the store.
    #[error("the store is at index {store}, but its metadata is at another one")]
    OtherIndex {
        /// The index the store has applied.
        store: u64,
    },
    /// The store has applied entries that the log has lost.
    #[error("the store has applied index {applied}, beyond what the log holds")]
    BeyondLog {
        /// The index the store has applied.
        applied: u64,
    },
    /// The log has purged entries that the store has not applied.
    #[error("the log is purged up to index {purged}, which the store has not applied")]
    BehindLog {
        /// The last index purged.
        purged: u64,
    },
    /// The store is empty, but a checkpoint exists.
    #[error("the store is empty, but a checkpoint exists")]
    BehindCheckpoint,
    /// The store's leases cannot be restored: no suitable checkpoint exists, or the log does not reach back to it.
    #[error("the leases of the store cannot be restored from a checkpoint and the log")]
    LeasesLost,
    /// A key is attached to a lease that does not exist.
    #[error("a key is attached to lease {lease}, which does not exist")]
    UnknownLease {
        /// The missing lease.
        lease: LeaseId,
    },
    /// A checkpoint is damaged.
    #[error("a checkpoint cannot be used: {0}")]
    Checkpoint(CheckpointError),
    /// The store's blocks in a checkpoint are damaged.
    #[error("a checkpoint cannot be used: {0}")]
    CheckpointBlocks(mvcc::RestoreError),
}

impl RejectedState {
    /// Separates damage to one checkpoint, where another one may work, from errors that affect all of them.
    pub(crate) fn of_checkpoint(error: StoreSetupError) -> Result<RejectedState, StoreSetupError> {
        match error {
            StoreSetupError::Checkpoint(error) if error.is_damage() => {
                Ok(RejectedState::Checkpoint(error))
            }
            StoreSetupError::Restore(error @ mvcc::RestoreError::Invalid { .. }) => {
                Ok(RejectedState::CheckpointBlocks(error))
            }
            StoreSetupError::UnknownLease { lease } => Ok(RejectedState::UnknownLease { lease }),
            other => Err(other),
        }
    }
}

/// The reason the machine could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Neither the store nor a checkpoint reaches the start of the log, so the state must come from another member.
    #[error(
        "the log is purged up to index {purged}, and neither the store nor a checkpoint reaches it: a snapshot from \
         another member is needed"
    )]
    NeedsSnapshot {
        /// The last index purged.
        purged: u64,
        /// The stores and checkpoints that were rejected, in the order they were checked.
        refused: Vec<RejectedState>,
    },
    /// The store could not be opened or rebuilt.
    #[error(transparent)]
    Setup(#[from] StoreSetupError),
    /// The directory of checkpoints could not be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The state was written by a newer version, which can still use it: nothing was changed.
    #[error(transparent)]
    Newer(StateError),
}

/// Opens the machine whose files are below `dir`, and rebuilds its store if that cannot be trusted.
pub fn open(
    disk: Arc<dyn Disk>,
    dir: &Path,
    backend: BackendKind,
    options: mvcc::Options,
    log: LogExtent,
) -> Result<Opened, OpenError> {
    let checkpoints = Checkpoints::find(disk.clone(), dir)?;
    let layout = Layout { dir: dir.to_owned() };
    let mut stores = Stores::new(disk, layout, backend, options);
    let mut refused = Vec::new();

    let mut found = keep_store(&mut stores, Boot::This, &checkpoints, log, &mut refused)?;
    if found.is_none() {
        found = rebuild(&mut stores, &checkpoints, log, &mut refused)?;
    }
    if found.is_none() {
        found = keep_store(&mut stores, Boot::Earlier, &checkpoints, log, &mut refused)?;
    }
    let Some((origin, opened, state, leases)) = found else {
        let purged = log.purged.expect("a log that is not purged rebuilds the state by itself");
        return Err(OpenError::NeedsSnapshot { purged, refused });
    };
    let mvcc::Opened { store, maintainer, .. } = opened;
    let machine = Machine::new(store, stores, state, leases);
    checkpoints.follow(machine.reader().applied_reader());
    Ok(Opened { machine, maintainer, checkpoints, origin, refused })
}

/// A state to start with, and its source.
type FoundState = (Origin, mvcc::Opened, State, Leases);

/// Goes on with the current store if it is of this boot and passes the checks, and deletes all other stores then.
fn keep_store(
    stores: &mut Stores,
    boot: Boot,
    checkpoints: &Checkpoints,
    log: LogExtent,
    refused: &mut Vec<RejectedState>,
) -> Result<Option<FoundState>, OpenError> {
    let (opened, state, leases) = match trusted_store(stores, boot, checkpoints, log, refused)? {
        StoreCheck::Trusted(kept) => *kept,
        StoreCheck::NoStore => return Ok(None),
        StoreCheck::Rejected(refusal) => {
            refused.push(refusal);
            stores.forget_current();
            return Ok(None);
        }
    };
    if let Some(number) = stores.current_number().filter(|_| boot == Boot::Earlier) {
        stores.name_current(number)?;
    }
    stores.remove_others()?;
    Ok(Some((Origin::Store, opened, state, leases)))
}

/// The result of the checks on the current store.
enum StoreCheck {
    NoStore,
    Trusted(Box<(mvcc::Opened, State, Leases)>),
    Rejected(RejectedState),
}

/// Opens the current store and runs the checks on it. A rejected store is closed again.
fn trusted_store(
    stores: &mut Stores,
    boot: Boot,
    checkpoints: &Checkpoints,
    log: LogExtent,
    refused: &mut Vec<RejectedState>,
) -> Result<StoreCheck, OpenError> {
    let backend = match stores.open_current(boot)? {
        CurrentStore::None => return Ok(StoreCheck::NoStore),
        CurrentStore::Missing => return Ok(StoreCheck::Rejected(RejectedState::StoreMissing)),
        CurrentStore::OtherBoot => return Ok(StoreCheck::Rejected(RejectedState::OtherBoot)),
        CurrentStore::Unreadable(error) => {
            return Ok(StoreCheck::Rejected(RejectedState::Store(error.into())));
        }
        CurrentStore::Open(backend) => backend,
    };
    let kept = mvcc::open(backend, stores.options.clone())
        .map_err(RejectedState::from)
        .and_then(|opened| check_extent(opened, checkpoints.latest().as_ref(), log));
    let (mut opened, mut state) = match kept {
        Ok(kept) => kept,
        Err(RejectedState::State(error @ StateError::UnknownLevel { .. })) => {
            return Err(OpenError::Newer(error));
        }
        Err(refusal) => return Ok(StoreCheck::Rejected(refusal)),
    };
    let Some((table, missing)) = leases_of_store(&state, checkpoints, log, refused)? else {
        return Ok(StoreCheck::Rejected(RejectedState::LeasesLost));
    };
    if missing.entries.is_empty() {
        state.auth = missing.state.auth.clone();
    }
    let attached = std::mem::take(&mut opened.leased);
    Ok(match Leases::new(table, missing, attached) {
        Ok(leases) => StoreCheck::Trusted(Box::new((opened, state, leases))),
        Err(lease) => StoreCheck::Rejected(RejectedState::UnknownLease { lease }),
    })
}

/// Loads the leases that belong to the store: the lease table of a checkpoint that is not ahead of the store, and the
/// entries whose lease commands must be replayed on it. None if the log does not reach back to such a checkpoint.
fn leases_of_store(
    state: &State,
    checkpoints: &Checkpoints,
    log: LogExtent,
    refused: &mut Vec<RejectedState>,
) -> Result<Option<(Table, MissingLeases)>, OpenError> {
    let (Some(changed), Some(applied)) = (state.lease_index, state.applied) else {
        return Ok(Some((Table::new(), MissingLeases::default())));
    };
    for info in checkpoints.newest_first() {
        let at = info.position.index;
        // A checkpoint can be ahead of the store, whose tail may not have been written behind. Its leases are too new.
        if at > applied.index {
            continue;
        }
        // If no lease has changed since the checkpoint, the log is not needed.
        if (at < changed && Some(at) < log.purged) || Some(at) < state.lease_floor {
            return Ok(None);
        }
        match checkpoints.leases(&info) {
            Ok((table, state)) => {
                let entries = at + 1..changed + 1;
                return Ok(Some((table, MissingLeases { entries, state })));
            }
            Err(error) if error.is_damage() => {
                refused.push(RejectedState::Checkpoint(error));
                checkpoints.refuse(&info)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let whole = || MissingLeases { entries: 0..changed + 1, ..MissingLeases::default() };
    let is_complete = log.purged.is_none() && state.lease_floor.is_none();
    Ok(is_complete.then(|| (Table::new(), whole())))
}

/// Compares the store's applied index with the log and the checkpoints.
fn check_extent(
    opened: mvcc::Opened,
    checkpoint: Option<&CheckpointInfo>,
    log: LogExtent,
) -> Result<(mvcc::Opened, State), RejectedState> {
    let Some(meta) = &opened.meta else {
        return match (log.purged, checkpoint) {
            (Some(purged), _) => Err(RejectedState::BehindLog { purged }),
            (None, Some(_)) => Err(RejectedState::BehindCheckpoint),
            (None, None) => Ok((opened, State::default())),
        };
    };
    let state = State::decode(&meta.bytes)?;
    let applied = meta.index;
    if state.applied.map(|position| position.index) != Some(applied) {
        return Err(RejectedState::OtherIndex { store: applied });
    }
    if !log.covers(applied) {
        return Err(RejectedState::BeyondLog { applied });
    }
    if let Some(purged) = log.purged
        && applied < purged
    {
        return Err(RejectedState::BehindLog { purged });
    }
    Ok((opened, state))
}

/// Creates a new store from the newest usable checkpoint, or an empty one, and makes it the current store. None if the
/// log is purged and no checkpoint reaches it. The old stores are deleted first, because the disk may not hold two.
fn rebuild(
    stores: &mut Stores,
    checkpoints: &Checkpoints,
    log: LogExtent,
    refused: &mut Vec<RejectedState>,
) -> Result<Option<FoundState>, OpenError> {
    for info in checkpoints.newest_first() {
        if Some(info.position.index) < log.purged {
            break;
        }
        match restore_from(stores, &info) {
            Ok(restored) => {
                let Restored { number, backend, opened, state, leases } = restored;
                stores.switch_to(number, &backend)?;
                return Ok(Some((Origin::Checkpoint(info.position), opened, state, leases)));
            }
            Err(error) => {
                refused.push(RejectedState::of_checkpoint(error)?);
                checkpoints.refuse(&info)?;
            }
        }
    }
    if log.purged.is_some() {
        return Ok(None);
    }
    stores.remove_others()?;
    let (number, backend) = stores.create()?;
    let opened =
        mvcc::create(backend.clone(), stores.options.clone()).map_err(StoreSetupError::Backend)?;
    stores.switch_to(number, &backend)?;
    Ok(Some((Origin::Nothing, opened, State::default(), Leases::default())))
}

fn restore_from(stores: &mut Stores, info: &CheckpointInfo) -> Result<Restored, StoreSetupError> {
    let checkpoint = Checkpoint::verify(&*stores.disk, &info.path)?;
    stores.remove_others()?;
    install::restore(stores, checkpoint.file(), &info.path)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kvorum_disk::FaultyDisk;

    use super::*;
    use crate::level::LEVEL;
    use crate::machine::Payload;
    use crate::stores::KeptStores;

    /// A store at an unknown level must be kept: only the newer version that wrote it can continue with it.
    #[test]
    fn a_store_of_a_later_level_is_refused_and_kept() {
        let (disk, dir) = (Arc::new(FaultyDisk::new()), Path::new("/data/member"));
        let backend = BackendKind::Kept(KeptStores::default());
        let log = LogExtent { purged: None, durable: Some(0) };
        let start = || {
            let options = mvcc::Options::default();
            open(disk.clone(), dir, backend.clone(), options, log)
        };
        let Opened { mut machine, mut maintainer, .. } = start().expect("an empty disk opens");
        machine.apply(Position::new(1, 0), Payload::Blank, None).expect("an entry applies");
        machine.state.level = LEVEL + 1;
        machine.state.first_version = "9.8.7".into();
        machine.state.touch();
        machine.publish();
        while !maintainer.step(Some(0), Duration::ZERO).expect("the store works").idle {}
        maintainer.flush_all(Some(0)).expect("the store works");
        drop((machine, maintainer));
        for _ in 0..2 {
            let refused = start().map(drop).expect_err("it is too new").to_string();
            assert!(refused.contains("needs kvorum 9.8.7 or newer"), "{refused}");
        }
    }
}
