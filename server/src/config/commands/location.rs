//! The flags of `kvorum snapshot` that choose a state in a backup.

use std::path::PathBuf;

use crate::config::error::ConfigError;
use crate::config::model::backup::check_encryption;

/// A point in the past.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum When {
    /// A time as it was typed.
    Time(String),
    Revision(i64),
    /// A log index at which an upload ends.
    Index(u64),
}

/// The flags that choose a state, and open it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct StateOptions {
    /// None for the newest.
    pub(crate) when: Option<When>,
    pub(crate) cluster: Option<String>,
    pub(crate) identity_file: Option<PathBuf>,
    pub(crate) uses_instance_credentials: bool,
    /// True if the restored cluster replaces the chosen one.
    pub(crate) is_heir: bool,
}

impl StateOptions {
    /// Takes a flag with a value. False if it is none of these.
    pub(super) fn take(&mut self, name: &str, value: &str) -> Result<bool, ConfigError> {
        match name {
            "to-time" | "to-revision" | "to-index" if self.when.is_some() => {
                return Err(ConfigError::Usage(
                    "give one of --to-time, --to-revision and --to-index, and only once",
                ));
            }
            "to-time" => self.when = Some(When::Time(value.to_owned())),
            "to-revision" => {
                let revision = value.parse().ok().filter(|revision| *revision > 0);
                self.when = Some(When::Revision(
                    revision.ok_or(ConfigError::Usage("--to-revision must be 1 or more"))?,
                ));
            }
            "to-index" => {
                let index =
                    value.parse().map_err(|_| ConfigError::Usage("--to-index takes a number"));
                self.when = Some(When::Index(index?));
            }
            "backup-cluster" => self.cluster = Some(value.to_owned()),
            "backup-identity" if value.is_empty() => {
                return Err(ConfigError::Usage("--backup-identity is empty"));
            }
            "backup-identity" => {
                self.identity_file = check_encryption(true).map(|()| Some(value.into()))?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
