//! `heap`: statistics, settings and profiles of a member's allocator. Only kvorum's servers support it, not etcd's.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::{ArgMatches, Command};
use kvorum_client::Client;
use kvorum_client::admin::{Arena, PolicyResponse, SetRequest, Settings, StatsResponse};

use super::{endpoint, help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::errno;
use crate::go::json::Object;
use crate::output::heap::{Row, Value};
use crate::paths;
use crate::session::Session;

const PERSIST: &str = "keep the setting when the member restarts";

pub fn command() -> Command {
    let persist = || flags::switch("persist", PERSIST);
    let arena = || flags::integer("arena", "only the arena with this index");
    let stats = flags::command(
        "stats",
        "Prints statistics of the allocator, of refused requests and of purges",
    )
    .arg(flags::cluster())
    .arg(flags::switch("arenas", "include the statistics of each arena"));
    let policy = flags::command(
        "policy",
        "Prints the policy and all settings, or applies the policy balanced, latency or compact",
    )
    .override_usage("kvorumctl heap policy [OPTIONS] [balanced|latency|compact]")
    .arg(flags::cluster())
    .arg(persist());
    let set = flags::command("set", "Changes the given settings, all of them or none")
        .arg(flags::cluster())
        .arg(arena())
        .arg(persist())
        .args(settings_flags());
    let purge = flags::command("purge", "Returns freed memory to the operating system")
        .arg(flags::cluster())
        .arg(arena());
    let profile = flags::command(
        "profile",
        "Saves a heap profile to a file for pprof; `set --profiling` enables the sampling",
    )
    .override_usage("kvorumctl heap profile [OPTIONS] <filename>");
    flags::group("heap", "Memory of members: the allocator, limits, purges (kvorum only)")
        .subcommands([policy, profile, purge, set, stats])
}

fn settings_flags() -> [clap::Arg; 9] {
    [
        flags::switch("background-threads", "return freed memory by threads of the allocator"),
        flags::integer("dirty-decay-ms", "how long freed memory is retained, from 0 to 86400000"),
        flags::integer(
            "muzzy-decay-ms",
            "how long it is then left to the system, from 0 to 86400000",
        ),
        flags::switch("profiling", "sample allocations for `heap profile`"),
        flags::integer("arenas", "number of arenas after the next start, from 1 to 1024"),
        flags::size(
            "thread-cache-bytes",
            "size of thread caches after the next start, from 0 to 32768",
        ),
        flags::integer(
            "quiet-purge-ms",
            "purge after this time without requests, from 1000; 0: never",
        ),
        flags::size(
            "soft-limit-bytes",
            "purge when memory exceeds this, from 67108864; 0: no limit",
        ),
        flags::size(
            "hard-limit-bytes",
            "refuse large requests when memory reaches this; 0: no limit",
        ),
    ]
}

pub async fn run(matches: &ArgMatches) -> Result {
    let Some((name, matches)) = matches.subcommand() else { return help(&["heap"]) };
    if name == "profile" {
        return profile(matches).await;
    }
    // Report mistakes in the arguments before anything is sent.
    let action = Action::read(name, matches)?;
    let session = Session::open(matches).await?;
    let endpoints = endpoint::endpoints(&session, matches).await?;
    for at in &endpoints {
        let client = session.client_at(at)?;
        if endpoints.len() > 1 && !session.printer.is_json() {
            writeln!(output(), "{at}")?;
        }
        let done = action.run(&session, &client, matches).await;
        done.map_err(|failure| if endpoints.len() > 1 { failure.at(at) } else { failure })?;
    }
    Ok(())
}

/// The request to one member that the command line describes.
enum Action {
    Stats,
    Purge,
    Set(SetRequest),
    /// Prints the settings, after a change to this policy if there is one.
    Policy(Option<String>),
}

impl Action {
    fn read(name: &str, matches: &ArgMatches) -> Result<Action> {
        let policy = policy_argument(name, matches)?;
        Ok(match name {
            "stats" => Action::Stats,
            "purge" => Action::Purge,
            "set" => Action::Set(set_request(matches)?),
            _ => Action::Policy(policy),
        })
    }

    async fn run(&self, session: &Session, client: &Client, matches: &ArgMatches) -> Result {
        let answer = match self {
            Action::Stats => {
                let answer = client.heap_stats(matches.is_on("arenas")).await?;
                return session.printer.heap(&mut output(), &stats_rows(&answer), &answer);
            }
            Action::Purge => return purge(session, client, matches).await,
            Action::Set(request) => client.heap_set(request.clone()).await?,
            Action::Policy(Some(policy)) => {
                client.heap_set_policy(policy, matches.is_on("persist")).await?
            }
            Action::Policy(None) => client.heap_policy().await?,
        };
        print(session, &answer)
    }
}

fn policy_argument(name: &str, matches: &ArgMatches) -> Result<Option<String>> {
    match (name, matches.arguments().as_slice()) {
        ("policy", [policy]) => Ok(Some(policy.to_string_lossy().into_owned())),
        ("policy", []) if matches.is_on("persist") => {
            Err(Failure::usage("heap policy --persist needs a policy to keep"))
        }
        (_, []) => Ok(None),
        ("policy", _) => Err(Failure::usage("heap policy command takes one policy at most")),
        _ => Err(Failure::usage(format!("heap {name} command takes no arguments"))),
    }
}

fn set_request(matches: &ArgMatches) -> Result<SetRequest> {
    let switch = |name: &str| matches.get_one::<bool>(name).copied();
    let settings = Settings {
        policy: None,
        background_threads: switch("background-threads"),
        dirty_decay_ms: matches.integer("dirty-decay-ms"),
        muzzy_decay_ms: matches.integer("muzzy-decay-ms"),
        profiling: switch("profiling"),
        arenas: small(matches, "arenas")?,
        thread_cache_bytes: unsigned(matches, "thread-cache-bytes")?,
        quiet_purge_ms: unsigned(matches, "quiet-purge-ms")?,
        soft_limit_bytes: unsigned(matches, "soft-limit-bytes")?,
        hard_limit_bytes: unsigned(matches, "hard-limit-bytes")?,
    };
    if settings == Settings::default() {
        return Err(Failure::usage("heap set command needs something to set"));
    }
    let arena = small(matches, "arena")?;
    let persist = matches.is_on("persist");
    Ok(SetRequest { settings: Some(settings), arena, persist })
}

fn unsigned(matches: &ArgMatches, name: &str) -> Result<Option<u64>> {
    let number = matches.integer(name).map(u64::try_from).transpose();
    number.map_err(|_| Failure::usage(format!("--{name} must be 0 or more")))
}

fn small(matches: &ArgMatches, name: &str) -> Result<Option<u32>> {
    let number = matches.integer(name).map(u32::try_from).transpose();
    number.map_err(|_| Failure::usage(format!("--{name} must be from 0 to {}", u32::MAX)))
}

async fn purge(session: &Session, client: &Client, matches: &ArgMatches) -> Result {
    let answer = client.heap_purge(small(matches, "arena")?).await?;
    let rows = [
        number("resident_bytes_before", answer.resident_bytes_before),
        number("resident_bytes_after", answer.resident_bytes_after),
    ];
    session.printer.heap(&mut output(), &rows, &answer)
}

async fn profile(matches: &ArgMatches) -> Result {
    let file =
        PathBuf::from(matches.only_argument("heap profile command needs a FILE to save it in")?);
    paths::check_writable(&file, "heap profile needs the name of a file")
        .map_err(Failure::error)?;
    let session = Session::open(matches).await?;
    let answer = session.client.heap_profile().await?;
    let saved = fs::write(&file, &answer.pprof);
    saved.map_err(|error| {
        let why = errno::text(&error);
        Failure::error(format!("cannot write {}: {why}", file.display()))
    })?;
    if session.printer.is_json() {
        writeln!(output(), "{}", Object::new().text("path", &file.to_string_lossy()).finish())?;
    } else {
        writeln!(output(), "Profile saved at {}", file.display())?;
    }
    Ok(())
}

fn print(session: &Session, answer: &PolicyResponse) -> Result {
    let mut rows = settings_rows(&answer.in_force.clone().unwrap_or_default());
    let persisted = settings_rows(&answer.persisted.clone().unwrap_or_default());
    rows.push(("persisted".to_owned(), Value::Rows(persisted)));
    rows.push(number("memory_bytes", answer.memory_bytes));
    session.printer.heap(&mut output(), &rows, answer)
}

fn settings_rows(settings: &Settings) -> Vec<Row> {
    let row = |name: &str, value: Option<Value>| value.map(|value| (name.to_owned(), value));
    let count = |value: Option<u64>| value.map(|value| Value::Number(value.into()));
    let time = |value: Option<i64>| value.map(|value| Value::Number(value.into()));
    let rows = [
        row("policy", settings.policy.clone().map(Value::Text)),
        row("background_threads", settings.background_threads.map(Value::Switch)),
        row("dirty_decay_ms", time(settings.dirty_decay_ms)),
        row("muzzy_decay_ms", time(settings.muzzy_decay_ms)),
        row("profiling", settings.profiling.map(Value::Switch)),
        row("arenas", count(settings.arenas.map(u64::from))),
        row("thread_cache_bytes", count(settings.thread_cache_bytes)),
        row("quiet_purge_ms", count(settings.quiet_purge_ms)),
        row("soft_limit_bytes", count(settings.soft_limit_bytes)),
        row("hard_limit_bytes", count(settings.hard_limit_bytes)),
    ];
    rows.into_iter().flatten().collect()
}

fn stats_rows(stats: &StatsResponse) -> Vec<Row> {
    let purges = stats.purges.unwrap_or_default();
    let purges = vec![
        number("quiet", purges.quiet),
        number("soft_limit", purges.soft_limit),
        number("hard_limit", purges.hard_limit),
        number("asked_for", purges.asked_for),
        number("failed", purges.failed),
        number("given_back_bytes", purges.given_back_bytes),
    ];
    let mut rows = vec![
        number("allocated_bytes", stats.allocated_bytes),
        number("active_bytes", stats.active_bytes),
        number("metadata_bytes", stats.metadata_bytes),
        number("resident_bytes", stats.resident_bytes),
        number("mapped_bytes", stats.mapped_bytes),
        number("retained_bytes", stats.retained_bytes),
        number("purgeable_bytes", stats.purgeable_bytes),
        switch("background_threads", stats.background_threads),
        number("background_thread_count", stats.background_thread_count),
        number("dirty_decay_ms", stats.dirty_decay_ms),
        number("muzzy_decay_ms", stats.muzzy_decay_ms),
        number("arena_limit", stats.arena_limit),
        number("thread_cache_bytes_max", stats.thread_cache_bytes_max),
        switch("profiling_available", stats.profiling_available),
        switch("profiling_active", stats.profiling_active),
        number("profiling_sample_bytes", stats.profiling_sample_bytes),
        number("process_resident_bytes", stats.process_resident_bytes),
        number("promised_bytes", stats.promised_bytes),
        switch("at_hard_limit", stats.at_hard_limit),
        number("refused_count", stats.refused_count),
        ("purges".to_owned(), Value::Rows(purges)),
    ];
    rows.extend(stats.arenas.iter().map(arena_row));
    rows
}

fn arena_row(arena: &Arena) -> Row {
    let rows = vec![
        number("thread_count", arena.thread_count),
        number("small_bytes", arena.small_bytes),
        number("large_bytes", arena.large_bytes),
        number("active_bytes", arena.active_bytes),
        number("dirty_bytes", arena.dirty_bytes),
        number("muzzy_bytes", arena.muzzy_bytes),
        number("metadata_bytes", arena.metadata_bytes),
        number("resident_bytes", arena.resident_bytes),
        number("mapped_bytes", arena.mapped_bytes),
        number("retained_bytes", arena.retained_bytes),
        number("dirty_decay_ms", arena.dirty_decay_ms),
        number("muzzy_decay_ms", arena.muzzy_decay_ms),
    ];
    (format!("arena_{}", arena.index), Value::Rows(rows))
}

fn number(name: &str, value: impl Into<i128>) -> Row {
    (name.to_owned(), Value::Number(value.into()))
}

fn switch(name: &str, on: bool) -> Row {
    (name.to_owned(), Value::Switch(on))
}
