//! `help`: prints the help of a command.

use std::io::Write;

use clap::{ArgMatches, Command};

use super::cli::{self, Parsed};
use super::output;
use crate::failure::Result;
use crate::flags::{self, Flags};
use crate::program::Program;

pub fn command() -> Command {
    flags::command("help", "Prints the help of a command")
        .override_usage("kvorumctl help [command]...")
}

pub fn run(matches: &ArgMatches) -> Result {
    let names = matches.arguments().into_iter();
    let line =
        std::iter::once(Program::of_process().name().into()).chain(names).chain(["--help".into()]);
    if let Parsed::Print(text) = cli::parse(line)? {
        output().write_all(text.as_bytes())?;
    }
    Ok(())
}
