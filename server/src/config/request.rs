//! The result of parsing the command line: what to do, with all settings.
//!
//! [`Config`], [`DevOptions`], [`Invocation`](super::Invocation) and [`ConfigError`](super::ConfigError) keep the shape
//! that they had in 0.1.0, so that programs written for it compile. Newer settings and commands stand here, newer errors
//! in [`RequestError`](super::RequestError), in types that may grow.

use super::audit::AuditOptions;
use super::auth::AuthOptions;
use super::follow::{BackSettings, FollowRequest, SourceSettings};
use super::gateway::GatewayOptions;
use super::logs::ProcessOptions;
use super::migrate::MigrateSettings;
use super::model::{Config, DevOptions, WalCommand};
use super::operations::Operations;
use super::profile::Profile;
use super::security::Security;
use super::settings::Diagnostics;
use super::snapshot::{DrillSettings, SalvageSettings, SnapshotChain, SnapshotCommand};

/// Result of [`read`](super::read).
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

impl Request {
    pub(super) fn new(command: Command, diagnostics: Diagnostics) -> Request {
        let Diagnostics { notes, warnings } = diagnostics;
        Request { command, warnings, notes }
    }
}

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
    /// Ask something of a process that follows an etcd.
    Follower(FollowRequest),
    /// Stop the writes of a kvorum, and save its data for an etcd.
    MigrateBack(BackSettings),
    /// Print this text and exit with 0.
    Print(String),
    /// Write a backup of what is left in a data directory.
    Salvage(SalvageSettings),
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

/// All settings of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct MemberOptions {
    /// The settings of 0.1.0.
    pub config: Config,
    /// Sizes of caches, threads and log segments.
    pub profile: Profile,
    /// TLS for clients and peers.
    pub security: Security,
    /// Converts the data directory if it is that of an etcd. Otherwise the member refuses it.
    pub import_etcd_data: bool,
    /// Plain HTTP and the JSON gateway.
    pub gateway: GatewayOptions,
    /// Log outputs, and memory that is kept out of swap.
    pub process: ProcessOptions,
    /// Connections of clients, slow requests, and the discovery of initial members.
    pub operations: Operations,
    /// Tokens and passwords of users.
    pub auth: AuthOptions,
    /// The audit log. `None`: there is none.
    pub audit: Option<AuditOptions>,
}

impl From<Config> for MemberOptions {
    /// Leaves all newer settings at their defaults.
    fn from(config: Config) -> MemberOptions {
        MemberOptions {
            config,
            profile: Profile::default(),
            security: Security::default(),
            import_etcd_data: false,
            gateway: GatewayOptions::default(),
            process: ProcessOptions::default(),
            operations: Operations::default(),
            auth: AuthOptions::default(),
            audit: None,
        }
    }
}

/// Arguments of `kvorum dev`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct DevCommand {
    /// Number of members, and what to log.
    pub options: DevOptions,
    /// Uses TLS, with certificates that last as long as the cluster.
    pub tls: bool,
}
