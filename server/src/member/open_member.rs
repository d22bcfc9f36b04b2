//! Turns the settings, the sockets and the backups of this server into the inputs of the consensus member's start.

use std::sync::Arc;

use kvorum_consensus::{
    Identity, Limits, MemberSetup, NotStarted, Observation, Orchestrator, Settings, StartEvent,
    StartInputs, TokioRuntime, WitnessSettings,
};
use kvorum_peer::socket::BoundListener;
use kvorum_peer::{self as peer, PeerTls, PeerTransport};
use kvorum_types::MemberId;

use super::deployment::StatefulSet;
use super::discovery::PeerDiscovery;
use super::error::StartError;
use super::join::JoinError;
use super::spec::{MemberSpec, Opening};
use crate::config::{InitialCluster, MemberConfig};

/// A consensus member whose workers do not run yet.
pub(super) type Opened = kvorum_consensus::Started<(TokioRuntime, PeerTransport)>;

impl Opening<'_> {
    /// Runs [`Member::start`](kvorum_consensus::Member::start), which finds the member's identity and opens its data.
    pub(super) async fn open(&self) -> Result<Opened, StartError> {
        let Opening { spec, sockets, dirs, pool, .. } = *self;
        let config = with_bound_peers(&spec.config, &sockets.urls.peers);
        let statefulset = StatefulSet::of(&spec.config)?;
        #[cfg(feature = "backup")]
        let restorer = super::backups::Restorer::of(self);
        let discovery = PeerDiscovery {
            config: &config,
            ports: &sockets.peers,
            tls: self.peer_tls(),
            credentials: self.credentials.as_deref(),
            pool,
        };
        let inputs = StartInputs {
            directory: dirs.on(self.disk.clone()),
            configured: config.bootstrap.identity(&config.name),
            force_new_cluster: config.bootstrap.force_new_cluster,
            autopilot: spec.config.autopilot(&sockets.urls.peers),
            election_timeout: config.raft.election_timeout,
            discovery: &discovery,
            #[cfg(feature = "backup")]
            backups: Some(&restorer),
            #[cfg(not(feature = "backup"))]
            backups: None,
            orchestrator: statefulset.as_ref().map(|set| set as &dyn Orchestrator),
            report: &|event| self.report(event),
        };
        let make_setup = |identity, is_forced| self.setup(identity, is_forced);
        peer::start(&inputs, &make_setup).await.map_err(|reason| self.start_error(reason))
    }

    fn report(&self, event: StartEvent<'_>) {
        match event {
            StartEvent::Decided(decision) => {
                self.metrics.observed.record(MemberId::default(), Observation::Decided(decision));
            }
            StartEvent::Waiting(reason) => self.spec.progress.set_wait(Some(reason)),
            StartEvent::WaitEnded => self.spec.progress.set_wait(None),
            // The start returns the error, or logs why it continues.
            StartEvent::OpenFailed(_) => {}
        }
    }

    fn start_error(&self, reason: NotStarted) -> StartError {
        match reason {
            NotStarted::Member(error) => error.into(),
            NotStarted::Discovery(error) => PeerDiscovery::unbox(error),
            NotStarted::NoMemberList(failures) if failures.is_empty() => {
                let reasons = format!(
                    "{} has no data, and --initial-cluster names no other member to take it from: mount or restore the data",
                    self.dirs.data.display()
                );
                JoinError::NoAnswer { reasons }.into()
            }
            NotStarted::NoMemberList(failures) => {
                JoinError::NoAnswer { reasons: failures.join("; ") }.into()
            }
            NotStarted::AlreadyStarted(id) => JoinError::Started { id }.into(),
        }
    }

    fn peer_tls(&self) -> PeerTls {
        PeerTls::new(self.tls.peers.clone(), self.spec.config.security.skip_peer_addresses)
            .with_required(self.sockets.peers.iter().all(BoundListener::requires_tls))
    }

    fn setup(&self, identity: Identity, force_new_cluster: bool) -> MemberSetup<PeerTransport> {
        let Opening { spec, dirs, metrics, pool, .. } = *self;
        let settings = Settings { force_new_cluster, ..self.settings(identity) };
        let traffic = metrics.traffic.clone();
        let transport = PeerTransport::new(settings.cluster, settings.id, pool.clone(), traffic)
            .with_tls(self.peer_tls())
            .with_election_timeout(settings.election_timeout)
            .with_local_address(spec.config.network.peer_local_address)
            .with_join_credentials(self.credentials.clone())
            .with_cuts(spec.cuts.clone());
        MemberSetup {
            settings,
            disk: self.disk.clone(),
            data_dir: dirs.member.clone(),
            wal_dir: dirs.wal.clone(),
            mvcc: spec.mvcc.clone(),
            wal: spec.wal.clone(),
            transport: Arc::new(transport),
            pool: pool.clone(),
            clock: Some(spec.clock.clone()),
        }
    }

    fn settings(&self, identity: Identity) -> Settings {
        let Opening { spec, sockets, left_bytes, .. } = *self;
        let MemberSpec { config, sizes, checkpoint_bytes, witness, .. } = spec;
        Settings {
            peer_urls: config.advertised_peer_urls(&sockets.urls.peers),
            initialise: identity.initialise,
            left_bytes,
            heartbeat_interval: config.raft.heartbeat_interval,
            election_timeout: config.raft.election_timeout,
            checkpoint_bytes: *checkpoint_bytes,
            catchup_entries: config.raft.snapshot_catchup_entries,
            catchup_bytes: sizes.catchup_bytes,
            limits: Limits { bytes: sizes.request_bytes, ..Limits::default() },
            lease_checkpoint_interval: config.raft.lease_checkpoint_interval,
            append_compression_bytes: config.raft.peer_append_compression_bytes,
            pre_vote: config.raft.pre_vote,
            leader_priority: config.role.leader_priority,
            auto_promote: config.raft.membership.auto_promote,
            autopilot: config.autopilot(&sockets.urls.peers),
            witness: witness.clone().map(|store| WitnessSettings {
                url: config.role.witness_url.clone().unwrap_or_default(),
                ..WitnessSettings::new(store)
            }),
            ..Settings::new(identity.member, identity.cluster, identity.initial_members)
        }
    }
}

/// Fills in defaults of an embedding program: the bound peer addresses, and a cluster of this member only.
fn with_bound_peers(config: &MemberConfig, bound: &[String]) -> MemberConfig {
    let mut config = config.clone();
    if config.network.initial_advertise_peer_urls.is_empty() {
        config.network.initial_advertise_peer_urls =
            bound.iter().filter_map(|url| url.parse().ok()).collect();
        config.network.initial_advertise_peer_urls.sort();
    }
    if config.bootstrap.initial_cluster.members().next().is_none() {
        let urls = config.network.initial_advertise_peer_urls.clone();
        config.bootstrap.initial_cluster = InitialCluster::of_one(&config.name, urls);
    }
    config
}
