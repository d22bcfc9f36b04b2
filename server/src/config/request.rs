//! The command line as [`read`] returns it to a program that embeds a member.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::config::commands::dev::{DevArguments, DevControl};
use crate::config::commands::follow::{
    BackSettings, FollowArguments, FollowRequest, SourceSettings,
};
use crate::config::commands::inspect::{ForgetSettings, InspectSettings};
use crate::config::commands::migrate::ConvertArguments;
use crate::config::commands::parse::{Action, parse_action};
use crate::config::commands::replace_etcd::ReplaceEtcdSettings;
use crate::config::commands::snapshot::{
    DrillSettings, LocationAction, LocationCommand, RestoreArguments, SalvageSettings,
    SnapshotAction, SnapshotOutput,
};
use crate::config::commands::wal::WalCommand;
use crate::config::commands::witness::WitnessCommand;
use crate::config::flags::settings::Diagnostics;
use crate::config::model::MemberConfig;
use crate::config::model::logs::LogOptions;
use crate::config::request_error::RequestError;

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
    /// Start a temporary cluster in this process.
    Dev(DevCommand),
    /// Read a write-ahead log that no member has open.
    Wal(WalCommand),
    /// Inspect or restore a backup.
    Snapshot(SnapshotCommand),
    /// Inspect or restore a backup that has increments.
    SnapshotChain(SnapshotChain),
    /// Prove that a backup can be restored.
    Drill(DrillSettings),
    /// Convert the data of an etcd.
    Migrate(MigrateSettings),
    /// Follow a running etcd, take over from it, and serve.
    Follow(FollowSettings),
    /// Ask something of a process that replays an etcd.
    Follower(FollowRequest),
    /// Stop the writes of a kvorum, and save its data for an etcd.
    MigrateBack(BackSettings),
    /// Print this text and exit with 0.
    Print(String),
    /// Write a backup of what is left in a data directory.
    Salvage(SalvageSettings),
    /// List, restore, prove or print the backups in a location; or restore some prefixes of a file.
    Location(Box<LocationCommand>),
    /// Replace the etcd service of this host, or go back to it.
    ReplaceEtcd(Box<ReplaceEtcdSettings>),
    /// Print the state of a stopped member.
    Inspect(InspectSettings),
    /// Make a stopped member forget a fact that it has recorded.
    Forget(ForgetSettings),
    /// Test a location, or show or retire its witnesses.
    Witness(WitnessCommand),
    /// Kill, start or wipe a member of a running `kvorum dev`.
    DevControl(DevControl),
}

/// Arguments of `kvorum migrate` with the URLs of a running etcd.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FollowSettings {
    /// The running etcd.
    pub source: SourceSettings,
    /// All settings of the new member, which serves after it has taken over.
    pub member: Box<MemberOptions>,
}

/// Arguments of `kvorum dev`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct DevCommand {
    /// Number of members, and what to log.
    pub options: DevOptions,
    /// Uses TLS, with certificates that last as long as the cluster.
    pub tls: bool,
    /// The first member's address for clients. `None`: the usual one if it is free.
    pub address: Option<SocketAddr>,
    /// Runs the members with autopilot.
    pub autopilot: bool,
    /// Keeps continuous backups in a temporary folder.
    pub backups: bool,
    /// Uses a witness in a temporary folder.
    pub witness: bool,
}

/// Options of `kvorum dev`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DevOptions {
    /// Number of members, at least 1.
    pub member_count: usize,
    /// Log level and format.
    pub log: LogOptions,
}

/// Subcommand of `kvorum snapshot`.
#[derive(Clone, Debug)]
pub enum SnapshotCommand {
    /// Print a summary of a backup.
    Status {
        /// The backup file.
        path: PathBuf,
        /// The output format.
        output: SnapshotOutput,
    },
    /// Create the data directory of a member of a new cluster from a backup.
    Restore(RestoreSettings),
}

/// Arguments of `kvorum snapshot restore`.
#[derive(Clone, Debug)]
pub struct RestoreSettings {
    /// The backup file.
    pub path: PathBuf,
    /// Name, URLs and directories of the new member.
    pub member: Box<MemberOptions>,
    /// Skips the check of the backup's digest.
    pub skip_hash_check: bool,
    /// Amount by which the revision is raised.
    pub bump_revision: u64,
    /// Marks all history up to the raised revision as compacted.
    pub mark_compacted: bool,
}

