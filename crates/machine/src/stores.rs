//! The stores of a member: the current one, replaced ones that are still being read, and the next one.
//!
//! A store is never repaired. If it cannot be trusted, or a received checkpoint replaces it, a new store is created
//! under the next number. The file `CURRENT` is switched to the new store once that is complete.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_disk::{Disk, RemovedFiles, is_out_of_space};
use kvorum_mvcc as mvcc;
use kvorum_mvcc::{Backend, FileBackend, MemBackend, SledBackend};
use kvorum_types::LeaseId;
use parking_lot::Mutex;

use crate::checkpoint::CheckpointError;
use crate::layout::{Current, Layout};

/// The storage of a member's key-value data.
#[derive(Clone, Debug)]
pub enum BackendKind {
    /// Files in a directory. A store that version 0.1.0 created there is a sled database, which is used until another
    /// store replaces it. sled opens its files itself, so such a store needs a real disk.
    Files,
    /// Memory only: a restart begins from the newest checkpoint, or from nothing.
    Memory,
    /// Memory that outlives the machine, as a page cache outlives a killed process. Used by simulations.
    Kept(KeptStores),
}

impl BackendKind {
    /// The name of [`BackendKind::Files`] in version 0.1.0.
    #[doc(hidden)]
    #[allow(non_upper_case_globals, reason = "programs written for 0.1.0 use it as a variant")]
    pub const Sled: BackendKind = BackendKind::Files;
}

/// In-memory stores by number, shared by successive runs of one member in a simulation.
#[derive(Clone)]
pub struct KeptStores {
    stores: Arc<Mutex<BTreeMap<u64, Arc<dyn Backend>>>>,
    make: Arc<dyn Fn() -> Arc<dyn Backend> + Send + Sync>,
}

impl Default for KeptStores {
    fn default() -> KeptStores {
        KeptStores::new(|| Arc::new(MemBackend::new()))
    }
}

impl KeptStores {
    /// Starts without a store. `make` creates each new one.
    pub fn new(make: impl Fn() -> Arc<dyn Backend> + Send + Sync + 'static) -> KeptStores {
        KeptStores { stores: Arc::default(), make: Arc::new(make) }
    }

    /// The numbers of the existing stores.
    pub fn numbers(&self) -> Vec<u64> {
        self.stores.lock().keys().copied().collect()
    }

    /// The store with the highest number.
    pub fn newest(&self) -> Option<Arc<dyn Backend>> {
        self.stores.lock().last_key_value().map(|(_, store)| store.clone())
    }

    /// Removes a store, as if its directory had been deleted.
    pub fn remove(&self, number: u64) {
        self.stores.lock().remove(&number);
    }

    fn open(&self, number: u64) -> Arc<dyn Backend> {
        self.stores.lock().entry(number).or_insert_with(|| (self.make)()).clone()
    }
}

impl std::fmt::Debug for KeptStores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("KeptStores").field(&self.numbers()).finish()
    }
}

/// The reason a store could not be opened, created, filled or made the current one.
#[derive(Debug, thiserror::Error)]
pub enum StoreSetupError {
    /// A file or directory of the member could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The backend failed.
    #[error(transparent)]
    Backend(#[from] mvcc::BackendError),
    /// The checkpoint to restore from could not be read, or is damaged.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The store's blocks in the checkpoint are damaged.
    #[error(transparent)]
    Restore(#[from] mvcc::RestoreError),
    /// A key in the checkpoint is attached to a lease that the checkpoint does not contain.
    #[error("a key is attached to lease {lease}, which is not in the checkpoint")]
    UnknownLease {
        /// The missing lease.
        lease: LeaseId,
    },
}

impl StoreSetupError {
    /// True when the only cause is a full disk.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            StoreSetupError::Io { source, .. } => is_out_of_space(source.kind()),
            StoreSetupError::Backend(error)
            | StoreSetupError::Restore(mvcc::RestoreError::Backend(error)) => {
                error.is_out_of_space()
            }
            StoreSetupError::Checkpoint(error) => error.is_out_of_space(),
            StoreSetupError::Restore(mvcc::RestoreError::Invalid { .. })
            | StoreSetupError::UnknownLease { .. } => false,
        }
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> StoreSetupError {
        let path = path.to_owned();
        move |source| StoreSetupError::Io { path: path.clone(), source }
    }
}

/// The boot of the host in which a store was written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Boot {
    /// The running one: the kernel has everything that was written.
    This,
    /// An earlier one: writes that were not synced may be lost.
    Earlier,
}

/// The result of opening the store that `CURRENT` names.
pub(crate) enum CurrentStore {
    /// No store is named.
    None,
    /// The store's directory is missing.
    Missing,
    /// The host was rebooted since the store was created, so unsynced writes may be lost.
    OtherBoot,
    /// The backend cannot open the store.
    Unreadable(mvcc::BackendError),
    Open(Arc<dyn Backend>),
}

