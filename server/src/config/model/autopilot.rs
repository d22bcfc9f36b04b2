//! Settings of a member that looks after itself: the autopilot, its priority as a leader, whether it only observes, and where
//! it runs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_consensus::DEFAULT_LEADER_PRIORITY;
use kvorum_peer::url::ServerUrl;

use super::MemberConfig;
use super::bootstrap::{ClusterState, check_advertised};
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::{Diagnostics, Settings};
use crate::config::flags::table::{DEFAULT_PEER_URL, SERVICE_ACCOUNT_DIR};
use crate::config::flags::units::parse_time;

/// The number of election timeouts for which a member must at least be dead before it is removed.
const REMOVE_AFTER_ELECTIONS_MIN: u32 = 5;

/// Maximum number of members that the autopilot admits.
const VOTERS_MAX: usize = 32;

/// The longest name of a zone or a node, as that of a node in Kubernetes.
const DOMAIN_BYTES_MAX: usize = 253;

const SECRET_FILE: &str = "autopilot-secret-file";
const VOTERS: &str = "autopilot-voters";
const MIN_VOTERS: &str = "autopilot-min-voters";
const REMOVE_AFTER: &str = "autopilot-remove-after";
const STATEFULSET: &str = "autopilot-statefulset";

/// Settings of the autopilot, which joins, promotes and removes members.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Autopilot {
    /// A file with a secret that all members share. `None`: peers prove themselves by certificates.
    pub secret_file: Option<PathBuf>,
    /// The number of voters up to which learners are promoted. `None`: that of the initial members.
    pub voters: Option<usize>,
    /// The number of voters that must remain when a dead one is removed without a spare.
    pub min_voters: usize,
    /// The time after which a member that answers nobody is dead; at least five election timeouts.
    pub remove_after: Duration,
    /// True for a pod that leaves the cluster when the replicas of its StatefulSet are lowered.
    pub follows_statefulset: bool,
}

impl Default for Autopilot {
    fn default() -> Autopilot {
        Autopilot {
            secret_file: None,
            voters: None,
            min_voters: 3,
            remove_after: Duration::from_secs(10 * 60),
            follows_statefulset: false,
        }
    }
}

impl Autopilot {
    /// The defaults, for peers without certificates.
    pub fn with_secret_file(path: impl Into<PathBuf>) -> Autopilot {
        Autopilot { secret_file: Some(path.into()), ..Autopilot::default() }
    }
}

/// The part that a member plays in its cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Role {
    /// `None`: an operator manages the members.
    pub(crate) autopilot: Option<Autopilot>,
    /// Of the voters that keep up, one with the highest priority leads. With 0 this member leads only if no other can.
    pub(crate) leader_priority: u32,
    /// True for a member that never votes, and serves all requests.
    pub(crate) is_observer: bool,
    /// The location of a witness, which votes beside an even number of voters. It has the form and the credentials of a
    /// backup location.
    pub(crate) witness_url: Option<String>,
    /// Its zone. The doctor and the autopilot keep those of the voters apart.
    pub(crate) zone: Option<String>,
    /// The machine that runs it, for the same purpose.
    pub(crate) node: Option<String>,
    /// True if a missing zone is read from the label of that node in Kubernetes.
    pub(crate) reads_zone_from_node: bool,
    /// The directory with the credentials for the API server of Kubernetes.
    pub(crate) service_account_dir: PathBuf,
}

impl Default for Role {
    fn default() -> Role {
        Role {
            autopilot: None,
            leader_priority: DEFAULT_LEADER_PRIORITY,
            is_observer: false,
            witness_url: None,
            zone: None,
            node: None,
            reads_zone_from_node: false,
            service_account_dir: SERVICE_ACCOUNT_DIR.into(),
        }
    }
}

pub(crate) fn read(
    settings: &Settings,
    diagnostics: &mut Diagnostics,
) -> Result<Role, ConfigError> {
    let count = |flag| {
        settings.read(flag, |text| {
            text.parse()
                .ok()
                .filter(|count| (1..=VOTERS_MAX).contains(count))
                .ok_or(BadValue::NumberRange(1, VOTERS_MAX as u64))
        })
    };
    let unset = Autopilot::default();
    let autopilot = Autopilot {
        secret_file: settings.text(SECRET_FILE).map(PathBuf::from),
        voters: count(VOTERS)?,
        min_voters: count(MIN_VOTERS)?.unwrap_or(unset.min_voters),
        remove_after: settings.read(REMOVE_AFTER, parse_time)?.unwrap_or(unset.remove_after),
        follows_statefulset: settings.switch(STATEFULSET)?,
    };
    let has_autopilot = settings.switch("autopilot")?;
    let unused = [SECRET_FILE, VOTERS, MIN_VOTERS, REMOVE_AFTER, STATEFULSET]
        .into_iter()
        .filter(|_| !has_autopilot);
    for flag in unused.filter(|flag| settings.is_set(flag)) {
        diagnostics.warnings.push(format!("--{flag} has no effect without --autopilot"));
    }
    let priority = settings.number("leader-priority")?;
    let domain =
        |flag| settings.text(flag).map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned);
    Ok(Role {
        autopilot: has_autopilot.then_some(autopilot),
        leader_priority: priority
            .map_or(DEFAULT_LEADER_PRIORITY, |it| u32::try_from(it).unwrap_or(u32::MAX)),
        is_observer: settings.switch("observer")?,
        witness_url: settings.text("witness-url").map(str::to_owned),
        zone: domain("zone"),
        node: domain("node"),
        reads_zone_from_node: settings.switch("zone-from-node")?,
        service_account_dir: settings
            .text("service-account-dir")
            .unwrap_or(SERVICE_ACCOUNT_DIR)
            .into(),
    })
}

