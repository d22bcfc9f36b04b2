//! Command-line flags with etcdctl's syntax.
//!
//! A flag is given as `--flag value` or `--flag=value`, and a switch as `--flag` or `--flag=false`. If a flag is
//! repeated, its last value counts. A value may begin with a dash.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use kvorum_types::parse_size;

use crate::failure::{BAD_FEATURE, Failure, Result};
use crate::go::duration;
use crate::go::number::{Base, parse_bool, parse_int};
use crate::go::quote::quoted;

/// A flag with a text.
pub fn text(name: &'static str, help: &'static str) -> Arg {
    value(name, help).value_parser(value_parser!(String))
}

/// A flag with an integer.
pub fn integer(name: &'static str, help: &'static str) -> Arg {
    value(name, help).value_parser(|text: &str| parse_int(text, Base::Any)).value_name("N")
}

/// A flag with an integer that counts bytes, and may be given as a size such as `4KiB`.
pub fn size(name: &'static str, help: &'static str) -> Arg {
    value(name, help).value_parser(parse_bytes).value_name("SIZE")
}

/// Parses an integer in Go's notation, or a size with a unit.
pub fn parse_bytes(text: &str) -> Result<i64, String> {
    parse_int(text, Base::Any).or_else(|error| {
        let size = parse_size(text).ok().filter(|_| text.ends_with(char::is_alphabetic));
        size.and_then(|bytes| i64::try_from(bytes).ok()).ok_or(error)
    })
}

/// A flag with a duration such as `500ms`.
pub fn time(name: &'static str, help: &'static str) -> Arg {
    value(name, help).value_parser(duration::parse).value_name("DURATION")
}

/// A flag that is on or off. It is off unless it is given.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    value(name, help)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .hide_possible_values(true)
        .value_name("BOOL")
        .value_parser(parse_bool)
}

/// The arguments that are not flags. They may contain any bytes, since keys and values may. Help names them in the usage
/// of the command, which must be written out.
pub fn arguments() -> Arg {
    Arg::new("arguments").num_args(0..).value_parser(value_parser!(OsString)).hide(true)
}

/// A command that checks its [`arguments`] itself.
pub fn command(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).arg(arguments())
}

/// A command that only holds subcommands. As in etcdctl, the first letters of one are enough.
pub fn group(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).infer_subcommands(true).disable_help_subcommand(true)
}

/// The flag `--cluster`.
pub fn cluster() -> Arg {
    switch("cluster", "use all endpoints from the cluster member list")
}

/// The flag `--consistency`, for [`is_serializable`].
pub fn consistency() -> Arg {
    text(
        "consistency",
        "l for linearizable, s for serializable, which is faster and may be stale [default: l]",
    )
}

/// A flag that collects all its values when it is repeated.
pub fn list(name: &'static str, help: &'static str) -> Arg {
    repeatable(name, help).action(ArgAction::Append).value_parser(value_parser!(String))
}

fn value(name: &'static str, help: &'static str) -> Arg {
    repeatable(name, help).action(ArgAction::Set).overrides_with(name)
}

fn repeatable(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).allow_hyphen_values(true).value_name("VALUE")
}

/// True if the flag --consistency asks for reads that may be stale.
pub fn is_serializable(consistency: &str) -> Result<bool> {
    match consistency {
        "s" => Ok(true),
        "l" | "" => Ok(false),
        other => {
            let other = quoted(other.as_bytes());
            Err(Failure::new(BAD_FEATURE, format!("unknown consistency flag {other}")))
        }
    }
}

/// Access to the flags on the command line. A name that the command does not declare is a programming error.
pub trait Flags {
    /// Returns a text; empty if the flag is not given.
    fn text(&self, name: &str) -> &str;
    /// Returns an integer; `None` if the flag is not given.
    fn integer(&self, name: &str) -> Option<i64>;
    /// Returns a duration; `None` if the flag is not given.
    fn time(&self, name: &str) -> Option<Duration>;
    /// True if a switch is on.
    fn is_on(&self, name: &str) -> bool;
    /// Returns the arguments that are not flags.
    fn arguments(&self) -> Vec<OsString>;

    /// The one argument. Fails with `message` if there are more or fewer.
    fn only_argument(&self, message: &str) -> Result<OsString> {
        let [argument] = self.arguments().try_into().map_err(|_| Failure::usage(message))?;
        Ok(argument)
    }

    /// The [one argument](Flags::only_argument) as text.
    fn only_text(&self, message: &str) -> Result<String> {
        Ok(self.only_argument(message)?.to_string_lossy().into_owned())
    }
}

impl Flags for ArgMatches {
    fn text(&self, name: &str) -> &str {
        self.get_one::<String>(name).map_or("", String::as_str)
    }

    fn integer(&self, name: &str) -> Option<i64> {
        self.get_one(name).copied()
    }

    fn time(&self, name: &str) -> Option<Duration> {
        self.get_one(name).copied()
    }

    fn is_on(&self, name: &str) -> bool {
        self.get_one(name).copied().unwrap_or(false)
    }

    fn arguments(&self) -> Vec<OsString> {
        self.get_many("arguments").into_iter().flatten().cloned().collect()
    }
}
