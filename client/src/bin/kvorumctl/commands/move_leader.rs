//! `move-leader`: transfers the leadership to another member.

use clap::{ArgMatches, Command};
use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_client::Client;
use kvorum_client::api::etcdserverpb::StatusResponse;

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

/// Returns a client for the leader's endpoint, and the leader's id. All endpoints are asked at once, so that a member that is
/// down or still joining does not hide the leader.
async fn leader(session: &Session) -> Result<(Client, u64)> {
    let mut statuses: FuturesUnordered<_> =
        session.endpoints.iter().map(|endpoint| status_at(session, endpoint)).collect();
    let mut first_failure = None;
    while let Some(answer) = statuses.next().await {
        match answer {
            Ok((client, status)) => {
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok((client, status.leader));
                }
            }
            Err(failure) => first_failure = first_failure.or(Some(failure)),
        }
    }
    let text = format!("no leader endpoint given at [{}]", session.endpoints.join(" "));
    Err(first_failure.unwrap_or_else(|| Failure::usage(text)))
}

async fn status_at(session: &Session, endpoint: &str) -> Result<(Client, StatusResponse)> {
    let client = session.client_at(endpoint)?;
    let status = client.status().await?;
    Ok((client, status))
}
