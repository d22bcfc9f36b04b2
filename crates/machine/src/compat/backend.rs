//! The choice of a storage backend. Every choice gives the one store, in segments on the member's disk.

use std::sync::Arc;

use kvorum_mvcc::Backend;

/// A storage backend of earlier versions.
#[deprecated(note = "there is one store")]
#[derive(Clone, Debug)]
pub enum BackendKind {
    /// Files in a directory.
    Files,
    /// Memory only.
    Memory,
    /// Memory that outlives the member.
    Kept(KeptStores),
}

impl BackendKind {
    /// The name of [`BackendKind::Files`] in version 0.1.0.
    #[doc(hidden)]
    #[allow(non_upper_case_globals, reason = "programs written for 0.1.0 use it as a variant")]
    pub const Sled: BackendKind = BackendKind::Files;
}

/// Stores in memory that outlive a member. It stays empty, because members keep their data on their disks.
#[deprecated(note = "give the member a `Disk` that outlives it")]
#[derive(Clone, Debug, Default)]
pub struct KeptStores;

impl KeptStores {
    /// Starts without a store.
    pub fn new(_make: impl Fn() -> Arc<dyn Backend> + Send + Sync + 'static) -> KeptStores {
        KeptStores
    }

    /// The numbers of the existing stores: none.
    pub fn numbers(&self) -> Vec<u64> {
        Vec::new()
    }

    /// The store with the highest number: none.
    pub fn newest(&self) -> Option<Arc<dyn Backend>> {
        None
    }

    /// Has no effect, since no store has a number.
    pub fn remove(&self, _number: u64) {}
}
