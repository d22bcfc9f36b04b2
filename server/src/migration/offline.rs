//! `kvorum migrate` from the data directory or a backup of an etcd.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::{EtcdData, ReadOptions};

use super::conversion::Conversion;
use crate::config::MemberConfig;
use crate::migration::etcd_data::{
    Source, compare_members, marks, members_flag, nested_data_dir, open,
};
use crate::storage::restore::{bootstrap, names};
use crate::storage::staging::Staging;

/// The consequence of an alarm CORRUPT in the data of an etcd.
const IS_CORRUPT: &str = "the etcd took no writes, and neither does this cluster. Another one may have taken over from that etcd; if \
     not, end the alarm with `kvorumctl alarm disarm`";

/// The settings of a conversion.
#[derive(Clone, Debug)]
pub(crate) struct ConvertSettings {
    /// The data directory or the backup of an etcd.
    pub(crate) from: PathBuf,
    /// The directory of the etcd's log, if it is not in the data directory.
    pub(crate) from_wal_dir: Option<PathBuf>,
    /// Accepts a backup whose digest does not match its content.
    pub(crate) skip_hash_check: bool,
    /// True if the members of the new cluster were named.
    pub(crate) names_members: bool,
    /// Name, URLs and data directory of the new member.
    pub(crate) member: Box<MemberConfig>,
}

/// Creates the data directory of the new member.
pub(crate) fn run(settings: &ConvertSettings) -> Result<(), Box<dyn Error + Send + Sync>> {
    let ConvertSettings { from, from_wal_dir, member: config, .. } = settings;
    config.check_bootstrap()?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let data_dir = &config.storage.data_dir;
    let staging = Staging::begin_in(data_dir, None)?;
    check_source(from, from_wal_dir.as_deref())?;
    let options =
        ReadOptions { log_dir: from_wal_dir.as_deref(), any_digest: settings.skip_hash_check };
    let (data, _guard) = open(disk, from, &options)?;
    if !settings.names_members {
        check_alone(&data, from)?;
    }
    errln!("reading {}", data.path().display());
    let bootstrap = bootstrap(config, &marks(&data)?);
    let members = names(&bootstrap);
    let source = Source(data);
    staging.finish(&Conversion::new(&source), bootstrap)?;
    errln!("migrated {}", from.display());
    errln!("  into       {}", data_dir.display());
    errln!("  member     {}", config.name);
    errln!("  cluster    {members}");
    if source.0.member().is_some()
        && let Some(difference) = compare_members(&source.0, &config.bootstrap.initial_cluster)
        && !difference.only_in_data.is_empty()
    {
        errln!("  left out   {}: in the etcd, not in this cluster", difference.only_in_data);
    }
    report(&source.0);
    Ok(())
}

fn report(data: &EtcdData) {
    let compacted = match data.compact_revision() {
        ..=0 => "never compacted".to_owned(),
        revision => format!("compacted at {revision}"),
    };
    errln!("  revision   {}, {compacted}", data.revision());
    errln!("  leases     {}", data.leases().len());
    report_alarm(data);
}

pub(crate) fn report_alarm(data: &EtcdData) {
    if data.is_corrupt() {
        errln!("  alarm      CORRUPT: {IS_CORRUPT}");
    }
}

/// Refuses the data directory of a member that was not alone. Without their names the members of the new cluster would
/// not find each other, and each would serve alone.
fn check_alone(data: &EtcdData, from: &Path) -> Result<(), String> {
    let members = data.members();
    if data.member().is_none() || members.len() <= 1 {
        return Ok(());
    }
    let members = members.values().map(|member| (member.name.as_str(), member.peer_urls.clone()));
    Err(format!(
        "{} is of one of several members: name those of the new cluster, also if there is only one. For the same members add \
         --initial-cluster {}",
        from.display(),
        members_flag(members)
    ))
}

/// Refuses the parent of a data directory, and a part of one: the last writes may stand only in its log.
fn check_source(from: &Path, log_dir: Option<&Path>) -> Result<(), String> {
    if !from.join("member").exists()
        && let Some(nested) = nested_data_dir(&RealDisk::new(), from)
    {
        return Err(format!(
            "{} is not a data directory, but has one: use --from {}",
            from.display(),
            nested.display()
        ));
    }
    if log_dir.is_none() && from.join("member/snap").is_dir() && !from.join("member/wal").exists() {
        return Err(format!(
            "{} has no log: name the directory that etcd had as --wal-dir with --from-wal-dir",
            from.display()
        ));
    }
    // The path may be relative to the directory of the file.
    let database = from.canonicalize().unwrap_or_default();
    match database.ancestors().nth(3) {
        Some(dir) if database.ends_with("member/snap/db") && dir.join("member/wal").exists() => {
            Err(format!(
                "{} is a part of a data directory, and the last writes may be missing: use --from {}",
                from.display(),
                dir.display()
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_data_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (snap, wal) = (dir.path().join("member/snap"), dir.path().join("member/wal"));
        std::fs::create_dir_all(&snap).unwrap();
        let database = snap.join("db");
        std::fs::write(&database, "").unwrap();
        // A copy without a log may be all that is left.
        assert_eq!(check_source(&database, None), Ok(()));
        assert!(check_source(dir.path(), None).unwrap_err().contains("--from-wal-dir"));
        assert_eq!(check_source(dir.path(), Some(&wal)), Ok(()));
        std::fs::create_dir(wal).unwrap();
        assert_eq!(check_source(dir.path(), None), Ok(()));
        assert!(check_source(&database, None).unwrap_err().contains("use --from /"));
    }

    #[test]
    fn the_parent_of_a_data_directory_is_refused_with_the_right_path() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("default/member")).unwrap();
        assert!(check_source(dir.path(), None).unwrap_err().ends_with("/default"));
    }
}
