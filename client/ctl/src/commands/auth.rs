//! `auth`: turns authentication on and off.

use std::io::Write;

use clap::{ArgMatches, Command};
use kvorum_client::{Client, Error, EtcdError};

use super::{help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

/// The user and the role that may do everything.
const ROOT: &str = "root";

pub fn command() -> Command {
    let enable = flags::command("enable", "Enables authentication")
        .long_about(
            "Enables authentication: from now on servers answer only users, within their permissions.\n\n\
             Add the user root first. It gets the role root, if it does not have it.",
        );
    let disable = flags::command("disable", "Disables authentication")
        .long_about("Disables authentication: servers answer everybody. Users and roles are kept.");
    let status = flags::command("status", "Returns authentication status")
        .long_about(
            "Prints whether authentication is enabled, and the revision of users, roles and permissions.",
        );
    flags::group("auth", "Enables or disables authentication")
        .subcommands([disable, enable, status])
}

pub async fn run(matches: &ArgMatches) -> Result {
    let Some((name, matches)) = matches.subcommand() else { return help(&["auth"]) };
    if !matches.arguments().is_empty() {
        return Err(Failure::usage(format!("auth {name} command does not accept any arguments")));
    }
    let session = Session::open(matches).await?;
    match name {
        "enable" => {
            enable(&session.client).await?;
            writeln!(output(), "Authentication Enabled")?;
        }
        "disable" => {
            session.client.auth_disable().await?;
            writeln!(output(), "Authentication Disabled")?;
        }
        _ => {
            let answer = session.client.auth_status().await?;
            session.printer.auth_status(&mut output(), &answer)?;
        }
    }
    Ok(())
}

/// Enables authentication. If the user root lacks the role root, creates and grants it first.
async fn enable(client: &Client) -> Result<(), Error> {
    match client.auth_enable().await {
        Err(error) if error.etcd() == Some(EtcdError::RootRoleNotExist) => {}
        answer => return answer.map(drop),
    }
    client.role_add(ROOT).await?;
    client.user_grant_role(ROOT, ROOT).await?;
    client.auth_enable().await.map(drop)
}
