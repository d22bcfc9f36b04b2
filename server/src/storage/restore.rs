//! The ids, the errors and the progress lines that all restores and conversions have in common.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kvorum_consensus::{Bootstrap, BootstrapError};
use kvorum_disk::is_out_of_space;
use kvorum_etcd_data::DataError;
use kvorum_machine::InitialState;
use kvorum_wal::OpenError;
use parking_lot::Mutex;

use crate::config::{MemberConfig, identity};

/// The time between two lines about the progress of a restore.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Throttles the progress lines of a restore. A short restore has none.
pub(crate) struct ProgressLines {
    last_at: Mutex<Instant>,
}

impl ProgressLines {
    pub(crate) fn start() -> ProgressLines {
        ProgressLines { last_at: Mutex::new(Instant::now()) }
    }

    /// True if a line is due. The next one is then due after another interval.
    pub(crate) fn take_turn(&self) -> bool {
        let mut last_at = self.last_at.lock();
        let is_due = last_at.elapsed() >= PROGRESS_INTERVAL;
        if is_due {
            *last_at = Instant::now();
        }
        is_due
    }
}

/// A text such as `120 of 480 MiB (25%)`.
pub(crate) fn describe_progress(done_bytes: u64, all_bytes: u64) -> String {
    let percent = done_bytes.saturating_mul(100).checked_div(all_bytes).unwrap_or(0);
    format!("{} of {} MiB ({percent}%)", done_bytes >> 20, all_bytes >> 20)
}

/// The reason why no member was made from a backup, or from the data of an etcd.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("data-dir {:?} not empty or could not be read", .0.display().to_string())]
    DataDirInUse(PathBuf),
    #[error("wal-dir {:?} exists, and is not empty", .0.display().to_string())]
    WalDirExists(PathBuf),
    #[error("cannot write to {0}: {1}")]
    Unwritable(PathBuf, io::Error),
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0}: an etcd is running on this data: stop it first")]
    EtcdRunning(PathBuf),
    #[error("{0}. `etcdutl hashkv FILE` changes a file in this way; --skip-hash-check accepts it")]
    WrongDigest(DataError),
    #[error(transparent)]
    EtcdData(#[from] DataError),
    #[error(
        "the disk of {0} is full: free some space, or choose another --data-dir, and run this again ({1})"
    )]
    DiskFull(PathBuf, BootstrapError),
    #[error(transparent)]
    Bootstrap(BootstrapError),
}

impl RestoreError {
    /// The error for a member that could not be written to `data_dir`.
    pub(crate) fn of_bootstrap(error: BootstrapError, data_dir: &Path) -> RestoreError {
        let is_full = match &error {
            BootstrapError::Write(source) | BootstrapError::Log(OpenError::Io { source, .. }) => {
                is_out_of_space(source.kind())
            }
            BootstrapError::Checkpoint(error) => error.is_out_of_space(),
            BootstrapError::Log(_) | BootstrapError::NotAMember => false,
        };
        match is_full {
            true => RestoreError::DiskFull(data_dir.to_owned(), error),
            false => RestoreError::Bootstrap(error),
        }
    }
}

/// The time of the last change in a backup file, in seconds since the Unix epoch. A file does not say when it was saved.
pub(crate) fn last_change_seconds(state: &dyn InitialState) -> Option<u64> {
    state.time_marks().last().map(|mark| mark.seconds).filter(|seconds| *seconds > 0)
}

/// The members of a new cluster, for operators.
pub(crate) fn names(bootstrap: &Bootstrap) -> String {
    let members = bootstrap.members.iter();
    let names: Vec<String> = members
        .map(|member| format!("{}={} ({})", member.name, member.peer_urls.join(","), member.id))
        .collect();
    names.join(", ")
}

/// Ids and members of the new cluster. `marks` identify the restored state, so that members restored from different
/// backups, or with different settings, get different cluster ids.
pub(crate) fn bootstrap(config: &MemberConfig, marks: &[u64]) -> Bootstrap {
    let configured = config.bootstrap.identity(&config.name);
    Bootstrap {
        cluster: identity::restored_cluster_id(configured.cluster, marks),
        member: configured.member,
        members: configured.initial_members,
        bump_revision: 0,
        mark_compacted: false,
        is_attempt: false,
    }
}
