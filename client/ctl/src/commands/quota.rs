//! `quota`: limits the keys and bytes of prefixes. Only kvorum's servers support it, not etcd's.

use std::io::Write;

use bytes::Bytes;
use clap::{Arg, ArgMatches, Command};
use kvorum_client::admin::{Quota, QuotaUsage};
use kvorum_types::parse_size;

use super::{bytes, help, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

/// The flags of a quota's limits.
const LIMITS: [&str; 3] = ["keys", "bytes", "history-bytes"];

pub fn command() -> Command {
    let size = |name, help| flags::text(name, help).value_name("SIZE").value_parser(parse_size);
    let set = flags::command("set", "Sets the quota of a prefix, in place of any that it has")
        .override_usage("kvorumctl quota set [OPTIONS] <prefix>")
        .arg(size("bytes", "limit on the lengths of live keys and values, such as 1GiB"))
        .arg(Arg::value_parser(
            flags::integer("keys", "limit on the number of keys"),
            clap::value_parser!(u64),
        ))
        .arg(size(
            "history-bytes",
            "limit on the lengths of all changes since the last compaction",
        ));
    let list = flags::command("list", "Lists the quotas, with their use");
    let delete = flags::command("delete", "Deletes the quota of a prefix, and no key")
        .override_usage("kvorumctl quota delete <prefix>");
    flags::group("quota", "Limits the keys and bytes of prefixes")
        .long_about(
            "Sets, lists and deletes quotas. A write beyond the quota of any of its key's prefixes fails, and other \
             prefixes are not affected. Deletes always pass.",
        )
        .subcommands([set, list, delete])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("set", matches)) => set(matches).await,
        Some(("delete", matches)) => {
            let prefix = prefix(matches)?;
            let session = Session::open(matches).await?;
            session.client.delete_quota(prefix).await.map_err(Failure::of_own_call)?;
            let done = if session.printer.is_json() { "{}" } else { "Quota deleted" };
            Ok(writeln!(output(), "{done}")?)
        }
        Some((_, matches)) if !matches.arguments().is_empty() => {
            Err(Failure::usage("quota list takes no arguments"))
        }
        Some((_, matches)) => {
            let session = Session::open(matches).await?;
            let quotas = session.client.quotas().await.map_err(Failure::of_own_call)?;
            session.printer.quotas(&mut output(), quotas)
        }
        None => help(&["quota"]),
    }
}

async fn set(matches: &ArgMatches) -> Result {
    let limits = LIMITS.map(|name| matches.get_one::<u64>(name).copied());
    let [key_count_max, live_bytes_max, history_bytes_max] = limits;
    let prefix = prefix(matches)?;
    if limits == [None; 3] {
        return Err(Failure::usage("quota set needs --bytes, --keys or --history-bytes"));
    }
    let quota = Quota { prefix, key_count_max, live_bytes_max, history_bytes_max };
    let session = Session::open(matches).await?;
    let before = session.client.quotas().await.map_err(Failure::of_own_call)?;
    let usage = session.client.set_quota(quota.clone()).await.map_err(Failure::of_own_call)?;
    if let Some(old) =
        before.into_iter().filter_map(|it| it.quota).find(|it| it.prefix == quota.prefix)
    {
        warn_of_dropped(&old, matches);
    }
    let mut used = limits.into_iter().zip([usage.key_count, usage.live_bytes, usage.history_bytes]);
    if used.any(|(limit, used)| limit.is_some_and(|limit| used > limit)) {
        errln!("Warning: the prefix is above this quota already, so writes that add to it fail");
    }
    session
        .printer
        .quotas(&mut output(), vec![QuotaUsage { quota: Some(quota), usage: Some(usage) }])
}

/// Names the limits of the replaced quota that were not given again, as the flags that bring them back.
fn warn_of_dropped(old: &Quota, matches: &ArgMatches) {
    let dropped: Vec<String> = LIMITS
        .into_iter()
        .zip([old.key_count_max, old.live_bytes_max, old.history_bytes_max])
        .filter(|(flag, _)| !matches.contains_id(flag))
        .filter_map(|(flag, limit)| Some(format!("--{flag} {}", limit?)))
        .collect();
    if !dropped.is_empty() {
        errln!("Warning: quota set replaces all limits, and has dropped {}", dropped.join(" "));
    }
}

fn prefix(matches: &ArgMatches) -> Result<Bytes> {
    matches.only_argument("one prefix is needed; \"\" stands for all keys").map(bytes)
}
