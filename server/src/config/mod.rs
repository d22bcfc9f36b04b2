//! Configuration: etcd's flags and environment variables, parsed by etcd's rules.
//!
//! A flag is given as `--f value`, `--f=value` or with one dash, a switch as `--f` or `--f=true`. Its value comes from
//! the command line, then from `KVORUM_F`, then from `ETCD_F`; an empty variable counts as unset. If two sources of one
//! flag differ, the member does not start, so that nobody has to know the order. The same holds for two names of one
//! flag in different versions of etcd.
//!
//! With a configuration file (`--config-file`), flags and variables that etcd has too are ignored, as in etcd.
//!
//! | given | result |
//! |---|---|
//! | a flag of kvorum | used |
//! | a flag of some etcd from 3.4 to 3.8 for which nothing needs doing | a line in the log says why |
//! | a setting that etcd 3.7 accepts and that has no effect there | a warning |
//! | any other flag of those that asks for something missing | refused by name: ignoring it could lose a guarantee |
//! | any other flag | refused, with the nearest known flag |
//! | an environment variable that sets no flag of kvorum | a warning, as in etcd |
//!
//! [`parse`] checks everything that does not depend on the machine. [`Config::check_bootstrap`] checks settings that
//! matter only to a member without a log: a restarted member follows its log.

mod arguments;
mod audit;
mod auth;
mod bootstrap;
mod error;
mod etcd_only;
mod file;
mod flags;
mod follow;
mod gates;
mod gateway;
mod help;
pub mod identity;
mod ignored_flags;
mod invocation;
mod logs;
mod memory;
mod migrate;
mod model;
mod no_effect;
mod operations;
mod parse;
mod profile;
mod program;
mod request;
mod request_error;
mod security;
mod settings;
mod snapshot;
mod time;
mod traces;
mod validate;
mod word_order;
mod yaml;

pub use audit::{AuditOptions, RequestKind};
pub use auth::{AuthOptionError, AuthOptions, JwtOptions, TokenOptions};
pub use bootstrap::InitialCluster;
pub(crate) use error::no_members;
pub use error::{ConfigError, SecurityError};
pub use file::FileError;
pub use follow::{
    BackSettings, BackTarget, FollowAction, FollowRequest, SourceSettings, SourceUser,
};
pub(crate) use gateway::normalize_origin;
pub use gateway::{ConsoleAccess, GatewayOptions, Origins};
pub use invocation::{Invocation, Parsed};
pub use kvorum_peer::url::{Address, Scheme, ServerUrl};
pub use kvorum_tls::{Allowed, KeyPair, Protocol, Settings as TlsSettings, Version as TlsVersion};
pub use logs::{LogError, LogOutput, ProcessOptions, Rotation};
pub use migrate::MigrateSettings;
pub use model::{
    AUTO_COMPACTION_AGE_MIN, AutoCompaction, ClusterState, Config, CorruptionChecks, DevOptions,
    LEASE_CHECKPOINT_INTERVAL, LEASE_CHECKPOINT_INTERVAL_MIN, Limits, LogFormat, LogLevel,
    LogOptions, MembershipRules, QUOTA_BACKEND_BYTES, WATCH_PROGRESS_INTERVAL,
    WATCH_PROGRESS_INTERVAL_MIN, WalAction, WalCommand,
};
pub use operations::{KeepAlive, Operations, SlowRequests, SrvDiscovery};
#[allow(deprecated, reason = "programs written for 0.1.0 call it")]
pub use parse::parse;
pub use parse::read;
pub use profile::Profile;
pub(crate) use profile::Sizes;
pub use program::Program;
pub use request::{Command, DevCommand, FollowSettings, MemberOptions, Request};
pub use request_error::RequestError;
pub use security::{PortSecurity, Security};
pub(crate) use security::{check_security, check_urls};
pub use snapshot::{
    DrillSettings, RestoreSettings, SalvageSettings, SnapshotChain, SnapshotCommand, SnapshotOutput,
};
pub use traces::TraceOptions;
pub(crate) use word_order::command_first;
pub use yaml::Fault;

#[cfg(test)]
mod file_tests;
#[cfg(test)]
mod no_effect_tests;
#[cfg(test)]
mod refusal_tests;
#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
