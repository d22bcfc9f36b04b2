//! `kvorum replace-etcd`: starts [`crate::migration::replace_etcd`].

use std::path::{self, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueEnum};

use super::access::{Access, urls};
use super::argument_error::ArgumentError;
use super::process::{exit_code, on_runtime};
use crate::migration::replace_etcd::{self, ReplaceEtcdSettings};

/// Replace the running etcd service of this host by kvorum.service, with etcd's settings and data
///
/// Both directions need root, show their plan first, and can be repeated after an interruption. In a cluster, run the command on
/// every host: writes are refused from the first host until a majority is done.
///
/// To ask the cluster, the command uses the member's own certificate and CA, unless flags name others.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct ReplaceEtcd {
    /// With `back`: return to etcd, with the writes since the replacement
    #[arg(value_name = "back", hide_possible_values = true)]
    direction: Option<Direction>,
    /// The unit of etcd
    #[arg(long, value_name = "NAME", default_value = "etcd.service", value_parser = unit_name)]
    unit: String,
    /// Carry the plan out without asking
    #[arg(long)]
    yes: bool,
    /// Convert nothing: this member gets its data from the hosts that already run kvorum
    #[arg(long, conflicts_with = "direction")]
    join: bool,
    /// Further URLs of members, for those that cannot be reached at the URLs that they advertise
    #[arg(long, value_name = "URL,...")]
    endpoints: Option<String>,
    #[command(flatten)]
    access: Access,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
enum Direction {
    Back,
}

impl ReplaceEtcd {
    pub(super) fn run(&self) -> Result<ExitCode, ArgumentError> {
        let settings = self.settings()?;
        Ok(on_runtime(async { Ok(exit_code(replace_etcd::run(&settings).await)) }))
    }

    fn settings(&self) -> Result<ReplaceEtcdSettings, ArgumentError> {
        let certificate = match self.access.certificate() {
            Some((cert, key)) => Some((absolute(cert)?, absolute(key)?)),
            None => None,
        };
        let endpoints = self.endpoints.as_ref().map(|list| urls("endpoints", list));
        Ok(ReplaceEtcdSettings {
            is_back: self.direction == Some(Direction::Back),
            unit: self.unit.clone(),
            is_confirmed: self.yes,
            joins: self.join,
            endpoints: endpoints.transpose()?.unwrap_or_default(),
            ca_file: self.access.cacert.clone().map(absolute).transpose()?,
            certificate,
            user: self.access.user()?,
        })
    }
}

/// Makes a path independent of the working directory, because the command changes into etcd's.
fn absolute(file: PathBuf) -> Result<PathBuf, ArgumentError> {
    let unknown = "the working directory is unknown: give absolute paths";
    path::absolute(file).map_err(|_| ArgumentError::Usage(unknown))
}

/// Parses the name of a systemd unit. It must not begin like a flag, because it is passed to systemctl.
fn unit_name(name: &str) -> Result<String, &'static str> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@:".contains(c));
    if !is_valid {
        return Err("it must be the name of a systemd unit");
    }
    // As for systemctl, the suffix of a service is optional.
    Ok(format!("{}.service", name.strip_suffix(".service").unwrap_or(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::parse;

    fn settings(line: &str) -> ReplaceEtcdSettings {
        parse::<ReplaceEtcd>(line).unwrap().settings().unwrap()
    }

    #[test]
    fn a_unit_gets_its_suffix_and_paths_become_absolute() {
        assert_eq!(settings("").unit, "etcd.service");
        let back = settings("--yes back --unit=etcd@a --user root:a --cacert ca.pem");
        assert!(back.is_back && back.is_confirmed && back.user.is_some());
        assert_eq!(back.unit, "etcd@a.service");
        assert!(back.ca_file.unwrap().is_absolute());
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for line in ["--yes=false", "--unit ../a", "--unit=--all", "--cert a", "back --join", "now"]
        {
            assert!(parse::<ReplaceEtcd>(line).is_err(), "{line}");
        }
    }
}
