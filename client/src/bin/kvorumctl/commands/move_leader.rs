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

/// Returns a client for the leader's endpoint, and the leader's id.
async fn leader(session: &Session) -> Result<(Client, u64)> {
    for endpoint in &session.endpoints {
        let client = session.client_at(endpoint)?;
        let status = client.status().await?;
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok((client, status.leader));
        }
    }
    let text = format!("no leader endpoint given at [{}]", session.endpoints.join(" "));
    Err(Failure::usage(text))
}
