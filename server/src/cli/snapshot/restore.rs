//! `kvorum snapshot restore`: creates the data directory of one member of a new cluster from a backup, in kvorum's format or
//! in etcd's.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, value_parser};
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::ReadOptions;
use kvorum_machine::{BackupChain, BackupCheck, BackupSummary};

use super::files::{BackupFiles, check};
use super::location;
use super::new_cluster::{self, RestoreSettings, install};
use super::output::SnapshotOutput;
use super::progress::Progress;
use super::selection::{Backup, BackupArguments, LocationRequest};
use crate::cli::argument_error::ArgumentError;
use crate::cli::new_member::NewMember;
use crate::cli::process::{Failure, exit_code};
use crate::cli::switch::EtcdSwitch;
use crate::migration::conversion::Conversion;
use crate::migration::etcd_data::{self, Source};
use crate::migration::offline::report_alarm;
use crate::storage::restore::{last_change_seconds, names};
use crate::storage::staging::Staging;

/// The largest `--bump-revision`. Half of the revisions, which are an `i64`, must stay available.
const BUMP_MAX: u64 = i64::MAX as u64 / 2;

/// Create the data directory of one member of a new cluster from a backup
#[derive(Args, Debug)]
pub(in crate::cli) struct Restore {
    #[command(flatten)]
    member: NewMember,
    /// The directory of the new member's log; by default inside its data directory
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
    /// Accept a file whose digest is missing or wrong
    #[arg(long, etcd_switch())]
    skip_hash_check: bool,
    /// Raise the revision by this much; needs --mark-compacted
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(..=BUMP_MAX))]
    bump_revision: Option<u64>,
    /// Mark all history up to the raised revision as compacted
    #[arg(long, etcd_switch())]
    mark_compacted: bool,
    /// Restore only the keys with this prefix; may be repeated
    #[arg(long = "prefix", value_name = "PREFIX", allow_hyphen_values = true, value_parser = prefix)]
    prefixes: Vec<String>,
    /// Make the restored cluster the current timeline of the location
    #[arg(long, etcd_switch())]
    as_successor: bool,
    #[command(flatten)]
    backup: BackupArguments,
    /// A flag of etcdutl that concerns only etcd's storage.
    #[arg(long = "initial-memory-map-size", hide = true)]
    _memory_map_size: Option<String>,
    /// A flag that all commands of etcdutl have. A restore has only one format.
    #[arg(short = 'w', long = "write-out", hide = true)]
    _format: Option<SnapshotOutput>,
}

impl Restore {
    pub(super) fn run(&self) -> Result<ExitCode, ArgumentError> {
        let (backup, settings) = self.settings()?;
        Ok(exit_code(match backup {
            Backup::Files(paths) => paths
                .iter()
                .try_for_each(|path| check("restore", path))
                .and_then(|()| restore_files(&paths, &settings)),
            Backup::Location(request) => {
                let request = LocationRequest { drops_history: settings.mark_compacted, ..request };
                location::restore(&request, &settings, self.as_successor)
            }
        }))
    }

    fn settings(&self) -> Result<(Backup, RestoreSettings), ArgumentError> {
        let backup = self.backup.backup()?;
        if self.as_successor && matches!(backup, Backup::Files(_)) {
            return Err(ArgumentError::Usage(
                "--as-successor needs the URL of a location, not a file",
            ));
        }
        if self.as_successor && !self.prefixes.is_empty() {
            return Err(ArgumentError::Usage(
                "a cluster with only some prefixes cannot be the successor: leave --as-successor out",
            ));
        }
        if self.bump_revision.is_some() != self.mark_compacted {
            let missing = if self.mark_compacted { "bump-revision" } else { "mark-compacted" };
            return Err(ArgumentError::MissingTogether { missing });
        }
        let settings = RestoreSettings {
            member: self.member.config(&self.wal_dir)?,
            skip_hash_check: self.skip_hash_check,
            bump_revision: self.bump_revision.unwrap_or(0),
            mark_compacted: self.mark_compacted,
            prefixes: self.prefixes.iter().cloned().collect(),
        };
        Ok((backup, settings))
    }
}

fn prefix(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("--prefix is empty: leave it out to restore all keys"),
        text => Ok(text.to_owned()),
    }
}

