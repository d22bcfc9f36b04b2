//! The command line of kvorumctl.
//!
//! Any command may be shortened to an unambiguous prefix: `compact` is `compaction`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

use super::page::{self, with_pages};
use crate::failure::{Failure, Result};
use crate::globals;
use crate::go::quote::quoted;
use crate::order::names_first;
use crate::program::Program;

/// The root command.
pub fn command() -> Command {
    Command::new(Program::of_process().name())
        .about("Command-line client for kvorum and any other server of etcd's v3 API")
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .infer_subcommands(true)
        .max_term_width(100)
        .args(globals::arguments())
        .subcommands(super::all())
}

/// The result of reading the command line.
pub enum Parsed {
    /// A command and its flags.
    Run(ArgMatches),
    /// A text to print, such as help.
    Print(String),
}

/// Reads the command line.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Parsed> {
    let command = command();
    let arguments = names_first(&command, arguments.into_iter().collect());
    match with_pages(command).try_get_matches_from(arguments) {
        Ok(matches) => Ok(Parsed::Run(matches)),
        Err(error) if !error.use_stderr() => {
            Ok(Parsed::Print(page::finished(&error.render().to_string())))
        }
        Err(error) => Err(Failure::error(explain(&error, Program::of_process().name()))),
    }
}

/// Describes a mistake in the command line in etcdctl's words.
pub fn explain(error: &clap::Error, parent: &str) -> String {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let flag = context(ContextKind::InvalidArg);
    // Clap shows a flag together with the name of its value: `--limit <N>`.
    let name = flag.split([' ', '=', '[']).next().unwrap_or_default();
    match error.kind() {
        ErrorKind::UnknownArgument if name.starts_with("--") => format!("unknown flag: {name}"),
        ErrorKind::UnknownArgument if name.starts_with('-') => {
            let letter = name.chars().nth(1).unwrap_or('-');
            format!("unknown shorthand flag: {letter:?} in {name}")
        }
        // Clap reports an empty value that is invalid as missing.
        ErrorKind::InvalidValue if context(ContextKind::InvalidValue).is_empty() => {
            format!("flag needs an argument: {name}")
        }
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            let value = quoted(context(ContextKind::InvalidValue).as_bytes());
            let reason = std::error::Error::source(error).map(ToString::to_string);
            format!(
                "invalid argument {value} for {:?} flag: {}",
                with_letter(name),
                reason.unwrap_or_else(|| "invalid syntax".into())
            )
        }
        ErrorKind::InvalidSubcommand => format!(
            "unknown command {:?} for {parent:?}\nRun '{parent} --help' for usage.",
            context(ContextKind::InvalidSubcommand)
        ),
        _ => {
            let text = error.to_string();
            text.strip_prefix("error: ").unwrap_or(&text).trim_end().to_string()
        }
    }
}

/// Returns a flag's name, after its short form if it has one: `-l, --listen`.
fn with_letter(name: &str) -> String {
    fn letter(command: &Command, name: &str) -> Option<char> {
        let is_meant = |arg: &&clap::Arg| arg.get_long() == Some(name);
        let own = command.get_arguments().find(is_meant).and_then(clap::Arg::get_short);
        own.or_else(|| command.get_subcommands().find_map(|command| letter(command, name)))
    }
    match letter(&command(), name.trim_start_matches('-')) {
        Some(letter) => format!("-{letter}, {name}"),
        None => name.to_string(),
    }
}

#[cfg(test)]
#[path = "cli_tests.rs"]
mod tests;
