//! A member that is started on an etcd's data directory.
//!
//! Without `--import-etcd-data` it refuses, and names the command that converts the data. A directory that
//! `etcdutl snapshot restore` has just made needs no flag: no etcd has served from it, so none is replaced by accident.
//!
//! The data is converted within the directory, which may be a mount point:
//!
//! | step | `member` | `member.new` | `member.etcd` |
//! |---|---|---|---|
//! | before | etcd's | | |
//! | converted | etcd's | complete | |
//! | etcd's data set aside | | complete | etcd's |
//! | done | kvorum's | | etcd's |
//!
//! A start that finds the third state resumes from there, with or without the flag. A restored log with a directory of its
//! own is replaced in that state: `LOG` becomes `LOG.etcd`, and `LOG.kvorum-new` becomes `LOG`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, InitialMember};
use kvorum_disk::Disk;
use kvorum_etcd_data::{EtcdData, ReadOptions, database_in, is_just_restored};
use kvorum_types::MemberId;
use tracing::{info, warn};

use super::convert::{Difference, compare_members, convert, marks, members_flag, open};
use super::source::Source;
use crate::config::{DEFAULT_TOKEN, InitialCluster, MemberConfig, ServerUrl, identity};
use crate::storage::dirs::{MEMBER, NEW, RETAINED, free_name};
use crate::storage::restore::RestoreError;

