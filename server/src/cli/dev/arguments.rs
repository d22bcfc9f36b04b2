//! The flags of a temporary cluster.

use std::ffi::OsString;
use std::net::SocketAddr;

use clap::Args;
use clap::builder::RangedU64ValueParser;

use crate::cli::argument_error::ArgumentError;
use crate::config::flags::settings::{ROOT_PASSWORD_VARIABLES, Settings};
use crate::config::{ConfigError, LogFormat, LogLevel, LogOptions, log_options};

/// Maximum number of members of `kvorum dev`, which share one machine.
const MEMBERS_MAX: u64 = 9;

const NO_PASSWORD: &str = "\
kvorum dev has no authentication, so it would ignore the root password and serve other machines without one: remove the variable, or \
start a member without `dev`";

/// The flags of `kvorum dev`.
#[derive(Args, Debug)]
pub(super) struct DevArguments {
    /// The number of members, from 1 to 9
    #[arg(long = "members", value_name = "N", default_value_t = 1)]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=MEMBERS_MAX))]
    pub(super) member_count: usize,
    /// The first member's address for clients, such as 0.0.0.0:2379 in a container. The others use other ports of
    /// that IP address. By default 127.0.0.1:2379, or another port if that one is taken
    #[arg(long, value_name = "IP:PORT", verbatim_doc_comment)]
    pub(super) address: Option<SocketAddr>,
    /// Make certificates, and require them of clients and peers
    #[arg(long)]
    pub(super) tls: bool,
    /// Let a member that has lost its data rejoin by itself
    #[arg(long)]
    pub(super) autopilot: bool,
    /// Keep continuous backups in a temporary folder
    #[arg(long)]
    pub(super) backups: bool,
    /// Use a temporary folder as a tiebreaker, so that one of two members can serve alone
    #[arg(long)]
    pub(super) witness: bool,
    /// The level of the log: debug, info, warn or error; by default warn
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// The format of the log: console or json; by default console
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
}

impl DevArguments {
    pub(super) fn log(&self) -> Result<LogOptions, ConfigError> {
        let given = [("log-level", &self.log_level), ("log-format", &self.log_format)];
        let quiet = LogOptions { level: LogLevel::Warn, format: LogFormat::Console };
        log_options(&Settings::of_flags(given), quiet)
    }

    /// Refuses to serve other machines if the environment asks for a root password.
    pub(super) fn check_exposure(
        &self,
        environment: &[(OsString, OsString)],
    ) -> Result<(), ArgumentError> {
        let sets_password = |(name, value): &(OsString, OsString)| {
            let name = name.to_string_lossy();
            ROOT_PASSWORD_VARIABLES.contains(&name.trim_end_matches("_FILE")) && !value.is_empty()
        };
        let is_exposed = self.address.is_some_and(|address| !address.ip().is_loopback());
        match is_exposed && environment.iter().any(sets_password) {
            true => Err(ArgumentError::Usage(NO_PASSWORD)),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::parse;

    #[test]
    fn a_cluster_has_one_to_nine_members() {
        let member_count = |line| parse::<DevArguments>(line).ok().map(|dev| dev.member_count);
        assert_eq!(["", "--members 3", "--members=9 --tls"].map(member_count), [1, 3, 9].map(Some));
        assert_eq!(["--members", "--members 0", "--members=10"].map(member_count), [None; 3]);
    }

    #[test]
    fn the_log_is_quiet_unless_a_flag_says_otherwise() {
        let level = |line| parse::<DevArguments>(line).unwrap().log().map(|log| log.level);
        assert_eq!(level(""), Ok(LogLevel::Warn));
        assert_eq!(level("--log-level info"), Ok(LogLevel::Info));
        assert!(level("--log-level loud").is_err());
    }

    #[test]
    fn a_root_password_is_not_ignored_on_an_open_address() {
        let password = [("KVORUM_ROOT_PASSWORD_FILE".into(), "file".into())];
        let check =
            |line, environment| parse::<DevArguments>(line).unwrap().check_exposure(environment);
        assert!(check("--address 0.0.0.0:2379", &password[..]).is_err());
        assert!(check("--address 0.0.0.0:2379", &[]).is_ok());
        assert!(check("--address 127.0.0.1:2379", &password[..]).is_ok());
    }
}