impl MemberConfig {
    /// Checks the role against the other settings.
    pub(crate) fn check_role(&self) -> Result<(), ConfigError> {
        self.check_deployment().map_err(ConfigError::Usage)?;
        let refuse = |text| Err(ConfigError::Usage(text));
        let listed = self.bootstrap.initial_cluster.urls_of(&self.name);

        // Without autopilot, an observer must have been added as a learner, so it cannot bootstrap a cluster.
        let Some(autopilot) = &self.role.autopilot else {
            let is_new = self.bootstrap.initial_cluster_state == ClusterState::New;
            if self.role.is_observer && is_new {
                return refuse(
                    "--observer needs --autopilot, or `member add --learner` and --initial-cluster-state existing",
                );
            }
            return Ok(());
        };

        // With autopilot, members add themselves, so each must prove that it may: by a secret or by a certificate.
        let peers = self.security.peers.tls.as_ref();
        let has_certificates = peers.is_some_and(|tls| tls.requires_client_certificate())
            && self.security.peers.has_certificate()
            && self.network.listen_peer_urls.iter().all(ServerUrl::is_tls);
        if autopilot.secret_file.is_none() && !has_certificates {
            return refuse(
                "--autopilot needs proof of who may join: set --autopilot-secret-file, or use https peer URLs with \
                 --peer-trusted-ca-file",
            );
        }

        // A joining member finds the cluster through `--initial-cluster`, which lists the voters.
        if self.bootstrap.discovery.is_some() {
            return refuse("--autopilot needs a fixed --initial-cluster, not --discovery-srv");
        }
        let has_no_voters = self.bootstrap.initial_cluster.members().next().is_none();
        if self.role.is_observer && (listed.is_some() || has_no_voters) {
            return refuse(
                "--observer needs an --initial-cluster that lists the voters, and not the observer",
            );
        }

        // The list of a member that has moved may be outdated, but the default URL is a forgotten flag.
        let advertised = &self.network.initial_advertise_peer_urls;
        let has_default_url = advertised.iter().any(|url| url.as_str() == DEFAULT_PEER_URL);
        match listed {
            Some(listed) if has_default_url => check_advertised(&self.name, listed, advertised),
            _ => Ok(()),
        }
    }

    fn check_deployment(&self) -> Result<(), &'static str> {
        let Role { zone, node, reads_zone_from_node, .. } = &self.role;
        if zone
            .iter()
            .chain(node)
            .any(|it| it.len() > DOMAIN_BYTES_MAX || it.contains(char::is_control))
        {
            return Err("--zone and --node take one line of at most 253 bytes");
        }
        if *reads_zone_from_node && node.is_none() {
            return Err("--zone-from-node needs --node");
        }
        let follows = self.role.autopilot.as_ref().is_some_and(|it| it.follows_statefulset);
        if follows && !self.role.is_observer && self.statefulset().is_none() {
            return Err("--autopilot-statefulset needs the pod's name as --name, such as kvorum-0");
        }
        Ok(())
    }

    /// The name of the StatefulSet whose replicas this member follows. An observer follows none: no quorum misses it.
    pub(crate) fn statefulset(&self) -> Option<&str> {
        let follows = self.role.autopilot.as_ref()?.follows_statefulset && !self.role.is_observer;
        let (name, ordinal) = self.name.rsplit_once('-')?;
        (follows && ordinal.parse::<u32>().is_ok()).then_some(name)
    }

    /// The URLs at which peers reach this member. `bound` are those at which it listens for them.
    pub(crate) fn advertised_peer_urls(&self, bound: &[String]) -> Vec<String> {
        match &self.network.initial_advertise_peer_urls[..] {
            [] => bound.to_vec(),
            advertised => advertised.iter().map(ToString::to_string).collect(),
        }
    }

    /// The autopilot's settings for consensus. `bound` are the URLs at which this member listens for peers.
    pub(crate) fn autopilot(&self, bound: &[String]) -> Option<kvorum_consensus::Autopilot> {
        let autopilot = self.role.autopilot.as_ref()?;
        let texts = |urls: &[ServerUrl]| urls.iter().map(ToString::to_string).collect::<Vec<_>>();
        let peer_urls = self.advertised_peer_urls(bound);
        let listed = self.bootstrap.initial_cluster.members();
        let mut listed: BTreeMap<_, _> =
            listed.map(|(name, urls)| (name.to_owned(), texts(urls))).collect();
        if listed.is_empty() {
            listed.insert(self.name.clone(), peer_urls.clone());
        }
        Some(kvorum_consensus::Autopilot {
            name: self.name.clone(),
            peer_urls,
            voters: autopilot.voters.unwrap_or(listed.len()),
            voters_min: autopilot.min_voters,
            remove_after: autopilot
                .remove_after
                .max(REMOVE_AFTER_ELECTIONS_MIN * self.raft.election_timeout),
            listed,
            restores: self.backup.restore_from.is_some(),
            may_start_empty: self.bootstrap.initial_cluster_state == ClusterState::New,
        })
    }
}
