//! `kvorum snapshot restore`: creates the data directory of one member of a new cluster from a backup, in kvorum's format or
//! in etcd's.

use std::sync::Arc;

use kvorum_consensus::Bootstrap;
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::ReadOptions;
use kvorum_machine::{BackupChain, BackupCheck, BackupSummary, InitialState};

use super::files::{BackupFiles, check};
use super::new_cluster::{self, Restored};
use super::progress::Progress;
use crate::cli::process::Failure;
use crate::config::RestoreArguments;
use crate::migration::conversion::Conversion;
use crate::migration::etcd_data::{self, Source};
use crate::migration::offline::report_alarm;
use crate::storage::restore::{last_change_seconds, names};
use crate::storage::staging::Staging;

/// Runs the subcommand.
pub(crate) fn run(settings: &RestoreArguments) -> Result<(), Failure> {
    settings.others.iter().chain([&settings.path]).try_for_each(|path| check("restore", path))?;
    restore(settings)
}

/// Creates the directories of a member from a backup. Everything is durable on return.
pub(crate) fn restore(settings: &RestoreArguments) -> Result<(), Failure> {
    let others = &settings.others[..];
    settings.member.check_bootstrap()?;
    let staging = Staging::begin(&settings.member)?;
    if others.is_empty() && etcd_data::is_database(&RealDisk::new(), &settings.path) {
        return restore_etcd_format(settings, staging);
    }
    let check = if settings.skip_hash_check { BackupCheck::NoDigest } else { BackupCheck::Digest };
    let disk = RealDisk::new();
    let files = BackupFiles::find(&disk, &[others, std::slice::from_ref(&settings.path)].concat())?;
    // Each file is read once for its digest, once for a check of every block, and once for the copy.
    let progress = Progress::new(&files.all(), if settings.skip_hash_check { 2 } else { 3 });
    files.all().iter().for_each(|path| progress.say(&format!("verifying {}", path.display())));
    let backup = BackupChain::verify(&progress, &files.earlier, &files.last, check)?;
    let marks = marks(settings, &backup.summary());
    let described =
        install(settings, staging, &backup, &marks, last_change_seconds(&backup), &progress)?;
    drop(progress);
    let summary = backup.summary();
    errln!("restored {}", files.last.display());
    if let Some(full) = files.earlier.first() {
        errln!("  backup     {} and {}", full.display(), increments(backup.increment_count()));
    }
    err!("{described}");
    if settings.prefixes.is_empty() {
        errln!("  changes    {}, leases {}", summary.change_count, summary.lease_count);
    }
    Ok(())
}

/// Restores a state, as [`new_cluster::restore`] does. Returns lines that describe the member.
pub(crate) fn install(
    settings: &RestoreArguments,
    staging: Staging,
    state: &dyn InitialState,
    marks: &[u64],
    seconds: Option<u64>,
    progress: &Progress,
) -> Result<String, Failure> {
    progress.say(&format!("restoring into {}", settings.member.storage.data_dir.display()));
    let Restored { bootstrap, revision, state } =
        new_cluster::restore(settings, staging, state, marks, seconds)?;
    let Bootstrap { cluster, member, .. } = bootstrap;
    Ok(format!(
        "  member     {} {member}\n  cluster    {cluster} of {}\n  revision   {revision}\n{state}",
        settings.member.name,
        names(&bootstrap)
    ))
}

fn increments(count: usize) -> String {
    format!("{count} increment{}", if count == 1 { "" } else { "s" })
}

/// Numbers that identify the restored state.
fn marks(settings: &RestoreArguments, backup: &BackupSummary) -> [u64; 7] {
    let BackupSummary { hash, revision, compact_revision, change_count, lease_count, .. } = *backup;
    [
        hash.into(),
        revision.cast_unsigned(),
        compact_revision.cast_unsigned(),
        change_count,
        lease_count,
        settings.bump_revision,
        settings.mark_compacted.into(),
    ]
}

/// Restores a backup in etcd's format as `kvorum snapshot restore` does with one in kvorum's.
fn restore_etcd_format(settings: &RestoreArguments, staging: Staging) -> Result<(), Failure> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let options = ReadOptions { any_digest: settings.skip_hash_check, ..ReadOptions::default() };
    let (data, _guard) = etcd_data::open(disk, &settings.path, &options)?;
    if data.digest().is_none() && !settings.skip_hash_check {
        return Err("snapshot missing hash but --skip-hash-check=false".into());
    }
    let bump = [settings.bump_revision, settings.mark_compacted.into()];
    let marks: Vec<u64> = etcd_data::marks(&data)?.into_iter().chain(bump).collect();
    let source = Source(data);
    let restored =
        new_cluster::restore(settings, staging, &Conversion::new(&source), &marks, None)?;
    errln!("restored {}, a backup in etcd's format", settings.path.display());
    errln!("  member     {}", settings.member.name);
    errln!("  cluster    {}", names(&restored.bootstrap));
    errln!("  revision   {}", restored.revision);
    if settings.prefixes.is_empty() {
        errln!("  leases     {}", source.0.leases().len());
    }
    err!("{}", restored.state);
    report_alarm(&source.0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::increments;

    #[test]
    fn one_increment_is_not_many() {
        assert_eq!([1, 2].map(increments), ["1 increment", "2 increments"]);
    }
}
