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
//! | a setting that asks for protection, and is ignored or cannot take effect | refused, with the way to write it |
//!
//! [`read`] checks everything that does not depend on the machine. The start checks settings that matter only to a member
//! without a log: a restarted member follows its log.

// This is the lowest layer of the crate: it uses no other folder but `platform`.
//
//   flags/      the table of flags, and their values as text from the command line and the environment
//   file/       the same values from a configuration file
//   model/      `MemberConfig`, with a file for each topic that reads those values
//   packaging/  the defaults and checks of the image and the Debian unit
//   sources.rs  all of these sources together, as a `MemberConfig`
//   request.rs  `read`, for programs that embed a member
mod error;
mod etcd_only;
mod fail_closed;
mod file;
pub(crate) mod flags;
mod model;
mod no_effect;
mod packaging;
mod program;
mod request;
mod request_error;
pub(crate) mod sources;
#[cfg(test)]
mod tests;
pub(crate) mod version;

pub(crate) use error::{BadValue, no_members};
pub use error::{ConfigError, IgnoredProtection, ProtectionError, SecurityError};
pub use file::keys::FileError;
pub use file::yaml::Fault;
pub(crate) use flags::settings::Diagnostics;
pub use kvorum_peer::url::{Address, Scheme, ServerUrl};
pub use kvorum_tls::{Allowed, KeyPair, Protocol, Settings as TlsSettings, Version as TlsVersion};
pub(crate) use model::MemberConfig;
pub(crate) use model::admission::GivenPorts;
pub use model::audit::{AuditOptions, RequestKind};
pub use model::auth::{AuthOptionError, AuthOptions, JwtOptions, TokenOptions};
pub use model::autopilot::Autopilot;
pub use model::backup::BackupOptions;
pub(crate) use model::backup::check_encryption;
pub(crate) use model::bootstrap::DEFAULT_TOKEN;
pub use model::bootstrap::{ClusterState, SrvDiscovery};
pub use model::clients::Limits;
pub(crate) use model::clients::WATCH_PROGRESS_INTERVAL_MIN;
pub use model::external::{ExternalIdentities, ExternalJwt};
pub(crate) use model::gateway::normalize_origin;
pub use model::gateway::{ConsoleAccess, GatewayOptions, Origins};
pub(crate) use model::identity;
pub use model::initial_cluster::InitialCluster;
pub(crate) use model::logs::{
    LogConfig, LogFormat, LogLevel, LogOptions, LogOutput, options as log_options,
};
pub use model::logs::{LogError, Rotation};
pub use model::maintenance::{AutoCompaction, CorruptionChecks};
pub use model::network::KeepAlive;
pub use model::profile::Profile;
pub(crate) use model::profile::Sizes;
pub(crate) use model::raft::LEASE_CHECKPOINT_INTERVAL_MIN;
pub use model::raft::MembershipPolicy;
pub(crate) use model::resources::{LIMIT_BYTES_MIN, QUIET_PURGE_MAX, QUIET_PURGE_MIN};
pub use model::security::{PortSecurity, Security};
pub use model::telemetry::SlowRequests;
pub use model::traces::TraceOptions;
pub use packaging::PackagingError;
// The executable chooses its command by this.
#[doc(hidden)]
pub use program::Program;
pub use request::{Command, MemberOptions, Request, read};
pub use request_error::RequestError;
