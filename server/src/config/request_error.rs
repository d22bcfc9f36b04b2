//! Errors of the command line and of all settings, with the position in the configuration file.

use super::error::{ConfigError, ProtectionError, SecurityError};
use super::file::keys::FileError;
use super::flags::settings::Settings;
use super::model::auth::AuthOptionError;
use super::model::logs::LogError;
use super::model::security::TlsFlagError;
use super::packaging::PackagingError;

/// An error in the command line, in the environment, or in the values they set.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// A wrong argument, variable or value.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Settings of TLS that do not fit together.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// Settings of the log that do not fit together.
    #[error(transparent)]
    Logs(#[from] LogError),
    /// The initial members are both listed and to be discovered.
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \
         \"discovery-srv\""
    )]
    ManyBootstraps,
    /// An error in the configuration file.
    #[error(transparent)]
    File(#[from] FileError),
    /// A setting in the configuration file has an invalid value, or does not fit to others.
    #[error("{path}{}: {error}", .line.map(|line| format!(":{line}")).unwrap_or_default())]
    InFile {
        /// The path, as it was given.
        path: String,
        /// The line, from 1. `None` if no single one is to blame.
        line: Option<usize>,
        /// The error.
        error: Box<RequestError>,
    },
    /// Wrong options of tokens.
    #[error(transparent)]
    Auth(#[from] AuthOptionError),
    /// The image or the Debian unit does not start in place of an etcd.
    #[error(transparent)]
    Packaging(#[from] PackagingError),
}

impl RequestError {
    /// The exit code of the process: 2 for a command line that cannot be understood, otherwise 1.
    pub fn exit_code(&self) -> i32 {
        match self {
            RequestError::Config(error) | RequestError::Auth(AuthOptionError::Value(error)) => {
                error.exit_code()
            }
            _ => 1,
        }
    }
}

impl From<TlsFlagError> for RequestError {
    fn from(error: TlsFlagError) -> RequestError {
        match error {
            TlsFlagError::Value(error) => error.into(),
            TlsFlagError::Security(error) => error.into(),
        }
    }
}

impl RequestError {
    /// Adds the configuration file that the settings come from, and the line if one is to blame.
    pub(super) fn in_file(self, path: &str, settings: &Settings) -> RequestError {
        let line = match &self {
            RequestError::Config(error) => line_of(error, settings),
            RequestError::Security(
                SecurityError::HalfKeyPair { cert, key }
                | SecurityError::HalfClientKeyPair { cert, key },
            ) => settings.line_with(cert).or_else(|| settings.line_with(key)),
            RequestError::Security(SecurityError::SelfSignedValidity) => {
                settings.line_of("self-signed-cert-validity")
            }
            RequestError::Logs(LogError::Value(error)) => line_of(error, settings),
            RequestError::Logs(LogError::NotOneFile { .. }) => {
                settings.line_of("enable-log-rotation")
            }
            // The configuration file has no settings of the audit log.
            RequestError::Logs(LogError::AuditRotation(_) | LogError::NoAuditFile(_)) => None,
            RequestError::Logs(_) => settings.line_of("log-rotation-config-json"),
            RequestError::ManyBootstraps => settings.line_of("discovery-srv"),
            _ => None,
        };
        RequestError::InFile { path: path.to_owned(), line, error: Box::new(self) }
    }
}

fn line_of(error: &ConfigError, settings: &Settings) -> Option<usize> {
    match error {
        ConfigError::BadValue { source_name, .. } => settings.line_of_key(source_name),
        ConfigError::Tls { url, .. }
        | ConfigError::NoHost { url, .. }
        | ConfigError::Unbindable(url) => settings.line_with(url),
        ConfigError::ZeroTime(flag) | ConfigError::TooLarge { flag, .. } => settings.line_of(flag),
        ConfigError::Protection(
            ProtectionError::NoTlsUrl { flag, .. }
            | ProtectionError::NoCa { flag, .. }
            | ProtectionError::SecretAsPath { flag },
        ) => settings.line_of(flag),
        ConfigError::ElectionTooLong(_) => settings.line_of("election-timeout"),
        ConfigError::ElectionTooShort { .. } => {
            settings.line_of("election-timeout").or_else(|| settings.line_of("heartbeat-interval"))
        }
        _ => None,
    }
}
