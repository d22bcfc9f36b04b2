//! Helpers for the tests of arguments.

use clap::Parser;
use clap::error::Error;

#[derive(Parser)]
#[command(no_binary_name = true, args_override_self = true)]
struct Line<A: clap::Args> {
    #[command(flatten)]
    arguments: A,
}

/// Splits a command line at its spaces.
pub(super) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Parses the words that follow the name of a subcommand.
pub(super) fn parse<A: clap::Args>(line: &str) -> Result<A, Error> {
    Line::try_parse_from(words(line)).map(|line| line.arguments)
}
