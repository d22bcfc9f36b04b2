//! `elect`: takes part in a leader election, or observes one.

use bytes::Bytes;
use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::RangeResponse;
use kvorum_client::concurrency::{
    Elected, Election, Leadership, Session as Tenure, SessionOptions,
};
use kvorum_client::{Error, txn};

use super::bytes;
use super::lock::{canceled, show};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::output::terminal;
use crate::session::Session;
use crate::signals::Signals;

pub fn command() -> Command {
    flags::command("elect", "Observes and participates in leader election")
        .long_about(
            "Waits until it is elected with the proposal, prints its key and the proposal, and stays elected until it is \
             stopped by SIGINT or SIGTERM.\n\n\
             With --listen, prints the current leader, and again whenever the leader or its proposal changes.",
        )
        .override_usage(
            "kvorumctl elect [OPTIONS] <election-name> <proposal>\n       \
             kvorumctl elect [OPTIONS] --listen <election-name>",
        )
        .arg(flags::switch("listen", "only observe the election").short('l'))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let bad = |text: &str| Err(Failure::usage(text));
    let listen = matches.is_on("listen");
    let mut arguments = matches.arguments().into_iter().map(bytes);
    match (arguments.next(), arguments.next(), arguments.next()) {
        (Some(name), None, None) if listen => observe(matches, name).await,
        (Some(_), None, None) => bad("no proposal argument but -l not set"),
        (Some(_), Some(_), None) if listen => bad("proposal given but -l is set"),
        (Some(name), Some(proposal), None) => campaign(matches, name, proposal).await,
        _ => bad("elect takes one election name argument and an optional proposal argument"),
    }
}

async fn observe(matches: &ArgMatches, name: Bytes) -> Result {
    let session = Session::open(matches).await?;
    let mut signals = Signals::catch()?;
    let mut observer = Election::new(&session.client, name).observe();
    loop {
        let elected = tokio::select! {
            elected = observer.next() => elected,
            () = signals.caught() => return Ok(()),
        };
        match elected {
            Some(Ok(elected)) => print(&session, elected)?,
            _ => return Err(Failure::error("elect: observer lost")),
        }
    }
}

fn print(session: &Session, elected: Elected) -> Result {
    let answer =
        RangeResponse { header: Some(elected.header), kvs: vec![elected.kv], ..Default::default() };
    show(session, terminal::stream(), &answer)
}

async fn campaign(matches: &ArgMatches, name: Bytes, proposal: Bytes) -> Result {
    let session = Session::open(matches).await?;
    let tenure = Tenure::open(&session.client, SessionOptions::new()).await?;
    let mut signals = Signals::catch()?;
    let election = Election::new(&session.client, name);
    let elected = tokio::select! {
        elected = election.campaign(&tenure, proposal) => elected.map_err(Failure::from),
        () = signals.caught() => Err(canceled()),
    };
    let led = match elected {
        Ok(leadership) => lead(&session, &leadership, signals).await,
        Err(failure) => Err(failure),
    };
    // End the session even after an error, so that no other candidate waits for it. If that fails, its lease expires.
    drop(tenure.close().await);
    led
}

/// Shows the leadership, and keeps it until a signal arrives or it is lost.
async fn lead(session: &Session, leadership: &Leadership, mut signals: Signals) -> Result {
    let answer = session.client.range(txn::get(leadership.key().clone()).into()).await?;
    show(session, terminal::standard(), &answer)?;
    tokio::select! {
        () = signals.caught() => match leadership.resign().await {
            Ok(_) | Err(Error::NotElected) => Ok(()),
            Err(error) => Err(error.into()),
        },
        _ = leadership.session().done() => Err(Failure::error("elect: session expired")),
    }
}
