//! A member that is started on an etcd's data directory.
//!
//! Without `--import-etcd-data` it refuses, and names the command that converts the data. With it, the data is converted
//! within the directory, which may be a mount point:
//!
//! | step | `member` | `member.new` | `member.etcd` |
//! |---|---|---|---|
//! | before | etcd's | | |
//! | converted | etcd's | complete | |
//! | etcd's data set aside | | complete | etcd's |
//! | done | kvorum's | | etcd's |
//!
//! A start that finds the third state goes on from there, whatever its flags.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Founding, InitialMember};
use kvorum_disk::Disk;
use kvorum_etcd_data::{EtcdData, ReadOptions, database_in};
use kvorum_types::MemberId;
use tracing::{info, warn};

use super::migrate::{convert, marks, members_flag, open, shown};
use super::source::Source;
use super::{MEMBER, NEW};
use crate::builder::Builder;
use crate::config::{Config, InitialCluster, ServerUrl, identity};

/// The directory of the etcd's data after it was converted.
const KEPT: &str = "member.etcd";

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
        /// The data directory.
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
    /// The directory for the log has that of an etcd.
    #[error(
        "{0} has the log of an etcd: name another --wal-dir, or convert its data with `kvorum migrate --from DIR \
         --from-wal-dir {0} --data-dir NEW`"
    )]
    EtcdLog(PathBuf),
    /// The original data could not be kept under its name.
    #[error("{0} exists already: move it away, or remove it if it is no longer needed")]
    KeptExists(PathBuf),
    /// The log is in a directory of its own.
    #[error(
        "--import-etcd-data works without --wal-dir only: use `kvorum migrate --from {data_dir} --from-wal-dir \
         {wal_dir} --data-dir NEW`"
    )]
    WalDir {
        /// The data directory.
        data_dir: PathBuf,
        /// The directory of the log.
        wal_dir: PathBuf,
    },
    /// The data has several members, and this one is not among them.
    #[error(
        "{0}: its members do not include the one that wrote it: start with --force-new-cluster"
    )]
    NotAMember(PathBuf),
    /// A learner has no place in the members of a new cluster.
    #[error(
        "{0}: member {1:?} is a learner: promote or remove it in etcd, or start with --force-new-cluster"
    )]
    Learner(PathBuf, String),
    /// The data could not be read or converted.
    #[error("cannot take over the data of an etcd: {0}")]
    Failed(String),
    /// A directory could not be read or renamed.
    #[error("{path}: {source}")]
    Io {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

/// Refuses directories that an etcd has left. Changes nothing in them, not even a lock.
pub(crate) fn refuse(
    config: &Config,
    disk: &Arc<dyn Disk>,
    wal_dir: &Path,
) -> Result<(), ImportError> {
    let dir = &config.data_dir;
    let io = |source| ImportError::Io { path: dir.clone(), source };
    let has_database =
        |dir: &Path| database_in(&**disk, dir).map(|found| found.is_some()).map_err(io);
    if is_ours(&**disk, wal_dir) {
        return Ok(());
    }
    if has_database(dir)? {
        let (dir, has_wal_dir) = (dir.clone(), config.wal_dir.is_some());
        return Err(ImportError::EtcdData { has_wal_dir, dir, command: migrate_command(config) });
    }
    let default = |suffix: &str| PathBuf::from(format!("{}.{suffix}", config.name));
    let is_new = !disk.exists(&dir.join(MEMBER)).map_err(io)?;
    if is_new && *dir == default("kvorum") && has_database(&default("etcd"))? {
        return Err(ImportError::DefaultDir(default("etcd")));
    }
    // A log directory of its own that does not exist yet cannot be listed.
    let names = disk.list(wal_dir).unwrap_or_default();
    match names.iter().any(|name| is_log_of_etcd(name)) {
        true => Err(ImportError::EtcdLog(wal_dir.to_owned())),
        false => Ok(()),
    }
}

/// True if a kvorum has used the log. Version 0.1.0 started on an etcd's data, with a log of its own beside etcd's.
fn is_ours(disk: &dyn Disk, wal_dir: &Path) -> bool {
    kvorum_wal::is_unused(disk, wal_dir).is_ok_and(|is_unused| !is_unused)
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
fn migrate_command(config: &Config) -> String {
    let Config { name, initial_cluster, initial_advertise_peer_urls: own_urls, .. } = config;
    let texts = |urls: &[ServerUrl]| -> Vec<String> {
        urls.iter().map(|url| url.as_str().to_owned()).collect()
    };
    let mut command = format!("kvorum migrate --from {}", config.data_dir.display());
    if let Some(wal_dir) = &config.wal_dir {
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
    if config.initial_cluster_token != "etcd-cluster" {
        command += &format!(" --initial-cluster-token {}", config.initial_cluster_token);
    }
    command
}

/// Finishes an interrupted conversion, or converts the data directory if that is wanted and an etcd has left it. Without the
/// wish, [`refuse`] has looked at the directories before.
pub(crate) fn take_over(
    Builder { config, import_etcd_data, .. }: &Builder,
    disk: &Arc<dyn Disk>,
    wal_dir: &Path,
) -> Result<(), ImportError> {
    let dir = &config.data_dir;
    let io = |source| ImportError::Io { path: dir.clone(), source };
    let exists = |name: &str| disk.exists(&dir.join(name)).map_err(io);
    if exists(KEPT)? && exists(NEW)? && !exists(MEMBER)? {
        info!(data_dir = %dir.display(), "finishing an interrupted conversion of etcd's data");
        return disk.rename(&dir.join(NEW), &dir.join(MEMBER)).map_err(io);
    }
    if !import_etcd_data {
        return Ok(());
    }
    if is_ours(&**disk, wal_dir) || database_in(&**disk, dir).map_err(io)?.is_none() {
        return refuse(config, disk, wal_dir);
    }
    if let Some(wal_dir) = config.wal_dir.clone() {
        return Err(ImportError::WalDir { data_dir: dir.clone(), wal_dir });
    }
    if exists(KEPT)? {
        return Err(ImportError::KeptExists(dir.join(KEPT)));
    }
    info!(data_dir = %dir.display(), "converting the data of an etcd");
    let (data, _guard) =
        open(disk.clone(), dir, &ReadOptions::default()).map_err(ImportError::Failed)?;
    let founding = founding(config, &data)?;
    let source = Source(data);
    convert(disk, &source, dir, founding)
        .map_err(|error| ImportError::Failed(shown(&error, dir)))?;
    disk.rename(&dir.join(MEMBER), &dir.join(KEPT)).map_err(io)?;
    disk.rename(&dir.join(NEW), &dir.join(MEMBER)).map_err(io)?;
    info!(
        revision = source.0.revision(),
        compact_revision = source.0.compact_revision(),
        leases = source.0.leases().len(),
        original = %dir.join(KEPT).display(),
        "converted the data of an etcd"
    );
    if source.0.is_corrupt() {
        warn!(
            "the data has the alarm CORRUPT, so this cluster takes no writes: another one may have taken over from the etcd; \
             if not, end the alarm with `kvorumctl alarm disarm`"
        );
    }
    Ok(())
}

/// The members of the new cluster: those of the etcd's, or this one alone if the operator says so.
fn founding(config: &Config, data: &EtcdData) -> Result<Founding, ImportError> {
    let dir = || config.data_dir.clone();
    let own = data.member().unwrap_or_default();
    let known = data.members().get(&own.0);
    if known.is_none() && !config.force_new_cluster {
        return Err(ImportError::NotAMember(dir()));
    }
    let alone = || {
        let urls = config.initial_advertise_peer_urls.iter().map(|url| url.as_str().to_owned());
        vec![InitialMember { id: own, name: config.name.clone(), peer_urls: urls.collect() }]
    };
    let members = match config.force_new_cluster {
        true => alone(),
        false => {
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
        }
    };
    let ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
    let mut marks = marks(data).map_err(ImportError::Failed)?;
    if !config.force_new_cluster {
        marks.push(data.members_fingerprint());
    }
    Ok(Founding {
        cluster: identity::restored_cluster_id(identity::cluster_id(&ids), &marks),
        member: own,
        members,
        bump_revision: 0,
        mark_compacted: false,
    })
}