/// A command with several files: a full backup and its increments.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SnapshotChain {
    /// The command for one of the files.
    pub command: SnapshotCommand,
    /// The other files, in any order.
    pub others: Vec<PathBuf>,
}

/// Arguments of `kvorum migrate`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MigrateSettings {
    /// The data directory or the backup of an etcd.
    pub from: PathBuf,
    /// The directory of the etcd's log, if it is not in the data directory.
    pub from_wal_dir: Option<PathBuf>,
    /// Accepts a backup whose digest does not match its content.
    pub skip_hash_check: bool,
    /// True if the members of the new cluster were named.
    pub names_members: bool,
    /// Name, URLs and data directory of the new member.
    pub member: Box<MemberOptions>,
}

/// Parses the arguments (without the program's name) and the environment.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, RequestError> {
    let plain = |command| (command, Diagnostics::default());
    let (command, Diagnostics { notes, warnings, .. }) = match parse_action(arguments, environment)?
    {
        Action::Serve(member, diagnostics) => {
            (Command::Serve(Box::new(MemberOptions(*member))), diagnostics)
        }
        Action::Follow(FollowArguments { source, member }, diagnostics) => {
            let member = Box::new(MemberOptions(*member));
            (Command::Follow(FollowSettings { source, member }), diagnostics)
        }
        Action::Dev(DevArguments {
            member_count,
            log,
            tls,
            address,
            autopilot,
            backups,
            witness,
        }) => {
            let options = DevOptions { member_count, log };
            plain(Command::Dev(DevCommand { options, tls, address, autopilot, backups, witness }))
        }
        Action::DevControl(command) => plain(Command::DevControl(command)),
        Action::Wal(command) => plain(Command::Wal(command)),
        Action::Snapshot(action) => plain(snapshot(action)),
        Action::Convert(arguments) => plain(migrate(arguments)),
        Action::Follower(request) => plain(Command::Follower(request)),
        Action::MigrateBack(settings) => plain(Command::MigrateBack(settings)),
        Action::ReplaceEtcd(settings) => plain(Command::ReplaceEtcd(settings)),
        Action::Inspect(settings) => plain(Command::Inspect(settings)),
        Action::Forget(settings) => plain(Command::Forget(settings)),
        Action::Witness(command) => plain(Command::Witness(command)),
        Action::Print(text) => plain(Command::Print(text)),
    };
    Ok(Request { command, warnings, notes })
}

fn snapshot(action: SnapshotAction) -> Command {
    let (command, others) = match action {
        SnapshotAction::Drill(settings) => return Command::Drill(settings),
        SnapshotAction::Salvage(settings) => return Command::Salvage(settings),
        SnapshotAction::Location(command) => return Command::Location(command),
        SnapshotAction::Status { path, others, output } => {
            (SnapshotCommand::Status { path, output }, others)
        }
        // `RestoreSettings` cannot hold prefixes.
        SnapshotAction::Restore(arguments) if !arguments.prefixes.is_empty() => {
            let source = arguments.path.display().to_string();
            let state = Default::default();
            let action = LocationAction::Restore(arguments);
            return Command::Location(Box::new(LocationCommand { source, state, action }));
        }
        SnapshotAction::Restore(arguments) => {
            let RestoreArguments {
                path,
                others,
                member,
                skip_hash_check,
                bump_revision,
                mark_compacted,
                prefixes: _,
            } = arguments;
            let member = Box::new(MemberOptions(*member));
            let settings =
                RestoreSettings { path, member, skip_hash_check, bump_revision, mark_compacted };
            (SnapshotCommand::Restore(settings), others)
        }
    };
    match others.is_empty() {
        true => Command::Snapshot(command),
        false => Command::SnapshotChain(SnapshotChain { command, others }),
    }
}

fn migrate(arguments: ConvertArguments) -> Command {
    let ConvertArguments { from, from_wal_dir, skip_hash_check, names_members, member } = arguments;
    let member = Box::new(MemberOptions(*member));
    Command::Migrate(MigrateSettings { from, from_wal_dir, skip_hash_check, names_members, member })
}
