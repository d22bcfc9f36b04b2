//! Failures of a command: etcdctl's exit codes, and one line on standard error.

use std::io::{IsTerminal, stderr};
use std::process::ExitCode;

use kvorum_client::Error;

use crate::go::errno;
use crate::go::quote::printable;

/// The request failed, or a flag is invalid.
pub const ERROR: u8 = 1;
/// The client could not be created: there is no endpoint, or signing in failed.
pub const BAD_CONNECTION: u8 = 2;
/// Standard input is invalid or ended too early.
pub const INVALID_INPUT: u8 = 3;
/// A flag has a value that is not supported.
pub const BAD_FEATURE: u8 = 4;
/// A watch has ended, or a backup was not saved.
pub const INTERRUPTED: u8 = 5;
/// Arguments are missing or incompatible.
pub const BAD_ARGUMENTS: u8 = 128;

/// The result of a command, or of a step of one.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// The reason why a command failed, with its exit code.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// Exit code, one of the constants of this module.
    code: u8,
    /// Text to print after `Error: `; `None` if the error has been printed already.
    message: Option<String>,
    /// Advice for a user at a terminal. A script does not get it, so that it reads what etcdctl would print.
    hint: Option<String>,
}

impl Failure {
    /// A failure with a message.
    pub fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure { code, message: Some(message.into()), hint: None }
    }

    /// A failure with the general exit code.
    pub fn error(message: impl ToString) -> Failure {
        Failure::new(ERROR, message.to_string())
    }

    /// A mistake on the command line.
    pub fn usage(message: impl ToString) -> Failure {
        Failure::new(BAD_ARGUMENTS, message.to_string())
    }

    /// A failure to reach a server, or to sign in.
    pub fn connection(message: impl ToString) -> Failure {
        Failure::new(BAD_CONNECTION, message.to_string())
    }

    /// Creates a failure that the user has been told of already.
    pub fn silent(code: u8) -> Failure {
        Failure { code, message: None, hint: None }
    }

    /// The failure of a call that only kvorum's servers know.
    pub fn of_own_call(error: Error) -> Failure {
        match error {
            Error::Status(status) if status.message().starts_with("unknown service") => {
                Failure::new(ERROR, "the server is an etcd, or a kvorum before 0.5.0")
            }
            other => other.into(),
        }
    }

    /// Adds the endpoint that the failure concerns to its message.
    pub fn at(self, endpoint: &str) -> Failure {
        let message = self.message.map(|message| format!("endpoint {endpoint}: {message}"));
        Failure { message, ..self }
    }

    /// Adds advice, which follows the message on a terminal.
    pub fn with_hint(self, hint: String) -> Failure {
        Failure { hint: Some(hint), ..self }
    }

    /// Returns the message, for an error that adds its context.
    pub fn message(&self) -> &str {
        self.message.as_deref().unwrap_or_default()
    }

    /// Prints the message, and returns the exit code.
    pub fn report(self) -> ExitCode {
        let is_terminal = stderr().is_terminal();
        if let Some(message) = self.message {
            // It may quote the server, and whatever answers in its place.
            let message = if is_terminal { printable(message.as_bytes()) } else { message };
            errln!("Error: {message}");
        }
        if let Some(hint) = self.hint.filter(|_| is_terminal) {
            errln!("{}", printable(hint.as_bytes()));
        }
        ExitCode::from(self.code)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::new(ERROR, error.to_string())
    }
}

impl From<std::io::Error> for Failure {
    /// Converts an error of standard output. There is no message if the reader has closed the pipe.
    fn from(error: std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Failure::silent(ERROR),
            _ => {
                let why = errno::text(&error);
                Failure::new(ERROR, format!("cannot write to standard output: {why}"))
            }
        }
    }
}
