//! `kvorum snapshot restore` of a backup in etcd's format.

use std::sync::Arc;

use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::ReadOptions;

use super::new_cluster;
use crate::cli::process::Failure;
use crate::config::RestoreArguments;
use crate::member::etcd_data::{Source, marks, open};
use crate::member::restore::names;
use crate::member::staging::Staging;
use crate::migration::conversion::Conversion;
use crate::migration::offline::report_alarm;

/// Restores a backup in etcd's format as `kvorum snapshot restore` does with one in kvorum's.
pub(crate) fn restore(settings: &RestoreArguments, staging: Staging) -> Result<(), Failure> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let options = ReadOptions { any_digest: settings.skip_hash_check, ..ReadOptions::default() };
    let (data, _guard) = open(disk, &settings.path, &options)?;
    if data.digest().is_none() && !settings.skip_hash_check {
        return Err("snapshot missing hash but --skip-hash-check=false".into());
    }
    let bump = [settings.bump_revision, settings.mark_compacted.into()];
    let marks: Vec<u64> = marks(&data)?.into_iter().chain(bump).collect();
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
