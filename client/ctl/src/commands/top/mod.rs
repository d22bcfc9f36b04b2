//! `top`: members, rates, latencies, and the busiest keys, calls and clients, redrawn on a terminal until stopped.
//!
//! ```text
//!  Status, /metrics of each endpoint --> Sample, twice --> rates --+
//!  a watch of the keys, for a while  --> Changes ------------------+--> frame
//! ```
//!
//! A statistic that no server gives is left out. Names and keys may hold any bytes, and are printed as text.

mod changes;
mod frame;
mod json;
mod sample;
mod stats;

use std::io::Write;
use std::time::Duration;

use clap::{ArgMatches, Command};
use console::Term;
use kvorum_client::Client;
use tokio::time::{Instant, sleep_until};

use self::changes::Changes;
use self::frame::Screen;
use self::sample::{Sample, Target};
use super::{endpoint, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;
use crate::signals::Signals;

/// Default time between two frames, and its limits.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Default number of parts of a key that make its prefix, and its limit.
const DEPTH: i64 = 2;
const DEPTH_MAX: i64 = 100;

pub fn command() -> Command {
    flags::command("top", "Shows members, rates, latencies, and the busiest keys and clients, live")
        .long_about(
            "Shows members, rates, latencies, and the busiest keys and clients, live, until it is stopped.\n\n\
             With one endpoint it shows all members. Statistics come from the status and the metrics of each. The busiest prefixes come from a watch, which takes \
             at most 10000 changes from one endpoint for each frame. Without a terminal, or with -w json, one frame is \
             printed, and the exit code is 1 if no member answers.",
        )
        .arg(flags::switch("once", "print one frame, and exit"))
        .arg(flags::time("interval", "time between frames, over which rates are measured [default: 2s]"))
        .arg(flags::cluster())
        .arg(flags::text("prefix", "watch only the changes of keys with this prefix [default: all keys]"))
        .arg(flags::integer("depth", "number of a key's parts, each up to a /, that count as its prefix [default: 2]"))
}

/// The flags, checked.
struct Options {
    is_once: bool,
    interval: Duration,
    prefix: String,
    depth: usize,
}

impl Options {
    fn read(matches: &ArgMatches) -> Result<Options> {
        let refused = |text: String| Err(Failure::usage(text));
        if !matches.arguments().is_empty() {
            return refused("top takes no arguments".into());
        }
        let interval = matches.time("interval").unwrap_or(INTERVAL);
        if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
            return refused("--interval must be from 200ms to 1h".into());
        }
        let depth = matches.integer("depth").unwrap_or(DEPTH);
        let Some(depth) = usize::try_from(depth).ok().filter(|_| (1..=DEPTH_MAX).contains(&depth))
        else {
            return refused(format!("--depth must be from 1 to {DEPTH_MAX}"));
        };
        let is_once = matches.is_on("once");
        let prefix = matches.text("prefix").to_owned();
        Ok(Options { is_once, interval, prefix, depth })
    }
}

pub async fn run(matches: &ArgMatches) -> Result {
    let options = Options::read(matches)?;
    let session = Session::open(matches).await?;
    let mut endpoints = endpoint::endpoints(&session, matches).await?;
    if session.endpoints.len() == 1 && !matches.is_on("cluster") {
        endpoints.extend(other_members(&session.client).await);
    }
    let members = targets(&session, endpoints)?;
    let cluster = &session.client;
    let first = Sample::take(cluster, &members).await;
    if options.is_once || session.printer.is_json() || !Term::stdout().is_term() {
        let (changes, sample) = measure(cluster, &members, &options).await;
        let frame = if session.printer.is_json() {
            json::render(&first, &sample, &changes)
        } else {
            frame::render(Some(&first), &sample, Some(&changes))
        };
        output().write_all(frame.as_bytes())?;
        if sample.statuses().next().is_none() {
            return Err(Failure::error("no member answers"));
        }
        return Ok(());
    }
    let mut signals = Signals::catch()?;
    let screen = Screen::open()?;
    screen.draw(&frame::render(None, &first, None))?;
    let mut before = first;
    loop {
        let (changes, sample) = tokio::select! {
            measured = measure(cluster, &members, &options) => measured,
            () = signals.caught() => return Ok(()),
        };
        screen.draw(&frame::render(Some(&before), &sample, Some(&changes)))?;
        before = sample;
    }
}

/// One client URL of each member but the one that answers. Empty if that does not list them.
async fn other_members(client: &Client) -> Vec<String> {
    let listed = client.with_timeout(sample::TIME_MAX).member_list(false).await.unwrap_or_default();
    let own = listed.header.map(|header| header.member_id);
    let others = listed.members.into_iter().filter(|member| Some(member.id) != own);
    let urls = others.filter_map(|member| member.client_ur_ls.into_iter().next());
    urls.filter(|url| client.at(url).is_ok()).collect()
}

fn targets(session: &Session, endpoints: Vec<String>) -> Result<Vec<Target>> {
    let mut targets = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        let client = session.client_at(&endpoint)?;
        targets.push(Target { endpoint, client });
    }
    Ok(targets)
}

/// Waits for the interval, and counts the changes meanwhile. Then asks the endpoints again.
async fn measure(cluster: &Client, members: &[Target], options: &Options) -> (Changes, Sample) {
    let end = Instant::now() + options.interval;
    let changes = Changes::count(cluster, &options.prefix, options.depth, end).await;
    sleep_until(end).await;
    (changes, Sample::take(cluster, members).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_out_of_bounds_are_refused_with_the_bounds() {
        let read = |flag: &str| {
            let options = Options::read(&command().try_get_matches_from(["top", flag]).unwrap());
            options.map_err(|failure| failure.message().to_owned())
        };
        assert!(read("--interval=200ms").is_ok_and(|options| options.depth == 2));
        for flag in ["--interval=199ms", "--interval=61m"] {
            assert_eq!(read(flag).err().unwrap(), "--interval must be from 200ms to 1h");
        }
        for flag in ["--depth=0", "--depth=-1", "--depth=101"] {
            assert_eq!(read(flag).err().unwrap(), "--depth must be from 1 to 100");
        }
        assert_eq!(read("members").err().unwrap(), "top takes no arguments");
    }
}