/// Creates the directories of a member from a backup. Everything is durable on return.
pub(super) fn restore_files(paths: &[PathBuf], settings: &RestoreSettings) -> Result<(), Failure> {
    settings.member.check_bootstrap()?;
    let staging = Staging::begin(&settings.member)?;
    if let [path] = paths
        && etcd_data::is_database(&RealDisk::new(), path)
    {
        return restore_etcd_format(path, settings, staging);
    }
    let check = if settings.skip_hash_check { BackupCheck::NoDigest } else { BackupCheck::Digest };
    let disk = RealDisk::new();
    let files = BackupFiles::find(&disk, paths)?;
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

fn increments(count: usize) -> String {
    format!("{count} increment{}", if count == 1 { "" } else { "s" })
}

/// Numbers that identify the restored state.
fn marks(settings: &RestoreSettings, backup: &BackupSummary) -> [u64; 7] {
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
fn restore_etcd_format(
    path: &Path,
    settings: &RestoreSettings,
    staging: Staging,
) -> Result<(), Failure> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let options = ReadOptions { any_digest: settings.skip_hash_check, ..ReadOptions::default() };
    let (data, _guard) = etcd_data::open(disk, path, &options)?;
    if data.digest().is_none() && !settings.skip_hash_check {
        return Err("snapshot missing hash but --skip-hash-check=false".into());
    }
    let bump = [settings.bump_revision, settings.mark_compacted.into()];
    let marks: Vec<u64> = etcd_data::marks(&data)?.into_iter().chain(bump).collect();
    let source = Source(data);
    let restored =
        new_cluster::restore(settings, staging, &Conversion::new(&source), &marks, None)?;
    errln!("restored {}, a backup in etcd's format", path.display());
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
    use super::*;
    use crate::cli::testing::parse;

    fn settings(line: &str) -> Result<RestoreSettings, ArgumentError> {
        parse::<Restore>(line).unwrap().settings().map(|(_, settings)| settings)
    }

    #[test]
    fn a_restore_takes_the_flags_of_a_member_and_its_own_in_any_order() {
        let line = "--name a b.db --initial-cluster a=http://1.2.3.4:1,b=http://1.2.3.5:1 --bump-revision 7 \
                    --initial-advertise-peer-urls=http://1.2.3.4:1 --mark-compacted --initial-cluster-token t --skip-hash-check";
        let settings = settings(line).unwrap();
        assert_eq!(settings.member.name, "a");
        assert_eq!(settings.member.storage.data_dir, PathBuf::from("a.kvorum"));
        assert_eq!(settings.member.bootstrap.initial_cluster_token, "t");
        assert!(settings.member.check_bootstrap().is_ok());
        assert!(settings.skip_hash_check && settings.mark_compacted);
        assert_eq!(settings.bump_revision, 7);
    }

    #[test]
    fn a_command_line_for_etcdutl_is_accepted() {
        for (line, skips_hash_check) in [
            ("--skip-hash-check b.db", true),
            ("b.db --skip-hash-check=true -wjson", true),
            ("b.db --skip-hash-check=false --initial-memory-map-size 1024", false),
        ] {
            assert_eq!(settings(line).unwrap().skip_hash_check, skips_hash_check, "{line}");
        }
    }

    #[test]
    fn contradicting_arguments_are_refused() {
        for (line, expected) in [
            ("f --bump-revision 7", "missing [mark-compacted]"),
            ("f --mark-compacted", "missing [bump-revision]"),
            ("f --as-successor", "not a file"),
            ("s3://b --as-successor --prefix a", "cannot be the successor"),
        ] {
            let refusal = settings(line).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{line}: {refusal}");
        }
        for line in [
            "f --bump-revision=-1 --mark-compacted",
            "f --bump-revision=4611686018427387904 --mark-compacted",
            "f --listen-client-urls http://1.2.3.4:1",
            "f --prefix=",
            "s3://b --yes",
        ] {
            assert!(parse::<Restore>(line).is_err(), "{line}");
        }
    }

    #[test]
    fn one_increment_is_not_many() {
        assert_eq!([1, 2].map(increments), ["1 increment", "2 increments"]);
    }
}
