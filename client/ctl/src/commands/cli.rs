//! The command line of kvorumctl.
//!
//! Any command may be shortened to an unambiguous prefix: `compact` is `compaction`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};

use super::page::{self, with_pages};
use crate::failure::{Failure, Result};
use crate::globals;
use crate::go::quote::quoted;
use crate::order::{meant, names_first};
use crate::program::Program;

/// A word counts as a mistyped command if at most one of this many letters is wrong, missing or swapped.
const LETTERS_PER_TYPO: usize = 3;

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
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    // `--version` is another name of the command `version`. Beside other words it is refused, as by etcdctl.
    if let [_, only] = arguments.as_mut_slice()
        && only == "--version"
    {
        *only = "version".into();
    }
    let arguments = names_first(&command, arguments);
    match with_pages(command).try_get_matches_from(&arguments) {
        Ok(matches) => Ok(Parsed::Run(matches)),
        Err(error) if !error.use_stderr() => {
            Ok(Parsed::Print(page::finished(&error.render().to_string())))
        }
        Err(error) => {
            let with_suggestions = suggest_commands(&error, &arguments);
            let text =
                with_suggestions.unwrap_or_else(|| explain(&error, Program::of_process().name()));
            Err(Failure::error(text))
        }
    }
}

/// Describes a mistyped command as etcdctl does, with the commands that are most like it. `None` if none is like it.
fn suggest_commands(error: &clap::Error, line: &[OsString]) -> Option<String> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    // The words before the mistyped one lead to its parent: in `member lsit` that is `member`.
    let root = command();
    let mut parent = &root;
    let mut path = root.get_name().to_owned();
    for name in line.iter().skip(1).take_while(|name| **name != **word) {
        if let Some(below) =
            name.to_str().and_then(|name| parent.find_subcommand(meant(parent, name)?))
        {
            parent = below;
            path = format!("{path} {}", below.get_name());
        }
    }
    // An ambiguous prefix suggests each of its commands, and `delete` suggests `del`.
    let distance = |name: &str| {
        if name.starts_with(word) || word.starts_with(name) {
            0
        } else {
            strsim::damerau_levenshtein(word, name)
        }
    };
    let names = || parent.get_subcommands().map(Command::get_name);
    let nearest =
        names().map(distance).min().filter(|nearest| *nearest <= word.len() / LETTERS_PER_TYPO)?;
    let similar = names().filter(|name| distance(name) == nearest);
    let suggestions: String = similar.map(|name| format!("\t{name}\n")).collect();
    Some(format!(
        "unknown command {word:?} for {path:?}\n\nDid you mean this?\n{suggestions}\nRun '{path} --help' for usage."
    ))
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
        let is_meant = |arg: &&Arg| arg.get_long() == Some(name);
        let own = command.get_arguments().find(is_meant).and_then(Arg::get_short);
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
