//! The command line of a member, as [`read`] returns it to a program that embeds one.

use std::ffi::OsString;

use crate::config::flags::settings::Diagnostics;
use crate::config::model::MemberConfig;
use crate::config::request_error::RequestError;
use crate::config::sources::{self, Serve};

/// Result of [`read`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request {
    /// The command to run.
    pub command: Command,
    /// Warnings for the operator, to be logged once logging has started.
    pub warnings: Vec<String>,
    /// Settings of etcd for which nothing needs doing, with the reasons; to be logged once logging has started.
    pub notes: Vec<String>,
}

/// All settings of a member, for [`Builder::from_options`](crate::Builder::from_options). The builder's methods change them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberOptions(pub(crate) MemberConfig);

/// The command to run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// Start a member.
    Serve(Box<MemberOptions>),
    /// Print this text, which is the help or the version, and exit with 0.
    Print(String),
}

/// Reads the flags of a member from the arguments (without the program's name) and the environment. The subcommands of `kvorum` are
/// refused: `command::run` has those.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, RequestError> {
    let arguments = sources::unicode_arguments(arguments)?;
    Ok(match sources::parse(arguments, environment)? {
        Serve::Member(member, Diagnostics { notes, warnings, .. }) => {
            Request { command: Command::Serve(Box::new(MemberOptions(*member))), warnings, notes }
        }
        Serve::Print(text) => {
            Request { command: Command::Print(text), warnings: Vec::new(), notes: Vec::new() }
        }
    })
}
