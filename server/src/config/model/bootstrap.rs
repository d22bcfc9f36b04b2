//! Settings for the first start of a member: how it creates a cluster, or joins one.

use kvorum_consensus::{Identity, InitialMember};
use kvorum_peer::url::{ServerUrl, have_same_addresses};

use super::initial_cluster::{InitialCluster, pairs};
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::{Settings, join};

/// The token of a cluster without `--initial-cluster-token`, as in etcd.
pub(crate) const DEFAULT_TOKEN: &str = "etcd-cluster";

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct BootstrapConfig {
    /// Empty: this member alone.
    pub(crate) initial_cluster: InitialCluster,
    pub(crate) initial_cluster_state: ClusterState,
    pub(crate) initial_cluster_token: String,
    /// Replaces `initial_cluster` when the member starts.
    pub(crate) discovery: Option<SrvDiscovery>,
    pub(crate) force_new_cluster: bool,
    pub(crate) import_etcd_data: bool,
    /// True if `import_etcd_data` is the default of the image, and not the operator's word.
    pub(crate) is_import_implied: bool,
}

impl Default for BootstrapConfig {
    fn default() -> BootstrapConfig {
        BootstrapConfig {
            initial_cluster: InitialCluster::default(),
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: DEFAULT_TOKEN.to_owned(),
            discovery: None,
            force_new_cluster: false,
            import_etcd_data: false,
            is_import_implied: false,
        }
    }
}

impl BootstrapConfig {
    /// The identity of the member `name` in a new cluster. Its id is 0 if it is no initial member.
    pub(crate) fn identity(&self, name: &str) -> Identity {
        let token = &self.initial_cluster_token;
        let ids = self.initial_cluster.member_ids(token);
        let id_of = |name: &str| ids.get(name).copied().unwrap_or_default();
        let members = self.initial_cluster.members().map(|(name, urls)| InitialMember {
            id: id_of(name),
            name: name.to_owned(),
            peer_urls: urls.iter().map(|url| url.as_str().to_owned()).collect(),
        });
        Identity {
            cluster: self.initial_cluster.cluster_id(token),
            member: id_of(name),
            initial_members: members.collect(),
            initialise: self.initial_cluster_state == ClusterState::New,
        }
    }

    /// Checks that the initial members include this one at the URLs it advertises, and no URL twice.
    ///
    /// A member that joins a running cluster was added with its URLs before, so they are not compared.
    pub(crate) fn check(&self, name: &str, advertised: &[ServerUrl]) -> Result<(), ConfigError> {
        let cluster = &self.initial_cluster;
        let Some(listed) = cluster.urls_of(name) else {
            return Err(ConfigError::NoLocalMember(name.to_owned()));
        };
        if self.initial_cluster_state == ClusterState::New {
            check_advertised(name, listed, advertised)?;
        }
        if cluster.has_repeated_url() {
            return Err(ConfigError::DuplicateUrl(cluster.to_string()));
        }
        Ok(())
    }
}

/// The origin of a member without a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ClusterState {
    /// The member is one of the initial members of a new cluster.
    New,
    /// The member was added to a running cluster.
    Existing,
}

/// SRV records that name the initial members.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SrvDiscovery {
    /// The domain.
    pub domain: String,
    /// Suffix of the service: the records are those of `_etcd-server-NAME._tcp`. Empty: `_etcd-server._tcp`.
    pub name: String,
}

impl SrvDiscovery {
    /// The records of `domain`, for the services without a suffix.
    pub fn new(domain: impl Into<String>) -> SrvDiscovery {
        SrvDiscovery { domain: domain.into(), name: String::new() }
    }
}

pub(crate) fn read(
    settings: &Settings,
    name: &str,
    advertised_peers: &[ServerUrl],
) -> Result<BootstrapConfig, ConfigError> {
    let listed = settings.read("initial-cluster", |text| text.parse().map_err(BadValue::Url))?;
    let token = settings.text("initial-cluster-token").unwrap_or(DEFAULT_TOKEN);
    Ok(BootstrapConfig {
        initial_cluster: listed
            .unwrap_or_else(|| InitialCluster::of_one(name, advertised_peers.to_vec())),
        initial_cluster_state: cluster_state(settings)?,
        initial_cluster_token: token.to_owned(),
        discovery: discovery(settings),
        force_new_cluster: settings.switch("force-new-cluster")?,
        import_etcd_data: settings.switch("import-etcd-data")?,
        is_import_implied: settings.is_implied("import-etcd-data"),
    })
}

fn cluster_state(settings: &Settings) -> Result<ClusterState, ConfigError> {
    let state = settings.read("initial-cluster-state", |text| match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err(BadValue::Choice("new, existing")),
    })?;
    Ok(state.unwrap_or(ClusterState::New))
}

fn discovery(settings: &Settings) -> Option<SrvDiscovery> {
    let name = settings.text("discovery-srv-name").unwrap_or_default().to_owned();
    settings.text("discovery-srv").map(|domain| SrvDiscovery { domain: domain.to_owned(), name })
}

pub(super) fn check_advertised(
    name: &str,
    listed: &[ServerUrl],
    advertised: &[ServerUrl],
) -> Result<(), ConfigError> {
    if have_same_addresses(listed, advertised) {
        return Ok(());
    }
    let missing_from = |these: &[ServerUrl], those: &[ServerUrl]| -> Vec<ServerUrl> {
        these.iter().filter(|url| !those.contains(url)).cloned().collect()
    };
    let missing = missing_from(listed, advertised);
    if !missing.is_empty() {
        let missing = pairs(name, &missing);
        return Err(ConfigError::NotAdvertised { missing, urls: join(advertised) });
    }
    let missing = join(&missing_from(advertised, listed));
    Err(ConfigError::NotInCluster { missing, cluster: pairs(name, listed) })
}
