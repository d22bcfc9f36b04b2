//! `defrag`: defragments the stores of members, which returns unused disk space to the file system.

use std::convert::Infallible;
use std::ffi::OsString;
use std::future;
use std::io::Write;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command};
use futures_util::future::join_all;
use indicatif::ProgressBar;
use kvorum_client::{Client, Error};
use tokio::time::sleep;

use super::{endpoint, output, snapshot};
use crate::failure::{ERROR, Failure, Result};
use crate::flags;
use crate::go::duration;
use crate::program;
use crate::session::Session;

/// Interval of requests for a member's progress, while a progress bar is shown.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Default time limit. Gigabytes take minutes, and a member continues even if no client waits. So there is a shorter
/// limit only if the user sets one, as with `snapshot save`.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

pub fn command() -> Command {
    flags::command("defrag", "Defragments the storage of the members with given endpoints")
        .long_about(
            "Returns free space in the stores of the members to their disks, one member after the other.\n\n\
             A member of kvorum serves its clients meanwhile, one of etcd does not. `compaction` makes the space free.",
        )
        .arg(flags::cluster())
        // A flag of etcdctl up to 3.5.
        .arg(flags::text("data-dir", "a member's directory, while it does not run").hide(true))
}

pub async fn run(matches: &ArgMatches) -> Result {
    if let Some(dir) = matches.get_one::<String>("data-dir") {
        let words = ["defrag", "--data-dir", dir].map(OsString::from);
        return program::become_server("etcdutl", words);
    }
    let session = Session::open(matches).await?;
    let endpoints = endpoint::endpoints(&session, matches).await?;
    let clients = session.clients_at(&endpoints)?;
    // The dead members are found together: each costs its whole timeout.
    let found = join_all(clients.iter().map(find)).await;
    let mut has_failed = false;
    for ((endpoint, client), (found, search_time)) in endpoints.iter().zip(&clients).zip(found) {
        let started = Instant::now();
        let done = match found {
            Ok(()) => defragment(client, session.time_limit.unwrap_or(TIME_MAX)).await,
            Err(error) => Err(error),
        };
        let took = duration::format(search_time + started.elapsed());
        match done {
            Ok(()) => {
                let mut out = output();
                writeln!(out, "Finished defragmenting etcd member[{endpoint}]. took {took}")?;
            }
            Err(error) => {
                has_failed = true;
                errln!("Failed to defragment etcd member[{endpoint}]. took {took}. ({error})");
            }
        }
    }
    if has_failed { Err(Failure::silent(ERROR)) } else { Ok(()) }
}

/// Sends a member a simple request, which has the usual timeout. Also returns the time that it took.
async fn find(client: &Client) -> (Result<(), Error>, Duration) {
    let started = Instant::now();
    let answered = client.status().await;
    (answered.map(drop), started.elapsed())
}

async fn defragment(client: &Client, time_max: Duration) -> Result<(), Error> {
    // It may have died since, while others were defragmented.
    find(client).await.0?;
    let client = &client.with_timeout(time_max);
    let bar = snapshot::progress();
    let done = tokio::select! {
        done = client.defragment() => done.map(drop),
        never = follow(client, &bar) => match never {},
    };
    bar.finish_and_clear();
    done
}

/// Shows a member's progress while the defragmentation runs. Only kvorum's servers report it.
async fn follow(client: &Client, bar: &ProgressBar) -> Infallible {
    while !bar.is_hidden() {
        sleep(PROGRESS_INTERVAL).await;
        let Ok(progress) = client.defragmentation().await else { break };
        bar.set_length(progress.total_bytes.max(progress.moved_bytes));
        bar.set_position(progress.moved_bytes);
    }
    future::pending().await
}
