//! `completion`: prints a shell script that completes commands and flags.

use std::io::Write;

use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::{Shell, generate};

use super::{cli, output};
use crate::failure::Result;
use crate::program::Program;

pub fn command() -> Command {
    Command::new("completion")
        .about("Prints a completion script for a shell")
        .long_about(
            "Prints a completion script for a shell.\n\n\
             For bash: source <(kvorumctl completion bash)",
        )
        .arg(Arg::new("shell").help("the shell").required(true).value_parser(value_parser!(Shell)))
}

pub fn run(matches: &ArgMatches) -> Result {
    let shell: Shell = *matches.get_one("shell").expect("clap requires it");
    // `generate` panics if it cannot write, for example into a pipe that `head` has closed.
    let mut script = Vec::new();
    generate(shell, &mut cli::command(), Program::of_process().name(), &mut script);
    output().write_all(&script)?;
    Ok(())
}
