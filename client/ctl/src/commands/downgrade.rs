//! `downgrade`: checks, starts or cancels a downgrade of the cluster to an earlier version.

use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::downgrade_request::DowngradeAction;

use super::{help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

pub fn command() -> Command {
    let validate =
        flags::command("validate", "Checks whether the cluster can be downgraded to a version")
            .override_usage("kvorumctl downgrade validate [OPTIONS] <version>");
    let enable = flags::command("enable", "Starts a downgrade of the cluster to a version")
        .override_usage("kvorumctl downgrade enable [OPTIONS] <version>");
    let cancel = flags::command("cancel", "Cancels the downgrade of the cluster");
    flags::group("downgrade", "Prepares the cluster for an earlier version")
        .long_about(
            "Prepares the data of a cluster for an earlier version, such as 3.6.\n\n\
             This is for clusters of etcd. Those of kvorum accept it, but their data does not depend on the version.",
        )
        .subcommands([cancel, enable, validate])
}

pub async fn run(matches: &ArgMatches) -> Result {
    let Some((name, matches)) = matches.subcommand() else { return help(&["downgrade"]) };
    let (action, version) = match name {
        "validate" => (DowngradeAction::Validate, version(matches)?),
        "enable" => (DowngradeAction::Enable, version(matches)?),
        _ => (DowngradeAction::Cancel, String::new()),
    };
    let session = Session::open(matches).await?;
    let answer = session.client.downgrade(action, version).await?;
    session.printer.downgrade(&mut output(), name, &answer)
}

fn version(matches: &ArgMatches) -> Result<String> {
    let arguments = matches.arguments();
    let reason = match arguments.as_slice() {
        [] => "TARGET_VERSION not provided",
        [version] if version.is_empty() => "target version not provided",
        [version] => return Ok(version.to_string_lossy().into_owned()),
        _ => "too many arguments",
    };
    Err(Failure::usage(reason))
}
