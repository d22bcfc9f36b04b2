//! `kvorum snapshot salvage`: writes a backup of what is left in the data directory of a member that does not start.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use kvorum_consensus::last_wal_dir;
use kvorum_disk::{Disk, DiskLock, LockError, RealDisk};
use kvorum_machine::RejectedState;
use kvorum_machine::salvage::{Losses, REGRANTED_TTL, SalvageError, Salvaged};
use kvorum_wal::{Remains, inspect};
use tempfile::TempDir;

use crate::cli::process::Failure;
use crate::storage::backup_file::write_backup;
use crate::storage::dirs::LOCK;

/// Write a backup of what is left of a member that does not start
#[derive(Args, Debug)]
pub(in crate::cli) struct Salvage {
    /// The data directory of the stopped member
    data_dir: PathBuf,
    /// The backup file to write
    file: PathBuf,
    /// The directory of the member's log, if the log has moved since the member last ran
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

impl Salvage {
    /// Writes the backup, and prints a report to standard output.
    pub(super) fn run(&self) -> Result<(), Failure> {
        salvage(&self.data_dir, self.wal_dir.clone(), &self.file)
    }
}

fn salvage(data_dir: &Path, wal_dir: Option<PathBuf>, path: &Path) -> Result<(), Failure> {
    let member_dir = data_dir.join("member");
    if !member_dir.is_dir() {
        return Err(
            format!("{} is no data directory: it has no `member`", data_dir.display()).into()
        );
    }
    if path.exists() {
        return Err(format!("{} exists: name a new file", path.display()).into());
    }
    let disk = RealDisk::new();
    let wal_dir = wal_dir.map_or_else(|| last_wal_dir(&disk, &member_dir), Ok);
    let wal_dir = wal_dir.map_err(|error| format!("{}: {error}", member_dir.display()))?;
    let _lock = lock_out_member(&disk, data_dir)?;
    // The scratch directory is on the disk of the backup, which is renamed out of it.
    let beside = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let scratch = TempDir::with_prefix_in("kvorum-salvage-", beside)
        .map_err(|error| format!("cannot write to {}: {error}", beside.display()))?;
    let mut log = Remains::read(&disk, &wal_dir)?;
    // Nothing in the scratch directory has to survive a crash.
    let unsynced = Arc::new(RealDisk::without_sync());
    let salvaged = kvorum_consensus::salvage(unsynced, &member_dir, scratch.path(), &mut log);
    let mut salvaged = salvaged.map_err(|error| {
        let SalvageError::NothingLeft(rejected) = &error else { return error.to_string() };
        format!(
            "{error}\n{}",
            corruption_lines(rejected, log_corruption(&disk, &wal_dir)).trim_end()
        )
    })?;
    let written = write_backup(&disk, &mut salvaged.backup, &scratch.path().join("backup"), path);
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    out!("{}", report(path, &salvaged, &log, log_corruption(&disk, &wal_dir)));
    Ok(())
}

/// Keeps the member from starting meanwhile, and refuses one that runs. A directory that cannot be locked, as on a
/// read-only mount, is read without the lock.
fn lock_out_member(disk: &RealDisk, data_dir: &Path) -> Result<Option<Box<dyn DiskLock>>, Failure> {
    let file = data_dir.join(LOCK);
    match file.exists().then(|| disk.lock(&file)) {
        Some(Err(held @ LockError::Held { .. })) => {
            Err(format!("{held}: stop it, or save a backup with `kvorumctl snapshot save`").into())
        }
        locked => Ok(locked.and_then(Result::ok)),
    }
}

/// The first corruption in the log, or its incomplete end. None if the log is whole.
fn log_corruption(disk: &RealDisk, wal_dir: &Path) -> Option<String> {
    match inspect::verify(disk, wal_dir) {
        Err(error) => Some(error.to_string()),
        Ok(summary) => summary.torn.map(|torn| {
            format!("log segment {} is unreadable from offset {} on", torn.segment, torn.offset)
        }),
    }
}

fn corruption_lines(rejected: &[RejectedState], log_corruption: Option<String>) -> String {
    let corruption = log_corruption.into_iter().chain(rejected.iter().map(ToString::to_string));
    corruption.map(|corruption| format!("  damaged    {corruption}\n")).collect()
}

fn report(
    path: &Path,
    salvaged: &Salvaged,
    log: &Remains,
    log_corruption: Option<String>,
) -> String {
    let Salvaged { backup, origin, position, rejected, .. } = salvaged;
    let mut text = format!(
        "salvaged revision {} into {}\n  source     {origin}, and the log up to entry {}\n",
        backup.revision(),
        path.display(),
        position.index
    );
    let mut missing = missing(salvaged, log, log_corruption.is_some());
    text += &corruption_lines(rejected, log_corruption);
    if missing.is_empty() {
        missing.push("nothing that this member had".to_owned());
    }
    for missing in missing {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  missing    {missing}");
    }
    text
}

/// The parts of the member's data that the backup lacks, or may lack.
fn missing(salvaged: &Salvaged, log: &Remains, is_log_corrupt: bool) -> Vec<String> {
    let Salvaged { position, losses, .. } = salvaged;
    let Losses { changes, has_lost_leases_and_users, regranted_count } = losses;
    let mut missing = Vec::new();
    let last = log.last_index().unwrap_or_default();
    if last > position.index {
        missing.push(format!("the writes in log entries {} to {last}", position.index + 1));
    }
    if !log.is_end_known() && (is_log_corrupt || last < position.index) {
        let last = last.max(position.index);
        missing.push(format!("any writes after log entry {last}: the log's end is not known"));
    }
    for lost in &changes.emptied {
        let key = lost.key.escape_ascii();
        let revision = lost.revision.main;
        missing.push(format!("the value of key \"{key}\" at revision {revision}: it is empty"));
    }
    if changes.dropped_count > 0 {
        missing.push(format!(
            "changes of unknown keys ({}): these keys are as before them, and deleted ones may be back",
            changes.dropped_count
        ));
    }
    if *has_lost_leases_and_users {
        missing.push("the leases, users and roles of the checkpoint: check them, and `auth status`, after the restore".into());
    }
    if *regranted_count > 0 {
        missing.push(format!(
            "the grants of leases that have keys ({regranted_count}): they get a TTL of {REGRANTED_TTL} s"
        ));
    }
    missing
}
