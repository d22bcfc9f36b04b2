//! `get`: reads a key or a range.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{ArgMatches, Command};
use jiff::Timestamp;
use kvorum_client::admin::RevisionAtRequest;
use kvorum_client::api::etcdserverpb::RangeRequest;
use kvorum_client::api::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_client::times;
use kvorum_client::{EVERY_KEY_AFTER, prefix_end};

use super::{bytes, output};
use crate::failure::{BAD_FEATURE, Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

pub fn command() -> Command {
    flags::command("get", "Gets the key or a range of keys")
        .long_about(
            "Prints a key or a range of keys, each on a line, with its value on the next line.\n\n\
             With range_end, these are the keys from the first one up to range_end, without range_end itself. \
             --write-out=json and --write-out=fields also print revisions, versions and leases.",
        )
        .override_usage("kvorumctl get [OPTIONS] <key> [range_end]")
        .arg(flags::text("at", "read as of this time: 10:05, \"10m ago\", \"2026-12-26 10:05\" or RFC 3339 (kvorum's servers only)").value_name("TIME"))
        .arg(flags::consistency())
        .arg(flags::switch("count-only", "get only the count (with --write-out=fields)"))
        .arg(flags::switch("from-key", "get the key and every key after it"))
        .arg(flags::switch("keys-only", "get keys without their values"))
        .arg(flags::integer("limit", "limit of keys, 0 for no limit [default: 0]"))
        .arg(flags::text("order", "ASCEND or DESCEND [default: ASCEND]"))
        .arg(flags::switch("prefix", "get the keys that begin with the key"))
        .arg(flags::switch("print-value-only", "print no keys (with --write-out=simple)"))
        .arg(flags::integer("rev", "read at this revision, 0 for the newest [default: 0]"))
        .arg(flags::text("sort-by", "CREATE, KEY, MODIFY, VALUE or VERSION [default: KEY]"))
        .arg(flags::integer("min-create-rev", "only keys created at this revision or later"))
        .arg(flags::integer("max-create-rev", "only keys created at this revision or before"))
        .arg(flags::integer("min-mod-rev", "only keys changed at this revision or later"))
        .arg(flags::integer("max-mod-rev", "only keys changed at this revision or before"))
        .arg(flags::switch("stream", "stream the answer in chunks (servers from 3.7)"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let mut request = request_by_revision(matches)?;
    let time = time_of(matches)?;
    let session = Session::open(matches).await?;
    if let Some(time) = time {
        request.revision = revision_at(&session, time, request.serializable).await?;
    }
    let answer = if matches.is_on("stream") {
        session.client.range_stream(request).await?.collect().await?
    } else {
        session.client.range(request).await?
    };
    let mut printer = session.printer;
    if matches.is_on("count-only") && !printer.is_fields() {
        return Err(Failure::usage("--count-only is only for `--write-out=fields`"));
    }
    if matches.is_on("print-value-only") {
        if !printer.is_simple() {
            return Err(Failure::usage("print-value-only is only for `--write-out=simple`"));
        }
        printer = printer.values_only();
    }
    printer.range(&mut output(), &answer)
}

/// Returns the time of `--at`, if it is given.
fn time_of(matches: &ArgMatches) -> Result<Option<Timestamp>> {
    if !matches.contains_id("at") {
        return Ok(None);
    }
    if matches.integer("rev").is_some_and(|revision| revision > 0) {
        return Err(Failure::usage(
            "`--at` and `--rev` cannot be set at the same time, choose one",
        ));
    }
    let time = times::parse(matches.text("at"));
    time.map(Some).map_err(|reason| Failure::usage(format!("bad `--at`: {reason}")))
}

/// Asks for the revision of a time, and shows both on standard error, so that the output stays that of any `get`.
async fn revision_at(session: &Session, time: Timestamp, serializable: bool) -> Result<i64> {
    let unix_seconds = times::unix_seconds(time);
    let formatted = times::format(time);
    let found = session.client.revision_at_with(RevisionAtRequest { unix_seconds, serializable });
    let failed = |reason: &str| Failure::error(format!("cannot read at {formatted}: {reason}"));
    let revision = found.await.map_err(|error| failed(&error.to_string()))?;
    times::check_revision(revision).map_err(failed)?;
    errln!("At {formatted}: revision {revision}");
    Ok(revision)
}

/// Returns the request that the flags describe, for the operation of a transaction.
pub fn request(matches: &ArgMatches) -> Result<RangeRequest> {
    if matches.contains_id("at") {
        return Err(Failure::usage("`--at` cannot be used in a transaction, use `--rev`"));
    }
    request_by_revision(matches)
}

/// Returns the request that all flags but `--at` describe.
fn request_by_revision(matches: &ArgMatches) -> Result<RangeRequest> {
    let arguments = matches.arguments();
    if arguments.is_empty() {
        return Err(Failure::usage(
            "get command needs one argument as key and an optional argument as range_end",
        ));
    }
    if matches.is_on("keys-only") && matches.is_on("count-only") {
        return Err(Failure::usage(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
        ));
    }
    let serializable = flags::is_serializable(matches.text("consistency"))?;
    let (key, range_end) = range(matches, arguments)?;
    let (sort_order, sort_target) = sort(matches.text("order"), matches.text("sort-by"))?;
    let positive = |name: &str| matches.integer(name).filter(|number| *number > 0).unwrap_or(0);
    for (min, max) in [("min-create-rev", "max-create-rev"), ("min-mod-rev", "max-mod-rev")] {
        if positive(max) > 0 && positive(min) > positive(max) {
            let text = format!("--{min}={} > --{max}={}", positive(min), positive(max));
            return Err(Failure::new(BAD_FEATURE, text));
        }
    }
    Ok(RangeRequest {
        key,
        range_end,
        limit: matches.integer("limit").unwrap_or(0),
        revision: positive("rev"),
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        serializable,
        keys_only: matches.is_on("keys-only"),
        count_only: matches.is_on("count-only"),
        min_mod_revision: positive("min-mod-rev"),
        max_mod_revision: positive("max-mod-rev"),
        min_create_revision: positive("min-create-rev"),
        max_create_revision: positive("max-create-rev"),
    })
}

/// Returns key and range_end from the arguments and the flags --prefix and --from-key.
pub fn range(matches: &ArgMatches, arguments: Vec<OsString>) -> Result<(Bytes, Bytes)> {
    let prefix = matches.is_on("prefix");
    let from_key = matches.is_on("from-key");
    if prefix && from_key {
        return Err(Failure::usage(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    let mut arguments = arguments.into_iter().map(bytes);
    let key = arguments.next().unwrap_or_default();
    let range_end = arguments.next();
    if (prefix || from_key) && range_end.is_some() {
        return Err(Failure::usage(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    // Keys cannot be empty, so an empty key stands for the smallest possible one.
    let first_key = || Bytes::from_static(b"\0");
    let open_end = || Bytes::from_static(EVERY_KEY_AFTER);
    Ok(match (prefix || from_key, key.is_empty()) {
        (false, _) => (key, range_end.unwrap_or_default()),
        (true, true) => (first_key(), open_end()),
        (true, false) if prefix => {
            let end = prefix_end(&key);
            (key, end)
        }
        (true, false) => (key, open_end()),
    })
}

fn sort(order: &str, target: &str) -> Result<(SortOrder, SortTarget)> {
    let sort_order = match order.to_uppercase().as_str() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort order {order}"))),
    };
    let sort_target = match target.to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort target {target}"))),
    };
    // Keys are in ascending order anyway. If asked to sort, a server would first read all of them.
    if sort_target == SortTarget::Key && sort_order == SortOrder::Ascend {
        return Ok((SortOrder::None, sort_target));
    }
    Ok((sort_order, sort_target))
}

#[cfg(test)]
#[path = "get_tests.rs"]
mod tests;