/// The reason why a member does not start on an etcd's data directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    /// The data directory belongs to an etcd.
    #[error(
        "{dir} is the data directory of an etcd. To convert it into a new directory: `{command}`{}",
        if *.has_wal_dir { "" } else {
            ". To convert it here, and keep the original beside it: start with --import-etcd-data"
        }
    )]
    EtcdData {
        /// True if the log has a directory of its own, so that the data cannot be converted in place.
        has_wal_dir: bool,
        dir: PathBuf,
        /// The command that converts it.
        command: String,
    },
    /// No data directory was chosen, and an etcd has left one under its own default name.
    #[error(
        "{0} is the data directory of an etcd: to convert it, start with --data-dir {0} --import-etcd-data; to begin an \
         empty cluster, name another --data-dir"
    )]
    DefaultDir(PathBuf),
    /// No data directory was chosen, and the one with etcd's default name has been converted.
    #[error(
        "{0} has the data that was imported from etcd: to serve it, start with --data-dir {0}; to begin an empty \
         cluster, name another --data-dir"
    )]
    ConvertedDefaultDir(PathBuf),
    /// The data directory is empty, and one of its subdirectories is a data directory.
    #[error(
        "{0} is a data directory, and this member would start empty beside it: name it in --data-dir, or move it away"
    )]
    Nested(PathBuf),
    /// The data would be converted without the flag, and another member could still accept writes.
    #[error(
        "the member at {0} still runs etcd, which kvorum cannot join. etcd's data is unchanged. Stop the clients and then all members, \
         and start kvorum on each: this member's data lacks the writes that the others accept meanwhile"
    )]
    PeerRunsEtcd(String),
    /// The data would be converted without the flag, and clients have used the v2 API.
    #[error(
        "{0} has keys of the v2 API, which kvorum lacks. etcd's data is unchanged. Move their clients to the v3 API first. To convert \
         the data without these keys, set KVORUM_IMPORT_ETCD_DATA=true"
    )]
    V2Keys(PathBuf),
    /// The directory for the log has that of an etcd.
    #[error(
        "{0} has the log of an etcd: name another --wal-dir, or convert its data with `kvorum migrate --from DIR \
         --from-wal-dir {0} --data-dir NEW`"
    )]
    EtcdLog(PathBuf),
    /// The member's files are incomplete.
    #[error(
        "a restore or a migration into this directory has not finished: repeat its command; to start without its data, \
         remove {0}"
    )]
    Unfinished(PathBuf),
    /// The original data could not be retained under its name.
    #[error("{0} exists already: move it away, or remove it if it is no longer needed")]
    RetainedExists(PathBuf),
    /// The log is in a directory of its own.
    #[error(
        "--import-etcd-data works without --wal-dir only: use `kvorum migrate --from {data_dir} --from-wal-dir \
         {wal_dir} --data-dir NEW`"
    )]
    WalDir { data_dir: PathBuf, wal_dir: PathBuf },
    /// The data has several members, and this one is not among them.
    #[error(
        "{0}: its members do not include the one that wrote it: start with --force-new-cluster"
    )]
    NotAMember(PathBuf),
    /// Only the database names the members, and nothing confirms them.
    #[error(
        "{dir}: cannot read the members from etcd's snapshot and log ({cause}), and those in its database differ from \
         --initial-cluster: start with --force-new-cluster, or with --initial-cluster {members} if those are right"
    )]
    UnconfirmedMembers {
        dir: PathBuf,
        /// The error of the snapshot or the log.
        cause: String,
        /// The members in the database, as a value of `--initial-cluster`.
        members: String,
    },
    /// A learner cannot be one of the members of a new cluster.
    #[error(
        "{0}: member {1:?} is a learner: promote or remove it in etcd, or start with --force-new-cluster"
    )]
    Learner(PathBuf, String),
    /// The data could not be read or converted.
    #[error("cannot take over the data of an etcd: {0}")]
    Failed(#[from] RestoreError),
    /// A directory could not be read or renamed.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

/// Refuses a data directory whose member is still being written, or whose writer was interrupted.
pub(crate) fn refuse_unfinished(disk: &dyn Disk, data_dir: &Path) -> Result<(), ImportError> {
    // The lock of the data directory reports one that cannot be read.
    let exists = |name: &str| disk.exists(&data_dir.join(name)).unwrap_or(false);
    match exists(NEW) && !exists(MEMBER) && !exists(RETAINED) {
        true => Err(ImportError::Unfinished(data_dir.join(NEW))),
        false => Ok(()),
    }
}

/// Refuses directories that an etcd has left. Changes nothing in them, not even a lock.
pub(crate) fn refuse(
    config: &MemberConfig,
    disk: &Arc<dyn Disk>,
    wal_dir: &Path,
) -> Result<(), ImportError> {
    let dir = &config.storage.data_dir;
    let io = |source| ImportError::Io { path: dir.clone(), source };
    let has_database =
        |dir: &Path| database_in(&**disk, dir).map(|found| found.is_some()).map_err(io);
    if is_ours(&**disk, wal_dir)? || is_interrupted(&**disk, dir).map_err(io)? {
        return Ok(());
    }
    if has_database(dir)? {
        if is_restored(&**disk, wal_dir) {
            return Ok(());
        }
        let dir = dir.clone();
        let has_wal_dir = config.storage.wal_dir.is_some();
        return Err(ImportError::EtcdData { has_wal_dir, dir, command: migrate_command(config) });
    }
    // The default directories of etcd and kvorum differ. An empty cluster must not begin beside the data.
    let default = |suffix: &str| PathBuf::from(format!("{}.{suffix}", config.name));
    let is_new = !disk.exists(&dir.join(MEMBER)).map_err(io)?;
    if is_new && let Some(nested) = nested_data_dir(&**disk, dir) {
        return Err(ImportError::Nested(nested));
    }
    if is_new && *dir == default("kvorum") {
        let etcds = default("etcd");
        if has_database(&etcds)? {
            return Err(ImportError::DefaultDir(etcds));
        }
        if disk.exists(&etcds.join(RETAINED)).unwrap_or(false) {
            return Err(ImportError::ConvertedDefaultDir(etcds));
        }
    }
    // A log directory of its own that does not exist yet cannot be listed.
    let names = disk.list(wal_dir).unwrap_or_default();
    match names.iter().any(|name| is_log_of_etcd(name)) {
        true => Err(ImportError::EtcdLog(wal_dir.to_owned())),
        false => Ok(()),
    }
}

/// A subdirectory that is the data directory of an etcd or a kvorum, as `default` is in Debian's `/var/lib/etcd`.
pub(crate) fn nested_data_dir(disk: &dyn Disk, dir: &Path) -> Option<PathBuf> {
    let mut children = disk.list(dir).unwrap_or_default().into_iter().map(|name| dir.join(name));
    children.find(|child| disk.exists(&child.join(MEMBER)).unwrap_or(false))
}

/// True if a kvorum has used the log. Version 0.1.0 started on an etcd's data, with a log of its own beside etcd's.
pub(super) fn is_ours(disk: &dyn Disk, wal_dir: &Path) -> Result<bool, ImportError> {
    match kvorum_wal::is_unused(disk, wal_dir) {
        Ok(is_unused) => Ok(!is_unused),
        Err(kvorum_wal::OpenError::Io { path, source }) => Err(ImportError::Io { path, source }),
        // Only kvorum's files are read. The start reports their corruption.
        Err(_) => Ok(true),
    }
}

/// True if `etcdutl snapshot restore` has just written the log. One that cannot be read needs the flag, and the conversion
/// then reports the error.
fn is_restored(disk: &dyn Disk, wal_dir: &Path) -> bool {
    is_just_restored(disk, wal_dir).unwrap_or(false)
}

/// True if a conversion has set etcd's data aside, and has not put its own in place.
fn is_interrupted(disk: &dyn Disk, data_dir: &Path) -> io::Result<bool> {
    let exists = |name: &str| match disk.exists(&data_dir.join(name)) {
        // The lock of the data directory reports that it is a file.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found,
    };
    Ok(exists(RETAINED)? && exists(NEW)? && !exists(MEMBER)?)
}

/// True for the names of etcd's log files: two numbers of 16 hexadecimal digits.
fn is_log_of_etcd(name: &str) -> bool {
    let is_number =
        |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let numbers = name.strip_suffix(".wal").and_then(|name| name.split_once('-'));
    numbers.is_some_and(|(first, second)| is_number(first) && is_number(second))
}

/// The command that converts the data directory for a member with these settings. Without `--initial-cluster` it names no
/// members: the command itself then asks for them, if the etcd had several.
fn migrate_command(config: &MemberConfig) -> String {
    let name = &config.name;
    let initial_cluster = &config.bootstrap.initial_cluster;
    let own_urls = &config.network.initial_advertise_peer_urls;
    let texts = |urls: &[ServerUrl]| -> Vec<String> {
        urls.iter().map(|url| url.as_str().to_owned()).collect()
    };
    let mut command = format!("kvorum migrate --from {}", config.storage.data_dir.display());
    if let Some(wal_dir) = &config.storage.wal_dir {
        command += &format!(" --from-wal-dir {}", wal_dir.display());
    }
    command += " --data-dir NEW";
    if name != "default" {
        command += &format!(" --name {name}");
    }
    if *own_urls != [ServerUrl::http("localhost", 2380)] {
        command += &format!(" --initial-advertise-peer-urls {}", texts(own_urls).join(","));
    }
    let has_members = initial_cluster.members().next().is_some();
    if has_members && *initial_cluster != InitialCluster::of_one(name, own_urls.clone()) {
        let members = initial_cluster.members().map(|(name, urls)| (name, texts(urls)));
        command += &format!(" --initial-cluster {}", members_flag(members));
    }
    if config.bootstrap.initial_cluster_token != DEFAULT_TOKEN {
        // The command goes to the log, which must not have the token.
        command += " --initial-cluster-token TOKEN";
    }
    command
}

/// Finishes an interrupted conversion, or converts the data directory of an etcd if the flag is set or it was just restored.
/// Without the flag, [`refuse`] has looked at the directories before.
pub(crate) fn take_over(
    config: &MemberConfig,
    disk: &Arc<dyn Disk>,
    wal_dir: &Path,
) -> Result<(), ImportError> {
    let dir = &config.storage.data_dir;
    let io = |source| ImportError::Io { path: dir.clone(), source };
    let member_dir = dir.join(MEMBER);
    let separate_log = (wal_dir != member_dir.join("wal")).then_some(wal_dir);

    // Checked first: without `member`, the checks below would take the directory for an empty one.
    if is_interrupted(&**disk, dir).map_err(io)? {
        info!(data_dir = %dir.display(), "finishing an interrupted conversion of etcd's data");
        return put_in_place(&**disk, dir, separate_log).map_err(io);
    }

    // There is nothing to convert if the directory has no database of an etcd, or already holds a kvorum. If a conversion
    // was requested and the member would start empty, look for etcd's data nearby, and warn.
    let has_database = database_in(&**disk, dir).map_err(io)?.is_some();
    if !has_database || is_ours(&**disk, wal_dir)? {
        if config.bootstrap.import_etcd_data && !is_ours(&**disk, wal_dir)? {
            refuse(config, disk, wal_dir)?;
            if !config.bootstrap.is_import_implied {
                warn!(
                    data_dir = %dir.display(),
                    "--import-etcd-data found no data of an etcd: this member starts empty; check --data-dir"
                );
            }
        }
        return Ok(());
    }

    // etcd's data is converted only on request, or if it was just restored from a snapshot. Only restored data may have a
    // separate log directory, and that must be outside `member`, which is renamed below.
    let is_restored = is_restored(&**disk, wal_dir);
    if !config.bootstrap.import_etcd_data && !is_restored {
        return refuse(config, disk, wal_dir);
    }
    if separate_log.is_some() && (!is_restored || wal_dir.starts_with(&member_dir)) {
        return Err(ImportError::WalDir { data_dir: dir.clone(), wal_dir: wal_dir.to_owned() });
    }

    // Choose the name under which etcd's data is retained. Only restored data may take a second name: a runbook may move a
    // restored `member` into a directory that was converted before.
    let retained = free_name(&**disk, &dir.join(RETAINED)).map_err(io)?;
    if !is_restored && retained != dir.join(RETAINED) {
        return Err(ImportError::RetainedExists(dir.join(RETAINED)));
    }

    // Write the new member beside etcd's data, which is only read.
    info!(data_dir = %dir.display(), is_restored, "converting the data of an etcd");
    let options = ReadOptions { log_dir: separate_log, ..ReadOptions::default() };
    let (data, _guard) = open(disk.clone(), dir, &options)?;
    let bootstrap = bootstrap_in_place(config, &data)?;
    let source = Source(data);
    let new_log = separate_log.map(new_log);
    convert(disk, &source, dir, new_log.as_deref(), bootstrap)?;

    // After this rename, a start that was interrupted only finishes the other renames.
    disk.rename(&member_dir, &retained).map_err(io)?;
    put_in_place(&**disk, dir, separate_log).map_err(io)?;
    report(&source.0, &retained);
    Ok(())
}

/// The directory for the converted log, until it replaces `wal_dir`.
fn new_log(wal_dir: &Path) -> PathBuf {
    wal_dir.with_added_extension("kvorum-new")
}

/// Gives the converted directories their names. It may be repeated after an interruption.
fn put_in_place(disk: &dyn Disk, data_dir: &Path, separate_log: Option<&Path>) -> io::Result<()> {
    if let Some(log) = separate_log
        && disk.exists(&new_log(log))?
    {
        if disk.exists(log)? {
            // Only etcd's log is set aside. Other files are back at their paths after the two renames.
            for name in disk.list(log)?.iter().filter(|name| !is_log_of_etcd(name)) {
                disk.rename(&log.join(name), &new_log(log).join(name))?;
            }
            disk.rename(log, &free_name(disk, &log.with_added_extension("etcd"))?)?;
        }
        disk.rename(&new_log(log), log)?;
    }
    disk.rename(&data_dir.join(NEW), &data_dir.join(MEMBER))
}

fn report(data: &EtcdData, retained: &Path) {
    info!(
        revision = data.revision(),
        compact_revision = data.compact_revision(),
        leases = data.leases().len(),
        original = %retained.display(),
        "converted the data of an etcd"
    );
    if data.is_corrupt() {
        warn!(
            "the data has the alarm CORRUPT, so this cluster accepts no writes: another one may have taken over from the etcd; \
             if not, end the alarm with `kvorumctl alarm disarm`"
        );
    }
}

/// Warns if the members in the data are not those of `--initial-cluster`, and refuses them if they may be stale too.
fn check_members(config: &MemberConfig, data: &EtcdData) -> Result<(), ImportError> {
    let Some(Difference { only_in_data, only_in_flag }) =
        compare_members(data, &config.bootstrap.initial_cluster)
    else {
        return Ok(());
    };
    if let Some(cause) = data.members_error() {
        let members = data.members().values();
        return Err(ImportError::UnconfirmedMembers {
            dir: config.storage.data_dir.clone(),
            cause: cause.to_string(),
            members: members_flag(members.map(|one| (one.name.as_str(), one.peer_urls.clone()))),
        });
    }
    warn!(
        member = %config.name,
        %only_in_data,
        %only_in_flag,
        "the members in etcd's data differ from --initial-cluster: using those of the data, as etcd does; remove any that \
         is gone with `kvorumctl member remove`"
    );
    Ok(())
}

/// The members of the new cluster: those of the etcd's, or this one alone if the operator says so.
pub(crate) fn bootstrap_in_place(
    config: &MemberConfig,
    data: &EtcdData,
) -> Result<Bootstrap, ImportError> {
    let dir = || config.storage.data_dir.clone();
    let own = data.member().unwrap_or_default();
    let members = if config.bootstrap.force_new_cluster {
        let urls = config.network.initial_advertise_peer_urls.iter();
        let peer_urls = urls.map(|url| url.as_str().to_owned()).collect();
        vec![InitialMember { id: own, name: config.name.clone(), peer_urls }]
    } else {
        check_members(config, data)?;
        if !data.members().contains_key(&own.0) {
            return Err(ImportError::NotAMember(dir()));
        }
        let all = data.members().values();
        if let Some(learner) = all.clone().find(|member| member.is_learner) {
            return Err(ImportError::Learner(dir(), learner.name.clone()));
        }
        all.map(|member| InitialMember {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
        })
        .collect()
    };
    // Members that convert different data get different cluster ids, and refuse each other.
    let ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
    let mut marks = marks(data)?;
    if !config.bootstrap.force_new_cluster {
        marks.push(data.members_fingerprint());
    }
    Ok(Bootstrap {
        cluster: identity::restored_cluster_id(identity::cluster_id(&ids), &marks),
        member: own,
        members,
        bump_revision: 0,
        mark_compacted: false,
        is_attempt: false,
    })
}
