//! The choice of a storage backend, which programs written for earlier versions make. There is only one store now.

#![allow(
    deprecated,
    reason = "programs written for 0.1.0 and 0.2.0 take these types from the machine"
)]

use std::ops::Deref;

use kvorum_machine as machine;

/// A storage backend of earlier versions. It has no effect: the store is in files on the member's disk, which
/// [`Builder::in_memory`](crate::Builder::in_memory) keeps in memory.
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

impl From<machine::BackendKind> for BackendKind {
    fn from(kind: machine::BackendKind) -> BackendKind {
        match kind {
            machine::BackendKind::Files => BackendKind::Files,
            machine::BackendKind::Memory => BackendKind::Memory,
            machine::BackendKind::Kept(_) => BackendKind::Kept(KeptStores),
        }
    }
}

/// The content of [`BackendKind::Kept`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct KeptStores;

impl Deref for KeptStores {
    type Target = machine::KeptStores;

    fn deref(&self) -> &machine::KeptStores {
        &machine::KeptStores
    }
}
