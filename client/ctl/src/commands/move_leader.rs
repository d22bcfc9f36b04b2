//! `move-leader`: transfers the leadership to another member.

use clap::{ArgMatches, Command};
use kvorum_client::Client;

use super::output;
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::number::parse_id;
use crate::session::Session;

pub fn command() -> Command {
    flags::command("move-leader", "Transfers leadership to another cluster member")
        .long_about(
            "Transfers leadership to another cluster member. The leader must be among the endpoints.",
        )
        .override_usage("kvorumctl move-leader [OPTIONS] <transferee-member-id>")
}

pub async fn run(matches: &ArgMatches) -> Result {
    let target = matches.only_text("move-leader command needs 1 argument")?;
    let target = parse_id(&target).map_err(Failure::usage)?;
    let session = Session::open(matches).await?;
    let (client, leader) = leader(&session).await?;
    let answer = client.move_leader(target).await?;
    session.printer.move_leader(&mut output(), leader, target, &answer)
}

/// Returns a client for the first endpoint that leads, and its id. An endpoint that gives no status is skipped, so that a member
/// that is down or still joining does not hide the leader. The error of the last endpoint ends the command.
async fn leader(session: &Session) -> Result<(Client, u64)> {
    let mut endpoints = session.endpoints.iter().peekable();
    while let Some(endpoint) = endpoints.next() {
        let client = session.client_at(endpoint)?;
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) if endpoints.peek().is_some() => {
                errln!("Warning: skipping {endpoint}, which gives no status: {error}");
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok((client, status.leader));
        }
    }
    let text = format!("no leader endpoint given at [{}]", session.endpoints.join(" "));
    Err(Failure::usage(text))
}
