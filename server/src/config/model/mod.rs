//! The settings of a member, by topic.
//!
//! Each topic has one file with its types, its defaults, and a function `read` that takes it from the flags. A new setting
//! is a field of its topic, a row in the table of flags, and a method of [`Builder`](crate::Builder).

pub(super) mod admission;
pub(super) mod audit;
pub(super) mod auth;
pub(super) mod autopilot;
pub(super) mod backup;
pub(super) mod bootstrap;
pub(super) mod clients;
pub(super) mod external;
pub(super) mod feature_gates;
mod features;
pub(super) mod gateway;
pub(crate) mod identity;
pub(super) mod initial_cluster;
pub(super) mod logs;
pub(super) mod maintenance;
pub(super) mod network;
mod paths;
pub(super) mod profile;
pub(super) mod raft;
pub(super) mod resources;
mod secret_files;
pub(super) mod security;
pub(super) mod storage;
pub(super) mod telemetry;
pub(super) mod traces;

use super::error::ConfigError;
use super::flags::settings::Settings;

/// The name of a member without `--name`, as in etcd.
const DEFAULT_NAME: &str = "default";

/// All settings of a member. Fields have the meaning of the flags of the same names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct MemberConfig {
    pub(crate) name: String,
    pub(crate) storage: storage::StorageConfig,
    pub(crate) network: network::NetworkConfig,
    pub(crate) bootstrap: bootstrap::BootstrapConfig,
    pub(crate) raft: raft::RaftConfig,
    pub(crate) role: autopilot::Role,
    pub(crate) backup: backup::BackupOptions,
    pub(crate) clients: clients::ClientConfig,
    pub(crate) gateway: gateway::GatewayOptions,
    pub(crate) security: security::Security,
    pub(crate) auth: auth::AuthOptions,
    pub(crate) external: external::ExternalIdentities,
    /// `None`: there is no audit log.
    pub(crate) audit: Option<audit::AuditOptions>,
    pub(crate) maintenance: maintenance::MaintenanceConfig,
    pub(crate) resources: resources::ResourceConfig,
    pub(crate) telemetry: telemetry::TelemetryConfig,
}

impl Default for MemberConfig {
    /// An embedded member: alone in its cluster, on free loopback ports, and without a data directory so far.
    fn default() -> MemberConfig {
        MemberConfig {
            name: DEFAULT_NAME.to_owned(),
            storage: Default::default(),
            network: Default::default(),
            bootstrap: Default::default(),
            raft: Default::default(),
            role: Default::default(),
            backup: Default::default(),
            clients: Default::default(),
            gateway: Default::default(),
            security: Default::default(),
            auth: Default::default(),
            external: Default::default(),
            audit: None,
            maintenance: Default::default(),
            resources: Default::default(),
            telemetry: Default::default(),
        }
    }
}

impl MemberConfig {
    /// Reads the topics that say who and where a member is. They are all that a restore or a conversion needs.
    pub(crate) fn read_identity(settings: &Settings) -> Result<MemberConfig, ConfigError> {
        let name = settings.text("name").unwrap_or(DEFAULT_NAME).to_owned();
        let network = network::read(settings)?;
        Ok(MemberConfig {
            storage: storage::read(settings, &name)?,
            bootstrap: bootstrap::read(settings, &name, &network.initial_advertise_peer_urls)?,
            network,
            name,
            ..MemberConfig::default()
        })
    }

    /// Checks the settings that matter only to a member without a log. May resolve host names, which blocks.
    pub(crate) fn check_bootstrap(&self) -> Result<(), ConfigError> {
        self.bootstrap.check(&self.name, &self.network.initial_advertise_peer_urls)
    }
}
