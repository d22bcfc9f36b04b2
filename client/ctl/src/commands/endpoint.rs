//! `endpoint`: status, health and hash of single members.

use std::time::Instant;

use clap::{ArgMatches, Command};
use futures_util::future::join_all;
use kvorum_client::api::etcdserverpb::{AlarmMember, AlarmType, RangeRequest};
use kvorum_client::{Client, Error, EtcdError};
use tokio::task::JoinSet;

use super::{help, output};
use crate::failure::{ERROR, Failure, Result};
use crate::flags::{self, Flags};
use crate::go::duration;
use crate::output::terminal;
use crate::output::{At, Health};
use crate::session::Session;

pub fn command() -> Command {
    let hashkv = flags::command("hashkv", "Prints the KV history hash for each endpoint")
        .long_about(
            "Prints a hash of the keys and their history for each endpoint. Members with the same data have the same hash at \
             the same revision.",
        )
        .arg(flags::integer("rev", "hash the history up to this revision, 0 for all [default: 0]"));
    let health = flags::command("health", "Checks whether endpoints are healthy").long_about(
        "Reads a key through each endpoint, and checks the alarms. Exits with 0 only if all endpoints are healthy.",
    );
    let status = flags::command("status", "Prints out the status of endpoints").long_about(
        "Prints out the status of endpoints.\n\n\
         The simple format prints endpoint, ID, version, db size, is leader, is learner, raft term, raft index, \
         raft applied index and errors.",
    );
    flags::group("endpoint", "Shows the status, health and hashes of endpoints")
        .arg(flags::cluster().global(true))
        .subcommands([hashkv, health, status])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("health", matches)) => health(matches).await,
        Some(("status", matches)) => status(matches).await,
        Some(("hashkv", matches)) => hashkv(matches).await,
        _ => help(&["endpoint"]),
    }
}

async fn status(matches: &ArgMatches) -> Result {
    let session = Session::open_without_quorum(matches).await?;
    let (answers, error) = ask(&session, matches, "status", Client::status_with_version).await?;
    session.printer.status(&mut output(), answers)?;
    error.map_or(Ok(()), |_| Err(Failure::silent(ERROR)))
}

async fn hashkv(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    let revision = matches.integer("rev").unwrap_or(0);
    let hash = async |client: &Client| client.hash_kv_with_staleness(revision).await;
    let (answers, error) = ask(&session, matches, "hash", hash).await?;
    let mut hashes = Vec::new();
    for (endpoint, (hash, may_be_stale)) in answers {
        if may_be_stale {
            errln!(
                "Warning: {endpoint} cannot confirm that it is up to date, so its hash may lack the latest writes"
            );
        }
        hashes.push((endpoint, hash));
    }
    session.printer.hashes(&mut output(), &hashes)?;
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Sends a request to all endpoints at once, so that the dead ones cost one timeout together. Prints the failures, and
/// returns the other answers with the last error, all in the order of the endpoints.
async fn ask<Answer>(
    session: &Session,
    matches: &ArgMatches,
    what: &str,
    question: impl AsyncFn(&Client) -> Result<Answer, Error>,
) -> Result<(Vec<At<Answer>>, Option<Error>)> {
    let endpoints = endpoints(session, matches).await?;
    let clients = session.clients_at(&endpoints)?;
    let answered = join_all(clients.iter().map(|client| question(client))).await;
    let mut answers = Vec::new();
    let mut failed = None;
    for (endpoint, answer) in endpoints.into_iter().zip(answered) {
        match answer {
            Ok(answer) => answers.push((endpoint, answer)),
            Err(error) => {
                errln!("Failed to get the {what} of endpoint {endpoint} ({error})");
                failed = Some(error);
            }
        }
    }
    Ok((answers, failed))
}

/// Returns the endpoints that were given, or with --cluster those that the members advertise.
pub async fn endpoints(session: &Session, matches: &ArgMatches) -> Result<Vec<String>> {
    if !matches.is_on("cluster") {
        return Ok(session.endpoints.clone());
    }
    let answer = session.client.member_list(true).await.map_err(|error| {
        let text = format!("failed to fetch endpoints from etcd cluster member list: {error}");
        Failure::error(text)
    })?;
    Ok(answer.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

/// Checks all endpoints in parallel. The first one to answer is printed first.
async fn health(matches: &ArgMatches) -> Result {
    let session = Session::prepare(matches)?;
    let mut checks = JoinSet::new();
    for endpoint in endpoints(&session, matches).await? {
        let client = session.client_at(&endpoint)?;
        checks.spawn(async move { check(endpoint, client).await });
    }
    let mut endpoints = Vec::new();
    while let Some(checked) = checks.join_next().await {
        endpoints.push(checked.map_err(Failure::error)?);
    }
    session.printer.health(&mut output(), &mut terminal::standard_error(), &endpoints)?;
    if endpoints.iter().any(|endpoint| !endpoint.error.is_empty()) {
        return Err(Failure::error("unhealthy cluster"));
    }
    Ok(())
}

/// Reads a key: any answer, even a denied permission, means that there is a quorum. Then reads the alarms.
async fn check(endpoint: String, client: Client) -> Health {
    if let Err(error) = client.log_in().await {
        return Health { endpoint, healthy: false, took: String::new(), error: error.to_string() };
    }
    let started = Instant::now();
    let request = RangeRequest { key: "health".into(), ..Default::default() };
    let read = client.range(request).await;
    let took = started.elapsed();
    let error = match read {
        Err(error) if error.etcd() != Some(EtcdError::PermissionDenied) => error.to_string(),
        _ => match client.alarm_list().await {
            Ok(answer) => alarms(&answer.alarms),
            Err(_) => "Unable to fetch the alarm list".into(),
        },
    };
    Health { endpoint, healthy: error.is_empty(), took: duration::format(took), error }
}

fn alarms(alarms: &[AlarmMember]) -> String {
    if alarms.is_empty() {
        return String::new();
    }
    let names = alarms.iter().map(|alarm| match alarm.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    });
    format!("Active Alarm(s): {}", names.collect::<String>())
}
