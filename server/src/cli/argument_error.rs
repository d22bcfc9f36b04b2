//! Errors in a command line that clap has accepted, or that is a member's.

use std::process::ExitCode;

use crate::config::{ConfigError, RequestError};

/// The exit code after a command line that cannot be understood, as in etcd.
pub(super) const USAGE_EXIT_CODE: u8 = 2;

/// The reason why a command has not begun.
#[derive(Debug, thiserror::Error)]
pub(super) enum ArgumentError {
    /// Arguments that are missing or do not fit together.
    #[error("{0}")]
    Usage(&'static str),
    #[error(transparent)]
    Settings(#[from] RequestError),
    /// The text is etcdutl's.
    #[error(
        "if any flags in the group [bump-revision mark-compacted] are set they must all be set; missing [{missing}]"
    )]
    MissingTogether { missing: &'static str },
    #[error(
        "--from-wal-dir and --skip-hash-check do not fit to a running etcd, which --from names"
    )]
    NotForLiveMigration,
    #[error(
        "{flag} is no flag of a conversion from a directory or a file: see `kvorum migrate --help`"
    )]
    NotForConversion { flag: String },
}

impl ArgumentError {
    pub(super) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            ArgumentError::Usage(_) | ArgumentError::NotForConversion { .. } => USAGE_EXIT_CODE,
            ArgumentError::Settings(error) => u8::try_from(error.exit_code()).unwrap_or(1),
            ArgumentError::MissingTogether { .. } | ArgumentError::NotForLiveMigration => 1,
        })
    }
}

impl From<ConfigError> for ArgumentError {
    fn from(error: ConfigError) -> ArgumentError {
        ArgumentError::Settings(error.into())
    }
}
