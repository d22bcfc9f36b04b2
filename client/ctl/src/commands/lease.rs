//! `lease`: grants, renews, lists and revokes leases.

use std::io::Write;

use clap::{ArgMatches, Command};
use kvorum_client::EtcdError;

use super::{help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::number::{Base, lease_id, parse_int};
use crate::session::Session;

pub fn command() -> Command {
    let grant = flags::command("grant", "Creates leases")
        .long_about(
            "Creates a lease with a TTL in seconds, and prints its id.\n\n\
             Servers raise a TTL that is shorter than an election takes. Put -- before a TTL that begins with a dash.",
        )
        .override_usage("kvorumctl lease grant [OPTIONS] <ttl>");
    let revoke = flags::command("revoke", "Revokes leases")
        .long_about("Revokes a lease and deletes its keys.")
        .override_usage("kvorumctl lease revoke [OPTIONS] <leaseID>");
    let time_to_live = flags::command("timetolive", "Gets lease information")
        .long_about("Prints the granted and the remaining TTL of a lease.")
        .override_usage("kvorumctl lease timetolive [OPTIONS] <leaseID>")
        .arg(flags::switch("keys", "print the lease's keys too"));
    let list = flags::command("list", "Lists all active leases");
    let keep_alive = flags::command("keep-alive", "Keeps leases alive (renew)")
        .long_about(
            "Keeps a lease alive until it is stopped, printing each renewal.\n\n\
             The command exits when the lease is revoked or cannot be renewed in time. If the connection or the member is \
             lost, it continues at the next endpoint.",
        )
        .override_usage("kvorumctl lease keep-alive [OPTIONS] <leaseID>")
        .arg(flags::switch("once", "renew the lease once and exit"));
    flags::group("lease", "Grants, renews, lists and revokes leases").subcommands([
        grant,
        revoke,
        time_to_live,
        list,
        keep_alive,
    ])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("grant", matches)) => grant(matches).await,
        Some(("revoke", matches)) => revoke(matches).await,
        Some(("timetolive", matches)) => time_to_live(matches).await,
        Some(("list", matches)) => list(matches).await,
        Some(("keep-alive", matches)) => keep_alive(matches).await,
        _ => help(&["lease"]),
    }
}

async fn grant(matches: &ArgMatches) -> Result {
    let text = matches.only_text("lease grant command needs TTL argument")?;
    let ttl = parse_int(&text, Base::Decimal)
        .map_err(|error| Failure::usage(format!("bad TTL ({error})")))?;
    let session = Session::open(matches).await?;
    let answer = session
        .client
        .lease_grant(ttl, 0)
        .await
        .map_err(|error| Failure::error(format!("failed to grant lease ({error})")))?;
    session.printer.lease_grant(&mut output(), &answer)
}

async fn revoke(matches: &ArgMatches) -> Result {
    let id = lease(matches, "lease revoke command needs 1 argument")?;
    let session = Session::open(matches).await?;
    let answer = session
        .client
        .lease_revoke(id)
        .await
        .map_err(|error| Failure::error(format!("failed to revoke lease ({error})")))?;
    session.printer.lease_revoke(&mut output(), id, &answer)
}

async fn time_to_live(matches: &ArgMatches) -> Result {
    let id = lease(matches, "lease timetolive command needs lease ID as argument")?;
    let keys = matches.is_on("keys");
    let session = Session::open(matches).await?;
    let answer = session.client.lease_time_to_live(id, keys).await.map_err(Failure::connection)?;
    session.printer.lease_time_to_live(&mut output(), keys, &answer)
}

async fn list(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    let answer = session.client.leases().await.map_err(Failure::connection)?;
    session.printer.leases(&mut output(), &answer)
}

async fn keep_alive(matches: &ArgMatches) -> Result {
    let id = lease(matches, "lease keep-alive command needs lease ID as argument")?;
    let session = Session::open(matches).await?;
    if matches.is_on("once") {
        let answer = session.client.keep_alive_once(id).await.map_err(Failure::connection)?;
        return session.printer.lease_keep_alive(&mut output(), &answer);
    }
    let mut renewals = session.client.keep_alive(id);
    while let Some(renewed) = renewals.next().await {
        match renewed {
            Ok(answer) => session.printer.lease_keep_alive(&mut output(), &answer)?,
            // The lease may well be alive, so etcdctl's line below would be wrong.
            Err(error) if error.etcd() == Some(EtcdError::InvalidAuthToken) => {
                return Err(error.into());
            }
            Err(_) => break,
        }
    }
    if session.printer.is_simple() {
        writeln!(output(), "lease {} expired or revoked.", lease_id(id))?;
    }
    Ok(())
}

fn lease(matches: &ArgMatches, missing: &str) -> Result<i64> {
    let text = matches.only_text(missing)?;
    parse_int(&text, Base::Hexadecimal)
        .map_err(|error| Failure::usage(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}
