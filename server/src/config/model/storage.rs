//! Settings of the data directory and the quota.

use std::path::{Path, PathBuf};

use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;
use crate::config::flags::units::parse_bytes;
use crate::config::program::Program;

/// Default quota, as in etcd.
const QUOTA_BACKEND_BYTES: u64 = 2 * 1024 * 1024 * 1024;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct StorageConfig {
    pub(crate) data_dir: PathBuf,
    /// `None`: the log is inside `data_dir`.
    pub(crate) wal_dir: Option<PathBuf>,
    pub(crate) unsafe_no_fsync: bool,
    /// `None`: no limit but the disk.
    pub(crate) quota_backend_bytes: Option<u64>,
    pub(crate) auto_disarm: bool,
    pub(crate) allows_volatile_data: bool,
}

impl Default for StorageConfig {
    fn default() -> StorageConfig {
        StorageConfig {
            data_dir: PathBuf::new(),
            wal_dir: None,
            unsafe_no_fsync: false,
            quota_backend_bytes: Some(QUOTA_BACKEND_BYTES),
            auto_disarm: false,
            // An embedding program chooses its directory itself, and often a temporary one.
            allows_volatile_data: true,
        }
    }
}

pub(crate) fn read(settings: &Settings, name: &str) -> Result<StorageConfig, ConfigError> {
    Ok(StorageConfig {
        data_dir: data_dir(settings, name),
        wal_dir: settings.text("wal-dir").map(PathBuf::from),
        unsafe_no_fsync: settings.switch("unsafe-no-fsync")?,
        quota_backend_bytes: quota(settings)?,
        auto_disarm: settings.switch("auto-disarm")?,
        allows_volatile_data: settings.switch("allow-volatile-data")?,
    })
}

pub(crate) fn data_dir(settings: &Settings, name: &str) -> PathBuf {
    let unset = || Program::of_process().data_dir(name, Path::exists);
    settings.text("data-dir").map_or_else(unset, PathBuf::from)
}

/// As in etcd, zero means the default quota, and a negative value means no limit.
fn quota(settings: &Settings) -> Result<Option<u64>, ConfigError> {
    let set = settings.read("quota-backend-bytes", |text| {
        text.parse().or_else(|_| i64::try_from(parse_bytes(text)?).map_err(|_| BadValue::Size))
    })?;
    match set.unwrap_or(0) {
        0 => Ok(Some(QUOTA_BACKEND_BYTES)),
        bytes => Ok(u64::try_from(bytes).ok()),
    }
}
