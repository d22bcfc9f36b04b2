//! Starts a temporary cluster, or sends a command to the running one.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::arguments::DevArguments;
use super::cluster;
use super::control::{self, DevAction, Target};
use crate::cli::argument_error::ArgumentError;
use crate::cli::process::{exit_code, failed, on_runtime};
use crate::config::LogConfig;
use crate::telemetry::logging;

/// Run a temporary cluster in this process. Its data is deleted when it exits
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(in crate::cli) struct Dev {
    #[command(subcommand)]
    control: Option<Control>,
    #[command(flatten)]
    cluster: DevArguments,
}

#[derive(Debug, Subcommand)]
enum Control {
    /// From another terminal: stop a member at once, without notice to its peers, as in a crash
    Kill(Target),
    /// From another terminal: start a killed member again, with its data
    Start(Target),
    /// From another terminal: kill a member, delete its data, and start it again; needs --autopilot and three members
    Wipe(Target),
}

impl Dev {
    pub(in crate::cli) fn starts_cluster(&self) -> bool {
        self.control.is_none()
    }

    pub(in crate::cli) fn run(
        self,
        environment: &[(OsString, OsString)],
    ) -> Result<ExitCode, ArgumentError> {
        let (action, target) = match self.control {
            None => return start(self.cluster, environment),
            Some(Control::Kill(target)) => (DevAction::Kill, target),
            Some(Control::Start(target)) => (DevAction::Start, target),
            Some(Control::Wipe(target)) => (DevAction::Wipe, target),
        };
        Ok(exit_code(control::send(action, &target)))
    }
}

fn start(
    arguments: DevArguments,
    environment: &[(OsString, OsString)],
) -> Result<ExitCode, ArgumentError> {
    arguments.check_exposure(environment)?;
    let log = LogConfig { names_threads: true, ..LogConfig::of(arguments.log()?) };
    Ok(match logging::start(&log) {
        Ok(()) => on_runtime(cluster::run(arguments)),
        Err(error) => failed(error),
    })
}
