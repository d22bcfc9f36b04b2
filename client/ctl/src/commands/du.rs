//! `du`: shows which folders and keys take the space.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{ArgMatches, Command};
use kvorum_client::admin::{self, CountLeasesRequest, MeasureRequest, MeasureResponse};
use kvorum_client::api::etcdserverpb::RangeRequest;
use kvorum_client::{Client, Error, prefix_request};
use kvorum_types::{BadDuration, NamedUsage, Usage, UsageCounter, parse_duration};
use tonic::Code;

use super::{bytes, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

const DEPTH: u32 = 2;
const FOLDERS: u32 = 20;
const KEYS: u32 = 5;

/// The most folders or keys that a member sends.
const ROWS_MAX: u32 = 10_000;

/// The keys in one page of an etcd. Each may have a value of 1.5 MiB.
const PAGE_KEYS: usize = 500;

pub fn command() -> Command {
    flags::command("du", "Shows the folders and keys that take the most space")
        .long_about(
            "Shows keys, live bytes and bytes of history by folder, the largest first, and the largest keys. A folder is a \
             prefix that ends with a slash, and counts everything below it. Bytes are the lengths of keys and values. History \
             is all changes since the last compaction. Only keys that the user may read count. Without a prefix, it also shows the \
             leases of each user.\n\n\
             kvorum answers from its index. From an etcd all values are read, and history is not known.",
        )
        .override_usage("kvorumctl du [OPTIONS] [prefix]")
        .arg(flags::integer("depth", "levels of folders below the prefix [default: 2]"))
        .arg(flags::integer("limit", "number of folders to show [default: 20]"))
        .arg(flags::integer("keys", "number of keys to show [default: 5]"))
        .arg(flags::text("since", "also show the growth in this time, such as 24h or 7d"))
        .arg(flags::text("consistency", "l for linearizable, s for serializable, which needs no leader [default: l]"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let request = request(matches)?;
    let session = Session::open(matches).await?;
    let (answer, has_history) = match session.client.measure(request.clone()).await {
        Err(Error::Status(status)) if status.code() == Code::Unimplemented => {
            (by_pages(&session.client, &request).await?, false)
        }
        answer => (answer?, true),
    };
    if request.since_unix_seconds > 0 && answer.earlier_unix_seconds == 0 {
        errln!(
            "Warning: growth is not known: kvorum takes its first sample a minute after its start, and etcd takes none"
        );
    }
    let leases = match has_history && request.prefix.is_empty() {
        true => {
            let serializable = request.serializable;
            session.client.count_leases(CountLeasesRequest { serializable }).await?
        }
        false => Vec::new(),
    };
    session.printer.usage(&mut output(), &answer, &leases, has_history)
}

fn request(matches: &ArgMatches) -> Result<MeasureRequest> {
    let mut arguments = matches.arguments();
    if arguments.len() > 1 {
        return Err(Failure::usage("du takes at most one prefix"));
    }
    let count = |name: &str, default: u32| {
        let count = matches.integer(name).map_or(Ok(default), u32::try_from).ok();
        count
            .filter(|it| *it <= ROWS_MAX)
            .ok_or_else(|| Failure::usage(format!("--{name} must be from 0 to {ROWS_MAX}")))
    };
    let since_unix_seconds = match matches.text("since") {
        "" => 0,
        text => {
            let age_seconds = match parse_duration(text) {
                Ok(age) => age.as_secs(),
                Err(BadDuration::TooLong) => u64::MAX,
                Err(error) => return Err(Failure::usage(format!("--since: {error} {text:?}"))),
            };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            now.saturating_sub(age_seconds).max(1)
        }
    };
    Ok(MeasureRequest {
        prefix: arguments.pop().map(bytes).unwrap_or_default(),
        depth: count("depth", DEPTH)?,
        folder_limit: count("limit", FOLDERS)?,
        key_limit: count("keys", KEYS)?,
        since_unix_seconds,
        serializable: flags::is_serializable(matches.text("consistency"))?,
    })
}

/// Reads all keys and values, from a server that does not sum them up.
async fn by_pages(client: &Client, request: &MeasureRequest) -> Result<MeasureResponse, Error> {
    let MeasureRequest { prefix, depth, folder_limit, key_limit, serializable, .. } =
        request.clone();
    let mut counter =
        UsageCounter::new(&prefix, depth as usize, folder_limit as usize, key_limit as usize);
    let mut pages =
        client.pages(RangeRequest { serializable, ..prefix_request(prefix.clone()) }, PAGE_KEYS);
    let mut revision = None;
    while let Some(page) = pages.next().await {
        let page = page?;
        revision = revision.or(page.header.map(|header| header.revision));
        for kv in page.kvs {
            let live_bytes = (kv.key.len() + kv.value.len()) as u64;
            counter.add(&kv.key, Usage { key_count: 1, live_bytes, history_bytes: 0 });
        }
    }
    let to_proto = |NamedUsage { name, usage: Usage { key_count, live_bytes, history_bytes } }| {
        admin::NamedUsage {
            name,
            usage: Some(admin::Usage { key_count, live_bytes, history_bytes }),
            earlier: None,
        }
    };
    let summary = counter.finish();
    Ok(MeasureResponse {
        revision: revision.unwrap_or(0),
        total: Some(to_proto(NamedUsage { name: prefix, usage: summary.total })),
        folders: summary.folders.into_iter().map(to_proto).collect(),
        keys: summary.keys.into_iter().map(to_proto).collect(),
        folder_count: summary.folder_count,
        earlier_unix_seconds: 0,
    })
}
