//! Errors of a member's start, and errors that stop a running member.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use kvorum_types::MemberId;

use super::join::JoinError;
use crate::config::ConfigError;
use crate::net::error::ListenError;
use crate::storage::dirs::DirsError;

/// Error of a start. Nothing of the member is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No data directory was given.
    #[error("no data directory is set: call data_dir or in_memory")]
    NoDataDir,
    /// The data directory cannot be used, or could not be created.
    #[error("cannot use {path}: {source}")]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The data directory holds the data of an etcd, which may not or cannot be converted.
    #[error("cannot use {path}: {source}")]
    EtcdData {
        /// The data directory.
        path: PathBuf,
        /// The reason.
        source: Box<dyn Error + Send + Sync>,
    },
    /// A file that a setting names cannot be used: a key, a secret, a password, or the audit log.
    #[error("cannot use {path}: {source}")]
    SettingFile {
        /// The file.
        path: PathBuf,
        /// The I/O error, or what is wrong with the content.
        source: io::Error,
    },
    /// `--witness-url` names no location, or the credentials for that location are unusable.
    #[error("cannot use --witness-url: {0}")]
    WitnessUrl(#[source] Box<dyn Error + Send + Sync>),
    /// A setting for backups is invalid: a location, its credentials, or the keys for encryption.
    #[error("cannot use {flag}: {source}")]
    BackupSetting {
        /// The setting's flag, such as `--backup-url`.
        flag: &'static str,
        /// The reason.
        source: Box<dyn Error + Send + Sync>,
    },
    /// Another process uses the data directory.
    #[error(transparent)]
    Locked(#[from] kvorum_disk::LockError),
    /// A socket could not be opened.
    #[error("cannot listen on {url}: {source}")]
    Listen {
        /// The URL to listen on.
        url: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The member cannot join the running cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The log or the state could not be opened.
    #[error(transparent)]
    Member(#[from] kvorum_consensus::StartError),
    /// This member's data differs from other members' data.
    #[error("found data inconsistency with peers: {}", id_list(others))]
    Corrupt {
        /// The ids of the members that hold different data.
        others: Vec<MemberId>,
    },
    /// The memory settings are invalid or cannot be read.
    #[error(transparent)]
    Memory(#[from] crate::limits::memory::MemoryError),
    /// A thread or a runtime could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// The member panicked during its start, which is a bug.
    #[error("the member panicked while it started")]
    Panicked,
}

impl From<ListenError> for StartError {
    fn from(ListenError { url, source }: ListenError) -> StartError {
        StartError::Listen { url, source }
    }
}

/// Error that stopped a running member. Writes acknowledged before it are safe; none is acknowledged after it.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FatalError {
    /// Raft, the log or the member's data failed.
    #[error(transparent)]
    Member(#[from] kvorum_consensus::FatalError),
    /// The member's core thread panicked, which is a bug.
    #[error("the member's core thread panicked")]
    Panicked,
}

impl FatalError {
    /// True when the member stopped because it was removed from the cluster. Nothing is wrong with it, but it cannot
    /// rejoin under its id.
    pub fn is_removed(&self) -> bool {
        matches!(self, FatalError::Member(kvorum_consensus::FatalError::Removed))
    }

    /// True when a member with autopilot only has to be started again. It then joins under a new id.
    pub fn is_cured_by_restart(&self) -> bool {
        matches!(self, FatalError::Member(error) if kvorum_consensus::is_cured_by_restart(error))
    }
}

impl StartError {
    /// True when the member does not start because it was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        matches!(self, StartError::Member(kvorum_consensus::StartError::Removed))
    }
}

impl From<DirsError> for StartError {
    fn from(error: DirsError) -> StartError {
        match error {
            DirsError::Create { path, source } => StartError::DataDir { path, source },
            DirsError::Lock(error) => StartError::Locked(error),
        }
    }
}

/// The error for a directory of the member that it cannot use.
pub(crate) fn unusable(path: &Path) -> impl Fn(io::Error) -> StartError {
    |source| StartError::DataDir { path: path.to_owned(), source }
}

/// The error for a file that a setting names.
pub(crate) fn unusable_file(path: &Path) -> impl Fn(io::Error) -> StartError {
    |source| StartError::SettingFile { path: path.to_owned(), source }
}

fn id_list(ids: &[MemberId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
