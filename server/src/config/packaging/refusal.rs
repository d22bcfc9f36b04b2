//! The refusals of the image and the Debian package, which keep a member without data from bootstrapping a cluster.

use std::path::{Path, PathBuf};

use crate::config::error::ConfigError;
use crate::config::etcd_only::has_data;
use crate::config::flags::settings::{Diagnostics, Settings};
use crate::config::model::storage;

/// The name under which a conversion keeps etcd's data.
pub(super) const ORIGINAL: &str = "member.etcd";
/// The last sentence of each refusal to start empty.
const OVERRIDE: &str = "To start an empty cluster all the same, set KVORUM_ALLOW_EMPTY_START=true";

/// True if a directory has a member, one that is being written, or the original of one.
pub(super) fn is_data_dir(dir: &Path) -> bool {
    ["member", "member.new", ORIGINAL].iter().any(|name| dir.join(name).is_dir())
}

/// Refuses a member that would start an empty cluster, if `find_obstacle` has a reason. It gets the member's data directory.
///
/// A member that joins a cluster or restores one is not empty afterwards, so it starts. An autopilot may do either, so it is only
/// prevented from bootstrapping: a member whose disk was replaced still returns to its cluster by itself.
pub(super) fn refuse_empty(
    settings: &mut Settings,
    diagnostics: &mut Diagnostics,
    find_obstacle: impl FnOnce(&Path) -> Option<PackagingError>,
) -> Result<(), PackagingError> {
    let data_dir = storage::data_dir(settings, settings.text("name").unwrap_or("default"));
    let gets_data = settings.text("initial-cluster-state") == Some("existing")
        || settings.text("restore-from").is_some()
        || data_dir.join("member.new").exists();
    if gets_data || settings.switch("allow-empty-start")? || has_data(settings) {
        return Ok(());
    }
    let Some(obstacle) = find_obstacle(&data_dir) else { return Ok(()) };
    if !settings.switch("autopilot")? {
        return Err(obstacle);
    }
    settings.remove("initial-cluster-state");
    settings.imply("initial-cluster-state", "existing");
    diagnostics.warnings.push(format!("this member only joins a running cluster: {obstacle}"));
    Ok(())
}

/// The reason why a member does not start in place of an etcd.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum PackagingError {
    /// A setting that the packaging reads has an invalid value.
    #[error(transparent)]
    Value(#[from] ConfigError),
    /// The member has no data, and the host has or had an etcd.
    #[error(
        "this member has no data, and {} shows that this host has an etcd. To take its data over, run `sudo kvorum \
         replace-etcd`. {OVERRIDE} in /etc/default/kvorum",
        .0.display()
    )]
    EtcdOnHost(PathBuf),
    /// The member has no data, and a volume has a data directory.
    #[error(
        "{} has no data, but {found} is a data directory. To serve it, set ETCD_DATA_DIR or --data-dir to {found}. {OVERRIDE}",
        .own.display(),
        found = .found.display()
    )]
    OtherData {
        /// The member's data directory.
        own: PathBuf,
        /// The directory with data.
        found: PathBuf,
    },
    /// The member has no data, and its directory has the original of an earlier conversion.
    #[error(
        "this member has no data, but {} has that of etcd from before a conversion. Move the missing `member` back, or rename \
         this directory to `member` to convert it again, without the writes since. {OVERRIDE}",
        .0.display()
    )]
    OnlyOriginal(PathBuf),
    /// No data directory is named, and two of the usual paths have data.
    #[error(
        "both {} and {} are data directories: name the right one in ETCD_DATA_DIR or --data-dir",
        .0.display(),
        .1.display()
    )]
    TwoDataDirs(PathBuf, PathBuf),
    /// The member has no data, and a variable asks Bitnami's scripts to restore a backup.
    #[error(
        "this member has no data, and {0} asks for a restore, which only Bitnami's scripts make. Run `etcdutl snapshot restore \
         FILE --data-dir DIR` in this image first. {OVERRIDE}"
    )]
    RestoreRequested(&'static str),
    /// Bitnami's variables ask for a password, and it is missing or empty.
    #[error(
        "ALLOW_NONE_AUTHENTICATION is not yes, and there is no password or an empty one: set ETCD_ROOT_PASSWORD, or ALLOW_NONE_AUTHENTICATION=yes"
    )]
    NoPassword,
    /// A variable from which Bitnami's scripts write a configuration file.
    #[error("{0} is read only by Bitnami's scripts: leave out CFG_, or mount a configuration file")]
    GeneratedConfig(String),
    /// A variable names a file with the value of another variable, and the file cannot be read.
    #[error("cannot read the file of {variable}: {reason}")]
    UnreadableFile {
        /// The variable, whose name ends in `_FILE`.
        variable: String,
        /// The error of the system.
        reason: String,
    },
}
