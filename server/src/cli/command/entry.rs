//! Decides between a member and a subcommand, and reports an invalid command line.

use std::ffi::OsString;
use std::process::ExitCode;

use super::mistakes::{describe, similar_command};
use super::subcommand::{self, Subcommand};
use crate::cli::argument_error::{ArgumentError, USAGE_EXIT_CODE};
use crate::cli::serve;
use crate::config::flags::arguments::command_first;
use crate::config::sources::unicode_arguments;

/// Runs the executable with these arguments (without its name) and this environment. Secrets among the arguments of the process
/// are overwritten, so that the process list does not show them.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> ExitCode {
    let environment: Vec<_> = environment.into_iter().collect();
    match unicode_arguments(arguments) {
        Ok(words) => run_words(words, &environment),
        Err(error) => refuse(&error.into()),
    }
}

/// It is not generic, so the commands are compiled with this crate, and not with each caller.
fn run_words(words: Vec<String>, environment: &[(OsString, OsString)]) -> ExitCode {
    // As with etcdutl, the flags of `snapshot` may stand in front of it.
    let words = match command_first(words.clone()) {
        ordered if ordered.first().is_some_and(|word| word == "snapshot") => ordered,
        _ => words,
    };
    let first_word = words.first().map_or("", String::as_str);
    if !cfg!(feature = "backup") && matches!(first_word, "location" | "witness") {
        errln!("Error: kvorum-server is built without the feature `backup`");
        return ExitCode::FAILURE;
    }
    if subcommand::is_named(&words) {
        return run_subcommand(&words, environment);
    }
    serve::run(words.clone(), environment, None).unwrap_or_else(|error| {
        let code = refuse(&error);
        if let Some(command) = similar_command(first_word) {
            errln!("Did you mean `{command}`?");
        }
        code
    })
}

fn run_subcommand(words: &[String], environment: &[(OsString, OsString)]) -> ExitCode {
    match Subcommand::read(words.to_vec()) {
        Ok(command) => command.run(environment).unwrap_or_else(|error| refuse(&error)),
        Err(error) if error.use_stderr() => {
            err!("{}", describe(&error, words));
            ExitCode::from(USAGE_EXIT_CODE)
        }
        Err(help) => {
            out!("{}", help.render());
            ExitCode::SUCCESS
        }
    }
}

fn refuse(error: &ArgumentError) -> ExitCode {
    errln!("kvorum: {error}");
    error.exit_code()
}
