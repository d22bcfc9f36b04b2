//! `kvorum snapshot restore`: creates the data directory of one member of a new cluster from a backup.

use std::sync::Arc;

use kvorum_consensus::{Founding, found};
use kvorum_disk::{Disk, RealDisk};
use kvorum_machine::{BackupChain, BackupCheck, BackupSummary};

use super::files::BackupFiles;
use super::progress::Progress;
use crate::config::RestoreArguments;
use crate::member::etcd_data;
use crate::migration::new_cluster::{bootstrap, bumped_revision, dirs, names};

/// Creates the directories of a member from a backup. Everything is durable on return.
/// After an error the operator must remove the incomplete directories, as with etcdutl.
pub(crate) fn run(settings: &RestoreArguments) -> Result<(), String> {
    let others = &settings.others[..];
    settings.member.check_bootstrap().map_err(|error| error.to_string())?;
    if others.is_empty() && etcd_data::is_database(&RealDisk::new(), &settings.path) {
        return crate::migration::offline::restore(settings);
    }
    let (data_dir, wal_dir) = dirs(settings)?;
    let check = if settings.skip_hash_check { BackupCheck::NoDigest } else { BackupCheck::Digest };
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let files =
        BackupFiles::find(&*disk, &[others, std::slice::from_ref(&settings.path)].concat())?;
    // Each file is read once for its digest, once for a check of every block, and once for the copy.
    let progress = Progress::new(&files.all(), if settings.skip_hash_check { 2 } else { 3 });
    files.all().iter().for_each(|path| progress.say(&format!("verifying {}", path.display())));
    let backup = BackupChain::verify(&progress, &files.earlier, &files.last, check);
    let backup = backup.map_err(|error| error.to_string())?;
    let revision = bumped_revision(backup.summary().revision, settings.bump_revision)?;
    let bootstrap = Founding {
        bump_revision: settings.bump_revision,
        mark_compacted: settings.mark_compacted,
        ..bootstrap(&settings.member, &marks(settings, &backup.summary()))
    };
    let (cluster, member) = (bootstrap.cluster, bootstrap.member);
    let names = names(&bootstrap);
    progress.say(&format!("restoring into {}", data_dir.display()));
    found(disk, &data_dir.join("member"), &wal_dir, Default::default(), &backup, bootstrap)
        .map_err(|error| error.to_string())?;
    drop(progress);
    let summary = backup.summary();
    eprintln!("restored {}", files.last.display());
    if let Some(full) = files.earlier.first() {
        eprintln!("  backup     {} and {}", full.display(), increments(backup.increment_count()));
    }
    eprintln!("  member     {} {member}", settings.member.name);
    eprintln!("  cluster    {cluster} of {names}");
    eprintln!("  revision   {revision}");
    eprintln!("  changes    {}, leases {}", summary.change_count, summary.lease_count);
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::increments;

    #[test]
    fn one_increment_is_not_many() {
        assert_eq!([1, 2].map(increments), ["1 increment", "2 increments"]);
    }
}