/// Replaced stores that may still be read. Clones refer to the same list, whose lock is held only briefly.
#[derive(Clone)]
pub(crate) struct ReplacedStores {
    held: Arc<Mutex<Vec<ReplacedStore>>>,
    removed: Arc<RemovedFiles>,
    kind: BackendKind,
    layout: Layout,
    disk: Arc<dyn Disk>,
}

impl ReplacedStores {
    fn is_unused(&self, held: &ReplacedStore) -> bool {
        // The keeper of kept stores holds a reference to each as well.
        let keeper_count = usize::from(matches!(self.kind, BackendKind::Kept(_)));
        held.backend.strong_count() <= keeper_count
    }

    /// True when a replaced store can be deleted because nothing holds it any more.
    pub(crate) fn has_unused(&self) -> bool {
        self.held.lock().iter().any(|held| self.is_unused(held))
    }

    /// True when a replaced store cannot be deleted yet because a view still reads it.
    pub(crate) fn has_used(&self) -> bool {
        self.held.lock().iter().any(|held| !self.is_unused(held))
    }

    /// Deletes the replaced stores that nothing holds any more. If this fails, the next start deletes them.
    pub(crate) fn remove_unused(&self) {
        let unused: Vec<ReplacedStore> =
            self.held.lock().extract_if(.., |held| self.is_unused(held)).collect();
        for held in unused {
            let _ = self.remove(held.number);
        }
    }

    /// Deletes a store that nothing holds. Does not block.
    pub(crate) fn remove(&self, number: u64) -> Result<(), StoreSetupError> {
        match &self.kind {
            BackendKind::Files => {
                let dir = self.layout.store(number);
                let removed = self.removed.remove_dir_all(&*self.disk, &dir);
                removed.map_err(StoreSetupError::io(&dir))
            }
            BackendKind::Memory => Ok(()),
            BackendKind::Kept(kept) => {
                kept.remove(number);
                Ok(())
            }
        }
    }

    /// Frees the next part of the deleted stores' disk space. Returns true when there is more to free.
    pub(crate) fn free_piece(&self) -> bool {
        self.removed.free_piece()
    }
}

/// Creates, opens, switches and deletes stores.
pub(crate) struct Stores {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) layout: Layout,
    kind: BackendKind,
    pub(crate) options: mvcc::Options,
    /// The store in use. None until one is opened or created.
    current: Option<ReplacedStore>,
    pub(crate) left: ReplacedStores,
}

/// A store that is kept alive by its users only.
struct ReplacedStore {
    number: u64,
    backend: Weak<dyn Backend>,
}

impl ReplacedStore {
    fn new(number: u64, backend: &Arc<dyn Backend>) -> ReplacedStore {
        ReplacedStore { number, backend: Arc::downgrade(backend) }
    }
}

