//! `backup`: the state of the continuous backups, and a full backup on demand. Only kvorum's servers support it, not etcd's.

use std::time::Duration;

use clap::{ArgMatches, Command};
use kvorum_client::Error;
use tonic::Code;

use super::{help, output};
use crate::failure::{ERROR, Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

/// Default time limit of `now`. Gigabytes take minutes, so there is a shorter one only if the user sets it.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

pub fn command() -> Command {
    let status = flags::command("status", "Shows what can be restored from the backup location")
        .long_about(
            "Shows the location, the member that uploads, the states that can be restored, and the last error.\n\n\
             Exits with 1 if nothing can be restored, or if the uploads are five minutes late.",
        );
    let now = flags::command("now", "Uploads a full backup, and waits until it is verified")
        .long_about(
            "Has the leader upload a full backup and read it back. The backup has every write that was acknowledged \
             before.\n\n\
             There is no time limit unless --command-timeout sets one.",
        );
    flags::group("backup", "Shows and makes the backups of a cluster with --backup-url")
        .subcommands([status, now])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some((name, matches)) if !matches.arguments().is_empty() => {
            Err(Failure::usage(format!("backup {name} takes no arguments")))
        }
        Some(("now", matches)) => now(matches).await,
        Some((_, matches)) => status(matches).await,
        None => help(&["backup"]),
    }
}

async fn status(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    let answer = session.client.backup_status().await.map_err(explained)?;
    session.printer.backup_status(&mut output(), &answer)?;
    if answer.restorable_revision > 0 && !answer.is_late {
        Ok(())
    } else {
        Err(Failure::silent(ERROR))
    }
}

async fn now(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    // This call has the usual time limit, so a cluster that cannot be reached is not waited for all day.
    session.client.status().await?;
    let client = session.client.with_timeout(session.time_limit.unwrap_or(TIME_MAX));
    let answer = client.save_backup().await.map_err(explained)?;
    session.printer.backup_saved(&mut output(), &answer)
}

fn explained(error: Error) -> Failure {
    match error {
        Error::Status(status) if status.code() == Code::Unimplemented => {
            Failure::error("the server is an etcd, or a kvorum before 0.5.0")
        }
        other => other.into(),
    }
}
