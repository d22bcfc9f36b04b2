//! `kvorum migrate`, and `kvorum snapshot restore` of a backup in etcd's format.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use kvorum_consensus::{FoundError, Founding, found};
use kvorum_disk::{Disk, RealDisk, is_out_of_space};
use kvorum_etcd_data::{DataError, EtcdData, ReadOptions, database_in};
use kvorum_machine::InitialState;

use super::lock::DatabaseLock;
use super::members::compare;
use super::progress::WithProgress;
use super::source::Source;
use super::{MEMBER, NEW};
use crate::config::{ConvertArguments, RestoreArguments};
use crate::founding::{bumped_revision, dirs, founding, names};

/// The consequence of an alarm CORRUPT in the data of an etcd.
const IS_CORRUPT: &str = "the etcd took no writes, and neither does this cluster. Another one may have taken over from that etcd; if \
     not, end the alarm with `kvorumctl alarm disarm`";

/// Runs `kvorum migrate`.
pub(crate) fn run(settings: &ConvertArguments) -> ExitCode {
    match migrate(settings) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn migrate(settings: &ConvertArguments) -> Result<(), String> {
    let ConvertArguments { from, from_wal_dir, member: config, .. } = settings;
    config.check_bootstrap().map_err(|error| error.to_string())?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let data_dir = &config.storage.data_dir;
    check_target(&*disk, data_dir)?;
    check_source(from, from_wal_dir.as_deref())?;
    let options =
        ReadOptions { log_dir: from_wal_dir.as_deref(), any_digest: settings.skip_hash_check };
    let (data, _guard) = open(disk.clone(), from, &options)?;
    if !settings.names_members {
        check_alone(&data, from)?;
    }
    eprintln!("reading {}", data.path().display());
    let founding = founding(config, &marks(&data)?);
    let members = names(&founding);
    let source = Source(data);
    convert(&disk, &WithProgress::new(&source), data_dir, founding)
        .map_err(|error| shown(&error, data_dir))?;
    disk.rename(&data_dir.join(NEW), &data_dir.join(MEMBER))
        .map_err(|error| format!("{}: {error}", data_dir.display()))?;
    eprintln!("migrated {}", from.display());
    eprintln!("  into       {}", data_dir.display());
    eprintln!("  member     {}", config.name);
    eprintln!("  cluster    {members}");
    if source.0.member().is_some()
        && let Some(difference) = compare(&source.0, &config.bootstrap.initial_cluster)
        && !difference.only_in_data.is_empty()
    {
        eprintln!("  left out   {}: in the etcd, not in this cluster", difference.only_in_data);
    }
    report(&source.0);
    Ok(())
}

fn report(data: &EtcdData) {
    let compacted = match data.compact_revision() {
        ..=0 => "never compacted".to_owned(),
        revision => format!("compacted at {revision}"),
    };
    eprintln!("  revision   {}, {compacted}", data.revision());
    report_leases_and_alarm(data);
}

fn report_leases_and_alarm(data: &EtcdData) {
    eprintln!("  leases     {}", data.leases().len());
    if data.is_corrupt() {
        eprintln!("  alarm      CORRUPT: {IS_CORRUPT}");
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

/// The value of `--initial-cluster` for members with these peer URLs.
pub(super) fn members_flag<'a>(members: impl Iterator<Item = (&'a str, Vec<String>)>) -> String {
    let pairs =
        members.flat_map(|(name, urls)| urls.into_iter().map(move |url| format!("{name}={url}")));
    pairs.collect::<Vec<_>>().join(",")
}

/// Restores a backup in etcd's format as `kvorum snapshot restore` does with one in kvorum's.
pub(crate) fn restore(settings: &RestoreArguments) -> Result<(), String> {
    let (data_dir, wal_dir) = dirs(settings)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let options = ReadOptions { any_digest: settings.skip_hash_check, ..ReadOptions::default() };
    let (data, _guard) = open(disk.clone(), &settings.path, &options)?;
    if data.digest().is_none() && !settings.skip_hash_check {
        return Err("snapshot missing hash but --skip-hash-check=false".to_owned());
    }
    let revision = bumped_revision(data.revision(), settings.bump_revision)?;
    let bump = [settings.bump_revision, settings.mark_compacted.into()];
    let marks: Vec<u64> = marks(&data)?.into_iter().chain(bump).collect();
    let founding = Founding {
        bump_revision: settings.bump_revision,
        mark_compacted: settings.mark_compacted,
        ..founding(&settings.member, &marks)
    };
    let members = names(&founding);
    let source = Source(data);
    let member_dir = data_dir.join(MEMBER);
    found(disk, &member_dir, &wal_dir, Default::default(), &WithProgress::new(&source), founding)
        .map_err(|error| shown(&error, &data_dir))?;
    eprintln!("restored {}, a backup in etcd's format", settings.path.display());
    eprintln!("  member     {}", settings.member.name);
    eprintln!("  cluster    {members}");
    eprintln!("  revision   {revision}");
    report_leases_and_alarm(&source.0);
    Ok(())
}

/// Opens the data of an etcd, and keeps that etcd from being started meanwhile.
pub(super) fn open(
    disk: Arc<dyn Disk>,
    from: &Path,
    options: &ReadOptions<'_>,
) -> Result<(EtcdData, DatabaseLock), String> {
    let database = database_in(&*disk, from).ok().flatten();
    let database: PathBuf = database.unwrap_or_else(|| from.to_owned());
    let guard = DatabaseLock::take(&database).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            format!("{}: an etcd is running on this data: stop it first", from.display())
        }
        _ => format!("{}: {error}", from.display()),
    })?;
    let data = EtcdData::open_with(disk, from, options).map_err(|error| match error {
        DataError::Digest { .. } => format!(
            "{error}. `etcdutl hashkv FILE` changes a file in this way; --skip-hash-check accepts it"
        ),
        error => error.to_string(),
    })?;
    Ok((data, guard))
}

