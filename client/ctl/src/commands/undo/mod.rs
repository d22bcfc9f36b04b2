//! `undo`: writes the values that the keys of a prefix had earlier, as new revisions.
//!
//! The earlier and the present keys are walked side by side. Each write is a transaction of its own, which holds only if its
//! key is as it was seen. A key that has its earlier value needs no write, so an interrupted undo is simply repeated.
//!
//! The deletes go first, because the earlier keys may fit a quota only without the newer ones.

mod listing;
mod step;
mod walk;

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;
use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::RangeRequest;
use kvorum_client::{Client, Error, prefix_request, times};

use self::listing::{Listing, When};
use self::step::{Options, Outcome};
use self::walk::{Walk, Walked};
use super::{bytes, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::go::json::Object;
use crate::session::Session;

/// The advice if the revision at which the present keys are listed is compacted.
const REPEAT: &str = "later keys are not all done, so repeat the command";

/// The advice if the revision of `--unchanged-since` is compacted. The same command would fail again.
const REPEAT_PREVIEW: &str = "--unchanged-since needs the history of its revision; repeat the preview without it for a \
                              newer revision, or repeat the command without it";

pub fn command() -> Command {
    flags::command("undo", "Reverts the keys with a prefix to a time or a revision")
        .long_about(
            "Shows what would change if the keys with a prefix got their earlier values. With --yes it writes them as new \
             revisions, so watchers see them.\n\n\
             It is not atomic, and can be repeated after an interruption. With --yes it exits with 1 if it has skipped a \
             key, because that changed meanwhile, its lease is gone, or the cluster has refused it.",
        )
        .override_usage("kvorumctl undo [OPTIONS] <prefix> --to <TIME|REVISION>")
        .arg(flags::text("to", "a revision, or a time such as 10:05 or \"10m ago\""))
        .arg(flags::switch("yes", "write the changes"))
        .arg(flags::integer("unchanged-since", "skip keys that changed after this revision, such as that of the preview"))
        .arg(flags::switch("delete-newer", "delete the keys that were created since"))
        .arg(flags::switch("without-lease", "write keys whose leases are gone, so that they never expire"))
        .arg(flags::text("from", "backup file or location to read the earlier keys from; needs the program kvorum"))
        .arg(flags::text("backup-identity", "file with the secret keys for an encrypted location"))
        .arg(flags::text("backup-cluster", "id of the cluster in the location [default: that of the endpoints]"))
        .arg(flags::switch("backup-instance-credentials", "ask the cloud's metadata address for the location's credentials"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let prefix = matches.only_argument("undo command needs one argument as prefix")?;
    let when = when(matches.text("to"))?;
    let Session { client, printer, .. } = Session::open(matches).await?;

    // The earlier keys come from the cluster's own history, or from the backup that `--from` names.
    let from = matches.text("from");
    let earlier = if from.is_empty() {
        Listing::of_history(&client, bytes(prefix.clone()), when).await?
    } else {
        let cluster = listing::own_cluster(&client, from).await?;
        Listing::of_backup(from, &cluster, &prefix, when, matches)?
    };
    let warning = listing::warning_about(&client, from).await?;
    if let Some(warning) = &warning {
        errln!("{warning}");
    }
    if let When::Time(time) = when {
        errln!("At {}: revision {}", times::format(time), earlier.revision);
    }

    let options = options(matches);
    let present = list_present(&client, bytes(prefix.clone()), options).await?;
    let to = earlier.revision;
    let at = present.revision;

    // Compare both listings key by key, and print or write each difference.
    let mut walk = Walk::new(&client, printer, options);
    walk.run(earlier, present).await?;
    let Walked { counts, first_refusal, output_error } = walk.finish().await?;
    if let Some(error) = output_error {
        return Err(error.into());
    }
    if printer.is_json() {
        writeln!(output(), "{}", summary_json(to, at, &counts, options))?;
    } else {
        writeln!(output(), "Revision {to} against revision {at}: {}.", summary(&counts, options))?;
    }
    if options.writes {
        return check_skipped(&counts, first_refusal);
    }

    // This was a preview. If it found something to write, say how to write exactly that.
    let has_writes = counts.keys().any(|outcome| outcome.is_write());
    if has_writes && !printer.is_json() {
        // A backup location may resolve a time in an earlier timeline, whose revisions mean other states. So the advice
        // repeats the time there.
        let target = if from.is_empty() { When::Revision(to) } else { when };
        print_how_to_write(target, at)?;
        // A long preview has scrolled the first warning away.
        if let Some(warning) = &warning {
            errln!("{warning}");
        }
    }
    Ok(())
}

fn options(matches: &ArgMatches) -> Options {
    Options {
        writes: matches.is_on("yes"),
        deletes_newer: matches.is_on("delete-newer"),
        drops_leases: matches.is_on("without-lease"),
        unchanged_since: matches.integer("unchanged-since"),
    }
}

/// Begins to list the present keys, once the revision of `--unchanged-since` is known to be readable.
async fn list_present(client: &Client, prefix: Bytes, options: Options) -> Result<Listing> {
    let Some(revision) = options.unchanged_since else {
        return Listing::of_present(client, prefix, REPEAT).await;
    };
    check_readable(client, prefix.clone(), revision).await?;
    // A compaction of the present revision removes the older one of `--unchanged-since` too.
    Listing::of_present(client, prefix, REPEAT_PREVIEW).await
}

/// Prints the flags that write the changes of a preview, which compared `target` with revision `at`.
fn print_how_to_write(target: When, at: i64) -> Result {
    let to = match target {
        When::Time(time) => times::format(time),
        When::Revision(revision) => revision.to_string(),
    };
    let advice = format!(
        "Nothing was written. To write, repeat this with --to {to} --unchanged-since {at} --yes."
    );
    writeln!(output(), "{advice} That is not atomic: each key gets a revision of its own.")?;
    Ok(())
}

/// Fails if the keys cannot be read at the revision of `--unchanged-since`. A step would notice that only after others
/// have written.
async fn check_readable(client: &Client, prefix: Bytes, revision: i64) -> Result {
    let request = RangeRequest { revision, count_only: true, ..prefix_request(prefix) };
    client.range(request).await.map_err(|error| listing::explained(error, REPEAT_PREVIEW))?;
    Ok(())
}

fn summary(counts: &BTreeMap<Outcome, u64>, options: Options) -> String {
    let parts: Vec<String> = counts
        .iter()
        .map(|(outcome, count)| format!("{count} {}", outcome.text(options.writes)))
        .collect();
    if parts.is_empty() { "nothing differs".to_owned() } else { parts.join(", ") }
}

fn summary_json(to: i64, at: i64, counts: &BTreeMap<Outcome, u64>, options: Options) -> String {
    let counts = counts
        .iter()
        .fold(Object::new(), |all, (outcome, count)| all.number(outcome.name(), *count));
    Object::new()
        .number("to_revision", to)
        .number("revision", at)
        .always("is_preview", !options.writes)
        .object("counts", Some(counts))
        .finish()
}

/// Fails if a key was skipped.
fn check_skipped(counts: &BTreeMap<Outcome, u64>, first_refusal: Option<Error>) -> Result {
    if let Some(error) = first_refusal {
        return Err(Failure::error(format!(
            "some keys were refused, the first with: {error}; remove the cause, and then repeat the command"
        )));
    }
    let has_changed = counts.contains_key(&Outcome::Changed);
    let has_lost_lease = counts.contains_key(&Outcome::LeaseGone);
    let reason = match (has_changed, has_lost_lease) {
        (false, false) => return Ok(()),
        (true, false) => "have changed meanwhile",
        (false, true) => "have lost their leases",
        (true, true) => "have changed meanwhile or lost their leases",
    };
    Err(Failure::error(format!("some keys {reason}, and were skipped")))
}

fn when(text: &str) -> Result<When> {
    match text.parse() {
        Ok(revision) if revision > 0 => Ok(When::Revision(revision)),
        _ if text.is_empty() => {
            Err(Failure::usage("undo command needs --to with a time or a revision"))
        }
        _ => times::parse(text).map(When::Time).map_err(Failure::usage),
    }
}
