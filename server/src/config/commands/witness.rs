//! The arguments of `kvorum witness` and `kvorum location check`, which work on a location without a member.

use kvorum_types::ClusterId;
use kvorum_witness::WitnessId;

use crate::config::error::ConfigError;

pub(super) const LOCATION_USAGE: &str = "\
usage: kvorum location check URL [--for backups|witness] [--backup-instance-credentials]

Tests whether a folder or a bucket works for --backup-url and for --witness-url, before there is a cluster. It prints a
line for each property, with the server's answer on a failure, and exits with 1 if a test has failed. It writes about
8 MiB in objects of its own, and deletes them again, so it may run beside a cluster. The credentials come from the same
variables as a member's: see docs/operate/buckets.md.";

pub(super) const WITNESS_USAGE: &str = "\
usage: kvorum witness show URL
       kvorum witness retire URL WITNESS [--record-is-lost]

show    Prints the witnesses in a location, and for each its cluster, its holder and the log position that it demands.
retire  Deletes the record of a witness, so that no member can continue alone with it. Before you force or restore a
        cluster, stop its members and then do this. A quorum of members that still runs enrols a new witness.

WITNESS is a name as `show` prints it, or the id of a cluster for all of its witnesses. `retire` fails if the location
has no trace of that witness, because an unmounted share looks the same. If the location has really lost its content,
give the witness's name with --record-is-lost. Both commands take --backup-instance-credentials.";

/// Arguments of `kvorum witness` and `kvorum location check`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct WitnessCommand {
    /// The URL of the folder or the bucket.
    pub url: String,
    pub(crate) uses_instance_credentials: bool,
    pub(crate) action: WitnessAction,
}

/// The work of a [`WitnessCommand`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WitnessAction {
    Check {
        for_backups: bool,
        for_witness: bool,
    },
    Show,
    /// Retires the witnesses of a cluster that the location has: one, or all of them.
    Retire(ClusterId, Option<WitnessId>),
    /// Retires a witness even if the location has no trace of it.
    RetireLost(ClusterId, WitnessId),
}

/// Parses a command line that begins with `witness` or `location`.
pub(super) fn parse(arguments: &[String]) -> Result<WitnessCommand, ConfigError> {
    let usage = if arguments[0] == "witness" { WITNESS_USAGE } else { LOCATION_USAGE };
    parse_words(arguments).ok_or(ConfigError::Usage(usage))
}

fn parse_words(arguments: &[String]) -> Option<WitnessCommand> {
    let mut words = Vec::new();
    let mut purpose = None;
    let mut is_lost = false;
    let mut uses_instance_credentials = false;
    let mut arguments = arguments.iter().map(String::as_str);
    while let Some(argument) = arguments.next() {
        match argument {
            "--record-is-lost" => is_lost = true,
            "--backup-instance-credentials" => uses_instance_credentials = true,
            "--for" => purpose = Some(arguments.next()?),
            flag if flag.starts_with('-') => purpose = Some(flag.strip_prefix("--for=")?),
            word => words.push(word),
        }
    }
    let (url, action) = match (words.as_slice(), purpose, is_lost) {
        (["location", "check", url], None | Some("backups" | "witness"), false) => {
            let includes = |name| purpose.is_none_or(|purpose| purpose == name);
            (
                url,
                WitnessAction::Check {
                    for_backups: includes("backups"),
                    for_witness: includes("witness"),
                },
            )
        }
        (["witness", "show", url], None, false) => (url, WitnessAction::Show),
        (["witness", "retire", url, name], None, true) => {
            let (cluster, id) = WitnessId::of_name(name)?;
            (url, WitnessAction::RetireLost(cluster, id))
        }
        (["witness", "retire", url, name], None, false) => match WitnessId::of_name(name) {
            Some((cluster, id)) => (url, WitnessAction::Retire(cluster, Some(id))),
            None => {
                (url, WitnessAction::Retire(ClusterId(u64::from_str_radix(name, 16).ok()?), None))
            }
        },
        _ => return None,
    };
    Some(WitnessCommand { url: (*url).to_owned(), uses_instance_credentials, action })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(line: &str) -> Option<WitnessAction> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&words).ok().map(|command| command.action)
    }

    #[test]
    fn a_witness_is_retired_by_its_name_or_its_cluster() {
        let cluster = ClusterId(0xc1);
        let id = WitnessId(0xab);
        assert_eq!(action("witness retire u c1"), Some(WitnessAction::Retire(cluster, None)));
        let line = "witness retire u witness-c1-00000000000000ab";
        assert_eq!(action(line), Some(WitnessAction::Retire(cluster, Some(id))));
        let lost = action(&format!("{line} --record-is-lost"));
        assert_eq!(lost, Some(WitnessAction::RetireLost(cluster, id)));
    }

    #[test]
    fn a_mistyped_command_is_refused() {
        for line in [
            "witness",
            "witness retire u",
            "witness retire u witness-c1-*",
            "witness retire u c1 --record-is-lost",
            "witness show u --for witness",
            "location check",
            "location check u --for",
            "location check u --for=backup",
            "location check u --yes",
        ] {
            assert_eq!(action(line), None, "{line}");
        }
    }
}