/// Writes the files of the new member, durably, to a directory beside its final one.
pub(super) fn convert(
    disk: &Arc<dyn Disk>,
    source: &dyn InitialState,
    data_dir: &Path,
    founding: Founding,
) -> Result<(), FoundError> {
    convert_with_log(disk, source, data_dir, None, founding)
}

/// Like [`convert`]. With `new_log` the log goes to that directory, whose content is replaced.
pub(super) fn convert_with_log(
    disk: &Arc<dyn Disk>,
    source: &dyn InitialState,
    data_dir: &Path,
    new_log: Option<&Path>,
    founding: Founding,
) -> Result<(), FoundError> {
    let new = data_dir.join(NEW);
    let new_log = new_log.map_or_else(|| new.join("wal"), Path::to_owned);
    for dir in [&new, &new_log] {
        if disk.exists(dir)? {
            disk.remove_dir_all(dir)?;
        }
    }
    disk.create_dir_all(&new)?;
    found(disk.clone(), &new, &new_log, Default::default(), source, founding)
}

/// The text of a failed conversion. A full disk is named as such.
pub(super) fn shown(error: &FoundError, data_dir: &Path) -> String {
    let is_full = match error {
        FoundError::Write(error) => is_out_of_space(error.kind()),
        FoundError::Checkpoint(error) => error.is_out_of_space(),
        FoundError::Log(kvorum_wal::OpenError::Io { source, .. }) => is_out_of_space(source.kind()),
        FoundError::Log(_) | FoundError::NotAMember => false,
    };
    match is_full {
        true => format!(
            "the disk of {} is full: free some space, or choose another --data-dir, and run this again ({error})",
            data_dir.display()
        ),
        false => error.to_string(),
    }
}

/// Numbers that identify the data: equal for members that hold the same, and for copies of one backup.
pub(super) fn marks(data: &EtcdData) -> Result<Vec<u64>, String> {
    let content = match data.digest().as_ref().and_then(|digest| digest.first_chunk()) {
        Some(digest) => u64::from_le_bytes(*digest),
        None => data.fingerprint().map_err(|error| error.to_string())?,
    };
    Ok(vec![
        content,
        data.revision().cast_unsigned(),
        data.compact_revision().cast_unsigned(),
        data.leases().len() as u64,
    ])
}

/// The new data directory may hold nothing but what an interrupted migration has left.
fn check_target(disk: &dyn Disk, data_dir: &Path) -> Result<(), String> {
    let names = match disk.exists(data_dir) {
        Ok(false) => return Ok(()),
        Ok(true) => disk.list(data_dir),
        Err(error) => Err(error),
    };
    let is_free = names.is_ok_and(|names| names.iter().all(|name| name == NEW));
    match is_free {
        true => Ok(()),
        false => {
            let shown = data_dir.display().to_string();
            Err(format!("data-dir {shown:?} not empty or could not be read"))
        }
    }
}

/// Refuses a part of a data directory: the last writes may stand only in its log.
fn check_source(from: &Path, log_dir: Option<&Path>) -> Result<(), String> {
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
}
