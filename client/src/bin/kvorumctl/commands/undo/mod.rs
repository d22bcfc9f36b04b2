//! `undo`: writes the values that the keys of a prefix had earlier, as new revisions.
//!
//! The earlier and the present keys are walked side by side. Each write is a transaction of its own, which holds only if its
//! key is as it was seen. A key that has its earlier value needs no write, so an interrupted undo is simply repeated.

mod listing;
mod step;

use std::collections::BTreeMap;
use std::io::Write;

use chrono::Local;
use clap::{ArgMatches, Command};
use futures_util::stream::{FuturesOrdered, StreamExt};
use kvorum_client::{Client, times};

use self::listing::{Listing, When};
use self::step::{Outcome, Rules, Step};
use super::{bytes, output};
use crate::failure::{BAD_ARGUMENTS, ERROR, Failure};
use crate::flags::{self, Flags};
use crate::go::quote::quoted;
use crate::session::Session;

/// The number of writes in flight.
const WRITES_MAX: usize = 32;

pub fn command() -> Command {
    Command::new("undo")
        .about("Puts the keys with a prefix back to a time or a revision")
        .long_about(
            "Shows what would change if the keys with a prefix got their earlier values. With --yes it writes them as new \
             revisions, so watchers see them.\n\n\
             It is not atomic, and can be repeated after an interruption. It ends with 1 if it has skipped a key that \
             changed meanwhile.",
        )
        .override_usage("kvorumctl undo [OPTIONS] <prefix> --to <TIME|REVISION>")
        .arg(flags::arguments())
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

pub async fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let Ok([prefix]) = <[_; 1]>::try_from(matches.arguments()) else {
        return Err(Failure::new(BAD_ARGUMENTS, "undo command needs one argument as prefix"));
    };
    let when = when(matches.text("to"))?;
    let client = Session::open(matches).await?.client;
    let earlier = match matches.text("from") {
        "" => Listing::of_history(&client, bytes(prefix.clone()), when).await?,
        source => {
            let cluster = client.status().await?.header.unwrap_or_default().cluster_id;
            Listing::of_backup((source, cluster), &prefix, when, matches)?
        }
    };
    if let When::Time(time) = when {
        errln!("At {}: revision {}", times::format(&time), earlier.revision);
    }
    let present = Listing::of_present(&client, bytes(prefix)).await?;
    let rules = Rules {
        writes: matches.is_on("yes"),
        deletes_newer: matches.is_on("delete-newer"),
        drops_leases: matches.is_on("without-lease"),
        unchanged_since: matches.integer("unchanged-since"),
    };
    let (to, at) = (earlier.revision, present.revision);
    let counts = walk(&client, rules, earlier, present).await?;
    let parts: Vec<String> = counts
        .iter()
        .map(|(outcome, count)| format!("{count} {}", outcome.text(rules.writes)))
        .collect();
    let summary = if parts.is_empty() { "nothing differs".to_owned() } else { parts.join(", ") };
    writeln!(output(), "Revision {to} against revision {at}: {summary}.")?;
    if !rules.writes && counts.keys().any(|outcome| outcome.is_write()) {
        let advice = format!(
            "Nothing was written. To write, repeat this with --to {to} --unchanged-since {at} --yes."
        );
        writeln!(output(), "{advice} That is not atomic: each key gets a revision of its own.")?;
    }
    match counts.contains_key(&Outcome::Changed) && rules.writes {
        true => Err(Failure::new(ERROR, "some keys have changed meanwhile, and were skipped")),
        false => Ok(()),
    }
}

fn when(text: &str) -> Result<When, Failure> {
    let refused = |text| Failure::new(BAD_ARGUMENTS, text);
    match text.parse() {
        Ok(revision) if revision > 0 => Ok(When::Revision(revision)),
        _ if text.is_empty() => {
            Err(refused("undo command needs --to with a time or a revision".to_owned()))
        }
        _ => times::parse(text, &Local::now()).map(When::Time).map_err(refused),
    }
}

/// Carries out and prints the step for each key that differs. Returns the number of keys with each outcome.
async fn walk(
    client: &Client,
    rules: Rules,
    mut earlier: Listing,
    mut present: Listing,
) -> Result<BTreeMap<Outcome, u64>, Failure> {
    let (mut counts, mut steps, mut is_listed) = (BTreeMap::new(), FuturesOrdered::new(), false);
    loop {
        while !is_listed && steps.len() < WRITES_MAX {
            match listing::next_pair(&mut earlier, &mut present).await? {
                Some((was, is)) => {
                    steps.extend(Step::between(was, is).map(|step| step.run(client, rules)))
                }
                None => is_listed = true,
            }
        }
        // All of them end before the next page is read, so none waits unpolled for its deadline.
        while let Some(done) = steps.next().await {
            let (key, outcome) = done;
            let outcome = outcome.map_err(|error| {
                Failure::new(
                    ERROR,
                    format!(
                        "{}: {error}; later keys are not all done, so repeat the command",
                        quoted(&key)
                    ),
                )
            })?;
            if outcome != Outcome::Same {
                writeln!(output(), "{}: {}", quoted(&key), outcome.text(rules.writes))?;
                *counts.entry(outcome).or_default() += 1;
            }
        }
        if is_listed {
            return Ok(counts);
        }
    }
}
