//! `history`: lists the changes of a key with their times. Only kvorum's servers support it, not etcd's.

use clap::{ArgMatches, Command};
use kvorum_client::admin::{ChangesRequest, ChangesResponse};

use super::{bytes, output};
use crate::failure::Result;
use crate::flags::{self, Flags};
use crate::session::Session;

pub fn command() -> Command {
    flags::command("history", "Lists the changes of a key, with their times")
        .long_about(
            "Prints the changes of a key since the last compaction, the newest first: time, revision, kind of change, \
             and value.\n\n\
             Times are in the local time zone, which the variable TZ changes. `get --at` reads keys as they were at one \
             of them.",
        )
        .override_usage("kvorumctl history [OPTIONS] <key>")
        .arg(flags::consistency())
        .arg(flags::integer("limit", "limit of changes, 0 for no limit [default: 0]"))
        .arg(flags::integer("rev", "only changes at this revision or before, 0 for all [default: 0]"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let key = matches.only_argument("history command needs one argument as key")?;
    let key = bytes(key);
    let serializable = flags::is_serializable(matches.text("consistency"))?;
    let limit = matches.integer("limit").filter(|limit| *limit > 0);
    let mut left_count = limit.map_or(u64::MAX, i64::unsigned_abs);
    let session = Session::open(matches).await?;
    let mut max_revision = matches.integer("rev").unwrap_or(0);
    let mut all = ChangesResponse::default();
    loop {
        let limit = u32::try_from(left_count).unwrap_or(0);
        let request = ChangesRequest { key: key.clone(), max_revision, limit, serializable };
        let page = session.client.changes(request).await?;
        left_count = left_count.saturating_sub(page.changes.len() as u64);
        max_revision = page.next_revision;
        all.changes.extend(page.changes);
        if max_revision == 0 || left_count == 0 {
            all.next_revision = max_revision;
            return session.printer.history(&mut output(), &all);
        }
    }
}
