//! `member`: lists, adds, removes, updates, promotes and compares members.

use clap::{ArgMatches, Command};

use super::{compare, help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::number::parse_id;
use crate::session::Session;

pub fn command() -> Command {
    let add = flags::command("add", "Adds a member into the cluster")
        .long_about(
            "Adds a member into the cluster, and prints the settings to start it with.\n\n\
             A voting member counts towards the quorum only once it has caught up.",
        )
        .override_usage("kvorumctl member add [OPTIONS] --peer-urls <URLS> <memberName>")
        .arg(flags::text(
            "peer-urls",
            "peer URLs of the new member, separated by commas (required)",
        ))
        .arg(flags::switch("learner", "add the member as a learner, without a vote"));
    let remove = flags::command("remove", "Removes a member from the cluster")
        .long_about("Removes a member from the cluster: it stops, and its id cannot be used again.")
        .override_usage("kvorumctl member remove [OPTIONS] <memberID>");
    let update = flags::command("update", "Updates a member in the cluster")
        .long_about("Changes the peer URLs of a member, by which the other members reach it.")
        .override_usage("kvorumctl member update [OPTIONS] --peer-urls <URLS> <memberID>")
        .arg(flags::text(
            "peer-urls",
            "new peer URLs of the member, separated by commas (required)",
        ));
    let promote = flags::command("promote", "Promotes a non-voting member in the cluster")
        .long_about("Gives a learner a vote. It must have nearly caught up with the leader.")
        .override_usage("kvorumctl member promote [OPTIONS] <memberID>");
    let list = flags::command("list", "Lists all members in the cluster")
        .long_about(
            "Lists all members in the cluster.\n\n\
             The simple format prints ID, status, name, peer URLs, client URLs and whether it is a learner.",
        )
        .arg(flags::consistency());
    flags::group("member", "Lists, adds, removes, promotes and compares members").subcommands([
        add,
        compare::command(),
        list,
        promote,
        remove,
        update,
    ])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("add", matches)) => add(matches).await,
        Some(("compare", matches)) => compare::run(matches).await,
        Some(("list", matches)) => list(matches).await,
        Some(("promote", matches)) => promote(matches).await,
        Some(("remove", matches)) => remove(matches).await,
        Some(("update", matches)) => update(matches).await,
        _ => help(&["member"]),
    }
}

async fn add(matches: &ArgMatches) -> Result {
    let name = name(matches)?;
    let (text, urls) = peer_urls(matches)?;
    let session = Session::open(matches).await?;
    let answer = session.client.member_add(urls, matches.is_on("learner")).await?;
    session.printer.member_add(&mut output(), &name, text, &answer)
}

async fn remove(matches: &ArgMatches) -> Result {
    let id = member(matches)?;
    let session = Session::open(matches).await?;
    let answer = session.client.member_remove(id).await?;
    session.printer.member_remove(&mut output(), id, &answer)
}

async fn update(matches: &ArgMatches) -> Result {
    let id = member(matches)?;
    let (_, urls) = peer_urls(matches)?;
    let session = Session::open(matches).await?;
    let answer = session.client.member_update(id, urls).await?;
    session.printer.member_update(&mut output(), id, &answer)
}

async fn promote(matches: &ArgMatches) -> Result {
    let id = member(matches)?;
    let session = Session::open(matches).await?;
    let answer = session.client.member_promote(id).await?;
    session.printer.member_promote(&mut output(), id, &answer)
}

async fn list(matches: &ArgMatches) -> Result {
    let linearizable = !flags::is_serializable(matches.text("consistency"))?;
    let session = Session::open(matches).await?;
    let answer = session.client.member_list(linearizable).await?;
    session.printer.members(&mut output(), &answer)
}

/// Returns the new member's name. If there are too many arguments, the error suggests --peer-urls for each URL.
fn name(matches: &ArgMatches) -> Result<String> {
    let arguments = matches.arguments();
    let texts: Vec<_> = arguments.iter().map(|text| text.to_string_lossy()).collect();
    match texts.as_slice() {
        [] => Err(Failure::usage("member name not provided")),
        [name] => Ok(name.to_string()),
        texts => {
            let is_url = |text: &str| text.to_lowercase().starts_with("http");
            let hints = texts.iter().filter(|text| is_url(text));
            let hints = hints.map(|url| format!(", did you mean --peer-urls={url}"));
            let hints = hints.collect::<String>();
            Err(Failure::usage(format!("too many arguments{hints}")))
        }
    }
}

/// Returns the only argument, which is a member id.
fn member(matches: &ArgMatches) -> Result<u64> {
    let id = matches.only_text("member ID is not provided")?;
    parse_id(&id).map_err(|error| {
        Failure::usage(format!("bad member ID arg ({error}), expecting ID in Hex"))
    })
}

/// Returns the peer URLs as they were given, and as a list.
fn peer_urls(matches: &ArgMatches) -> Result<(&str, Vec<String>)> {
    match matches.text("peer-urls") {
        "" => Err(Failure::usage("member peer urls not provided")),
        text => Ok((text, text.split(',').map(str::to_owned).collect())),
    }
}
