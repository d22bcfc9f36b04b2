//! Errors of the memory settings.

use std::path::PathBuf;

use kvorum_heap::{HeapError, ProfileError};

use super::effective::MemorySettingsError;
use super::file::SettingsFileError;

/// Error of the memory management.
#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    /// An invalid value; nothing was changed.
    #[error(transparent)]
    Rules(#[from] MemorySettingsError),
    /// Settings to be persisted would prevent the next start; nothing was changed.
    #[error("these settings, once persisted, would prevent the next start with its flags: {0}")]
    NextStart(MemorySettingsError),
    /// Persisted settings conflict with the flags.
    #[error(
        "{path} conflicts with the flags: {source}; it was written by `kvorumctl heap ... --persist`: remove it to \
         start without the persisted settings"
    )]
    Kept {
        /// The settings file.
        path: PathBuf,
        /// The conflict.
        source: MemorySettingsError,
    },
    /// An invalid combination of settings; nothing was changed.
    #[error("{0}")]
    Request(&'static str),
    /// The allocator refused or failed.
    #[error(transparent)]
    Heap(#[from] HeapError),
    /// The settings file is damaged or cannot be read.
    #[error(transparent)]
    File(#[from] SettingsFileError),
    /// Settings to be persisted could not be written; nothing was changed.
    #[error("cannot write the settings file, nothing was changed: {0}")]
    NotPersisted(std::io::Error),
    /// A change failed, and the settings file could not be restored. The running settings were not changed.
    #[error(
        "{failed}; the running settings are unchanged, but {path} may hold the new ones for the next start, and cannot \
         be restored: {source}"
    )]
    KeptInDoubt {
        /// The first error.
        failed: String,
        /// The settings file.
        path: PathBuf,
        /// The reason why the file cannot be restored.
        source: std::io::Error,
    },
    /// No profile is available.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// A profile could not be written.
    #[error("cannot write a profile to the data directory: {0}")]
    ProfileFile(std::io::Error),
    /// The monitor's thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}
