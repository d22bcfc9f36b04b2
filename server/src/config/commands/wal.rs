//! The arguments of `kvorum wal`.

use std::path::PathBuf;

use crate::config::error::ConfigError;

pub(super) const USAGE: &str = "usage: kvorum wal dump DIR | kvorum wal verify DIR";

/// Arguments of `kvorum wal`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WalCommand {
    /// The subcommand.
    pub action: WalAction,
    /// The directory of the log's segments, or the data directory of the member.
    pub dir: PathBuf,
}

/// Subcommand of `kvorum wal`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WalAction {
    /// Print every record.
    Dump,
    /// Check every record.
    Verify,
}

pub(super) fn parse(arguments: &[String]) -> Result<WalCommand, ConfigError> {
    let [_, action, dir] = arguments else { return Err(ConfigError::Usage(USAGE)) };
    let action = match action.as_str() {
        "dump" => WalAction::Dump,
        "verify" => WalAction::Verify,
        _ => return Err(ConfigError::Usage(USAGE)),
    };
    Ok(WalCommand { action, dir: PathBuf::from(dir) })
}
