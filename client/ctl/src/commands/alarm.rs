//! `alarm`: lists and disarms alarms, which restrict what the cluster accepts.

use clap::{ArgMatches, Command};

use super::{help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

pub fn command() -> Command {
    let disarm = flags::command("disarm", "Disarms all alarms");
    let list = flags::command("list", "Lists all alarms");
    flags::group("alarm", "Lists and disarms alarms")
        .long_about(
            "Lists or disarms the alarms of the cluster.\n\n\
             NOSPACE: a member has reached its quota, so no new data is accepted. Delete keys, compact, and disarm it.\n\
             CORRUPT: a member has other data than the rest, so no write is accepted. Replace that member, and disarm it.",
        )
        .subcommands([disarm, list])
}

pub async fn run(matches: &ArgMatches) -> Result {
    let Some((name, matches)) = matches.subcommand() else { return help(&["alarm"]) };
    if !matches.arguments().is_empty() {
        return Err(Failure::usage(format!("alarm {name} command accepts no arguments")));
    }
    let session = Session::open(matches).await?;
    let answer = match name {
        "disarm" => session.client.alarm_disarm_all().await?,
        _ => session.client.alarm_list().await?,
    };
    session.printer.alarms(&mut output(), &answer)
}
