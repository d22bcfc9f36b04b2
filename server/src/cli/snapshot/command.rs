//! The list of the subcommands of `kvorum snapshot`.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::drill::Drill;
use super::dump::Dump;
use super::location;
use super::output::SnapshotOutput;
use super::restore::Restore;
use super::salvage::Salvage;
use super::selection::{LocationFlags, LocationRequest};
use super::status::SnapshotStatus;
use crate::cli::argument_error::ArgumentError;
use crate::cli::process::{exit_code, raise_descriptor_limit};
use crate::cli::switch::EtcdSwitch;

/// Inspect, restore or salvage backups, without a running member
///
/// A URL is a location of --backup-url. A location has one or more timelines, and a restore takes the current one.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Snapshot {
    Status(SnapshotStatus),
    Restore(Box<Restore>),
    Drill(Drill),
    Dump(Dump),
    /// List the timelines of a location, and the states that can be restored
    List {
        #[command(flatten)]
        location: WholeLocation,
        /// The output format
        #[arg(short, long, value_name = "FORMAT", default_value = "table")]
        write_out: SnapshotOutput,
    },
    /// Make the timeline of --backup-cluster the current one of a location
    SetCurrent(WholeLocation),
    /// Remove the backups of earlier clusters from a location
    Prune {
        #[command(flatten)]
        location: WholeLocation,
        /// Remove them; without this flag, the command only shows them
        #[arg(long, etcd_switch())]
        yes: bool,
    },
    Salvage(Salvage),
}

/// The arguments of the commands on timelines. They are here, because a build without the feature `backup` has them too.
#[derive(Args, Debug)]
pub(in crate::cli) struct WholeLocation {
    /// The URL of the location
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    url: String,
    #[command(flatten)]
    flags: LocationFlags,
}

impl WholeLocation {
    fn request(&self) -> LocationRequest {
        self.flags.newest_in(&self.url)
    }
}

impl Snapshot {
    pub(in crate::cli) fn run(self) -> Result<ExitCode, ArgumentError> {
        raise_descriptor_limit();
        match self {
            Snapshot::Status(command) => Ok(exit_code(command.run())),
            Snapshot::Restore(command) => command.run(),
            Snapshot::Drill(command) => command.run(),
            Snapshot::Dump(command) => command.run(),
            Snapshot::List { location, write_out } => {
                Ok(exit_code(location::list(&location.request(), write_out)))
            }
            Snapshot::SetCurrent(location) if location.flags.timeline.is_none() => {
                Err(ArgumentError::Usage(
                    "set-current needs --backup-cluster with a timeline that `kvorum snapshot list` shows",
                ))
            }
            Snapshot::SetCurrent(location) => {
                Ok(exit_code(location::set_current(&location.request())))
            }
            Snapshot::Prune { location, yes } => {
                Ok(exit_code(location::prune(&location.request(), yes)))
            }
            Snapshot::Salvage(command) => Ok(exit_code(command.run())),
        }
    }
}
