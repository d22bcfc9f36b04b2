//! Parser of the command line: from arguments to an [`Action`].

use std::ffi::OsString;

use super::dev::{self, DevAction, DevArguments, DevControl};
use super::follow::{self, BackSettings, FollowArguments, FollowRequest, Migration};
use super::inspect::{self, ForgetSettings, InspectSettings};
use super::migrate::{self, ConvertArguments};
use super::replace_etcd::{self, ReplaceEtcdSettings};
use super::serve::{self, Serve};
use super::snapshot::{self, SnapshotAction};
use super::wal::{self, WalCommand};
use super::witness::{self, WitnessCommand};
use crate::config::error::ConfigError;
use crate::config::flags::arguments::command_first;
use crate::config::flags::help;
use crate::config::flags::settings::Diagnostics;
use crate::config::model::MemberConfig;
use crate::config::program::Program;
use crate::config::request_error::RequestError;

/// The subcommands that have a usage of their own.
const USAGES: [(&str, &str); 9] = [
    ("dev", dev::USAGE),
    ("snapshot", snapshot::USAGE),
    ("migrate", migrate::USAGE),
    ("replace-etcd", replace_etcd::USAGE),
    ("inspect", inspect::INSPECT_USAGE),
    ("forget", inspect::FORGET_USAGE),
    ("wal", wal::USAGE),
    ("witness", witness::WITNESS_USAGE),
    ("location", witness::LOCATION_USAGE),
];

/// The commands of `kvorumctl` that a new user is most likely to give to the wrong program.
const CLIENT_COMMANDS: [&str; 9] =
    ["get", "put", "del", "watch", "txn", "lease", "member", "endpoint", "doctor"];

/// A word counts as a mistyped subcommand if at most one of this many letters is wrong, missing or swapped.
const LETTERS_PER_TYPO: usize = 3;

/// The command to run.
#[derive(Debug)]
pub(crate) enum Action {
    /// Start a member.
    Serve(Box<MemberConfig>, Diagnostics),
    /// Start a temporary cluster in this process.
    Dev(DevArguments),
    /// Kill, start or wipe a member of a running `kvorum dev`.
    DevControl(DevControl),
    /// Read a write-ahead log that no member has open.
    Wal(WalCommand),
    /// Work with a backup.
    Snapshot(SnapshotAction),
    /// Print the state of a stopped member.
    Inspect(InspectSettings),
    /// Make a stopped member forget a fact that it has recorded.
    Forget(ForgetSettings),
    /// Test a location, or show or retire its witnesses.
    Witness(WitnessCommand),
    /// Convert the data of an etcd.
    Convert(ConvertArguments),
    /// Start a member that follows a running etcd, and takes over from it.
    Follow(FollowArguments, Diagnostics),
    /// Ask something of a process that replays an etcd.
    Follower(FollowRequest),
    /// Move the data of a kvorum back to an etcd.
    MigrateBack(BackSettings),
    /// Replace the etcd service of this host, or go back to it.
    ReplaceEtcd(Box<ReplaceEtcdSettings>),
    /// Print this text and exit with 0.
    Print(String),
}

/// Parses the arguments (without the program's name) and the environment.
pub(crate) fn parse_action(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Action, RequestError> {
    let arguments = arguments
        .into_iter()
        .map(|argument| argument.into_string().map_err(not_unicode))
        .collect::<Result<Vec<_>, _>>()?;
    let arguments = match command_first(arguments.clone()) {
        ordered if ordered.first().is_some_and(|word| word == "snapshot") => ordered,
        _ => arguments,
    };
    let print = |usage: &str| Action::Print(format!("{usage}\n"));
    if let Some(usage) = requested_usage(&arguments) {
        return Ok(print(usage));
    }
    Ok(match arguments.first().map(String::as_str) {
        Some("help") => {
            let usage = arguments.get(1).and_then(|command| usage_of(command));
            usage.map_or_else(|| Action::Print(help::serve_text()), print)
        }
        Some("dev") => match dev::parse_control(&arguments)? {
            Some(command) => Action::DevControl(command),
            None => {
                dev::parse(arguments, environment)?.map_or_else(|| print(dev::USAGE), Action::Dev)
            }
        },
        Some("snapshot") => Action::Snapshot(snapshot::parse(arguments)?),
        Some("migrate") => match follow::parse(arguments)? {
            Migration::Convert(arguments) => Action::Convert(arguments),
            Migration::Request(request) => Action::Follower(request),
            Migration::Back(settings) => Action::MigrateBack(settings),
            Migration::Follow(source, flags) => match serve::parse(flags, environment)? {
                Serve::Member(member, diagnostics) => {
                    Action::Follow(FollowArguments { source, member }, diagnostics)
                }
                Serve::Print(text) => Action::Print(text),
            },
        },
        Some("inspect") => Action::Inspect(inspect::parse_inspect(&arguments)?),
        Some("forget") => Action::Forget(inspect::parse_forget(&arguments)?),
        Some("witness" | "location") => Action::Witness(witness::parse(&arguments)?),
        Some("replace-etcd") => Action::ReplaceEtcd(Box::new(replace_etcd::parse(arguments)?)),
        Some("wal") => Action::Wal(wal::parse(&arguments)?),
        Some("version") if arguments.len() == 1 => Action::Print(Program::of_process().version()),
        Some(command @ ("gateway" | "grpc-proxy")) => {
            return Err(ConfigError::UnsupportedCommand(command.to_owned()).into());
        }
        _ => match serve::parse(arguments, environment)? {
            Serve::Member(member, diagnostics) => Action::Serve(member, diagnostics),
            Serve::Print(text) => Action::Print(text),
        },
    })
}

/// The usage of a subcommand, if its help is requested.
fn requested_usage(arguments: &[String]) -> Option<&'static str> {
    let (command, rest) = arguments.split_first()?;
    let is_help = |argument: &String| matches!(argument.as_str(), "--help" | "-help" | "-h");
    usage_of(command).filter(|_| rest.iter().any(is_help))
}

fn usage_of(command: &str) -> Option<&'static str> {
    USAGES.iter().find(|(name, _)| *name == command).map(|(_, usage)| *usage)
}

/// The command that the user probably meant by `kvorum WORD`, if `word` is no subcommand.
pub(crate) fn similar_command(word: &str) -> Option<String> {
    if CLIENT_COMMANDS.contains(&word) {
        return Some(format!("kvorumctl {word}"));
    }
    if DevAction::named(word).is_some() {
        return Some(format!("kvorum dev {word}"));
    }
    let names = USAGES.iter().map(|(name, _)| *name).chain(["help", "version"]);
    let by_distance = names.map(|name| (strsim::damerau_levenshtein(word, name), name));
    let (typo_count, name) = by_distance.min()?;
    (1..=word.len() / LETTERS_PER_TYPO).contains(&typo_count).then(|| format!("kvorum {name}"))
}

fn not_unicode(argument: OsString) -> ConfigError {
    ConfigError::NotUnicode(format!("argument {:?}", argument.to_string_lossy()))
}