impl Stores {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        layout: Layout,
        kind: BackendKind,
        options: mvcc::Options,
    ) -> Stores {
        let left = ReplacedStores {
            held: Arc::default(),
            removed: Arc::default(),
            kind: kind.clone(),
            layout: layout.clone(),
            disk: disk.clone(),
        };
        Stores { disk, layout, kind, options, current: None, left }
    }

    /// The number of the store in use.
    pub(crate) fn current_number(&self) -> Option<u64> {
        self.current.as_ref().map(|held| held.number)
    }

    pub(crate) fn kind(&self) -> &BackendKind {
        &self.kind
    }

    /// The newest index that any store has applied, by its meta value alone. A store that cannot be read has none.
    pub(crate) fn newest_applied_index(&self) -> Result<Option<u64>, StoreSetupError> {
        let dir = &self.layout.dir;
        if !self.disk.exists(dir).map_err(StoreSetupError::io(dir))? {
            return Ok(None);
        }
        let applied_index = |number| mvcc::applied_index(&self.meta_of(number)?);
        Ok(self.numbers()?.into_iter().filter_map(applied_index).max())
    }

    fn meta_of(&self, number: u64) -> Option<Bytes> {
        if matches!(self.kind, BackendKind::Files) {
            if !self.is_in_sled(number) {
                return FileBackend::read_meta(&*self.disk, &self.layout.store(number)).ok()?;
            }
            self.current_file().ok()?.filter(|(_, is_this_boot)| *is_this_boot)?;
        }
        self.open(number).ok()?.meta().ok()?
    }

    /// True for a store of version 0.1.0. sled is not given files that a reboot may have left incomplete.
    fn is_in_sled(&self, number: u64) -> bool {
        SledBackend::is_in(&*self.disk, &self.layout.store(number)).unwrap_or(false)
    }

    /// The number of the store that `CURRENT` names, and true if it was created since the host booted.
    fn current_file(&self) -> Result<Option<(u64, bool)>, StoreSetupError> {
        let path = self.layout.current();
        let io = StoreSetupError::io(&path);
        let Some(current) = Current::read(&*self.disk, &path).map_err(&io)? else {
            return Ok(None);
        };
        Ok(Some((current.store, current.boot_id == self.disk.boot_id().map_err(&io)?)))
    }

    /// Opens the store that `CURRENT` names, if it is of the given boot.
    pub(crate) fn open_current(&mut self, boot: Boot) -> Result<CurrentStore, StoreSetupError> {
        if matches!(self.kind, BackendKind::Memory) {
            return Ok(CurrentStore::None);
        }
        let Some((number, is_this_boot)) = self.current_file()? else {
            return Ok(CurrentStore::None);
        };
        match (boot, is_this_boot) {
            (Boot::This, true) => {}
            (Boot::This, false) => return Ok(CurrentStore::OtherBoot),
            (Boot::Earlier, false) if !self.is_in_sled(number) => {}
            (Boot::Earlier, _) => return Ok(CurrentStore::None),
        }
        if !self.numbers()?.contains(&number) {
            return Ok(CurrentStore::Missing);
        }
        Ok(match self.open(number) {
            Ok(backend) => {
                self.current = Some(ReplacedStore::new(number, &backend));
                CurrentStore::Open(backend)
            }
            Err(error) => CurrentStore::Unreadable(error),
        })
    }

    /// Stops using the current store. The caller must have dropped its backend.
    pub(crate) fn forget_current(&mut self) {
        self.current = None;
    }

    /// Creates a new, empty store. It is not yet the current one.
    pub(crate) fn create(&mut self) -> Result<(u64, Arc<dyn Backend>), StoreSetupError> {
        let current = self.current_number();
        let newest = self.numbers()?.into_iter().max().max(current);
        let number = newest.map_or(1, |newest| newest + 1);
        let opened = self.open(number);
        if opened.is_err() {
            // A store that fails to open can leave its directory behind. The next attempt uses the next number.
            let _ = self.remove(number);
        }
        Ok((number, opened?))
    }

    /// Makes a store the current one. Durable on return. The previous store is deleted once nothing holds it any more.
    pub(crate) fn switch_to(
        &mut self,
        number: u64,
        backend: &Arc<dyn Backend>,
    ) -> Result<(), StoreSetupError> {
        self.name_current(number)?;
        self.left.held.lock().extend(self.current.replace(ReplacedStore::new(number, backend)));
        Ok(())
    }

    /// Writes `CURRENT`: this store is in use, and holds what this boot reads from it. Durable on return.
    pub(crate) fn name_current(&self, number: u64) -> Result<(), StoreSetupError> {
        if matches!(self.kind, BackendKind::Memory) {
            return Ok(());
        }
        let path = self.layout.current();
        let io = StoreSetupError::io(&path);
        let current = Current { store: number, boot_id: self.disk.boot_id().map_err(&io)? };
        current.write(&*self.disk, &path).map_err(&io)
    }

    /// Deletes every store but the current one and frees all of their disk space. Call it only while no other store is
    /// in use and no client waits for the disk.
    pub(crate) fn remove_others(&mut self) -> Result<(), StoreSetupError> {
        let current = self.current_number();
        for number in self.numbers()? {
            if Some(number) != current {
                self.remove(number)?;
            }
        }
        while self.left.free_piece() {}
        Ok(())
    }

    /// Deletes a store that was created but will not be used.
    pub(crate) fn remove(&self, number: u64) -> Result<(), StoreSetupError> {
        self.left.remove(number)
    }

    pub(crate) fn open(&self, number: u64) -> Result<Arc<dyn Backend>, mvcc::BackendError> {
        match &self.kind {
            BackendKind::Files => {
                let (dir, disk) = (self.layout.store(number), self.disk.clone());
                if !SledBackend::is_in(&*disk, &dir)? {
                    return Ok(Arc::new(FileBackend::open(disk, &dir)?));
                }
                // sled's cache only saves reading a page again when a value is added to it.
                let cache_bytes = self.options.block_cache_bytes / 2;
                Ok(Arc::new(SledBackend::with_cache(&dir, cache_bytes)?))
            }
            BackendKind::Memory => Ok(Arc::new(MemBackend::new())),
            BackendKind::Kept(kept) => Ok(kept.open(number)),
        }
    }

    pub(crate) fn numbers(&self) -> Result<Vec<u64>, StoreSetupError> {
        match &self.kind {
            BackendKind::Files => {
                let dir = &self.layout.dir;
                let names = self.disk.list(dir).map_err(StoreSetupError::io(dir))?;
                Ok(names.iter().filter_map(|name| Layout::store_number(name)).collect())
            }
            BackendKind::Memory => Ok(Vec::new()),
            BackendKind::Kept(kept) => Ok(kept.numbers()),
        }
    }
}
