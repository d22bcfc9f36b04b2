//! Finds a member's identity, and opens its data under it.

use std::sync::Arc;

use kvorum_consensus::{
    Autopilot, Identity, Limits, MemberSetup, Settings, WitnessSettings, Workers, can_rejoin,
};
use kvorum_peer::socket::BoundListener;
use kvorum_peer::{self as peer, CoreMember, PeerTls, PeerTransport};

use super::autopilot::Pilot;
use super::deployment::StatefulSet;
use super::error::StartError;
use super::identity;
use super::opening::Opening;
use super::spec::MemberSpec;

/// A consensus member whose workers do not run yet.
pub(super) struct Opened {
    pub(super) member: CoreMember,
    pub(super) workers: Workers,
    pub(super) transport: Arc<PeerTransport>,
    /// False for a member that bootstraps its cluster.
    pub(super) is_joining: bool,
}

impl Opening<'_> {
    /// Opens the member. With autopilot, data that turns out to be unusable is replaced once.
    pub(super) async fn open(&self) -> Result<Opened, StartError> {
        let config = &self.spec.config;
        let autopilot = config.autopilot(&self.sockets.urls.peers);
        let may_rejoin = |error| {
            !config.bootstrap.force_new_cluster
                && autopilot.as_ref().is_some_and(|it| can_rejoin(it, error))
        };
        let opened = self.open_after(autopilot.as_ref(), None).await;
        match &opened {
            Err(StartError::Member(error)) if may_rejoin(error) => {
                self.open_after(autopilot.as_ref(), Some(error)).await
            }
            _ => opened,
        }
    }

    async fn open_after(
        &self,
        autopilot: Option<&Autopilot>,
        failure: Option<&kvorum_consensus::StartError>,
    ) -> Result<Opened, StartError> {
        let Opening { spec, dirs, metrics, pool, .. } = *self;
        let tls = PeerTls::new(self.tls.peers.clone(), spec.config.security.skip_peer_addresses)
            .with_required(self.sockets.peers.iter().all(BoundListener::requires_tls));
        let identity = match autopilot.zip(self.credentials.as_deref()) {
            // A forced member keeps its stored identity, and asks no peer.
            Some((autopilot, credentials)) if !spec.config.bootstrap.force_new_cluster => {
                let statefulset = StatefulSet::of(&spec.config)?;
                let pilot = Pilot { opening: self, credentials, tls: &tls, statefulset };
                pilot.identify(autopilot, failure).await?
            }
            _ => identity::find(self, &tls).await?,
        };
        let traffic = metrics.traffic.clone();
        let is_joining = !identity.initialise;
        let settings = self.settings(identity, autopilot.cloned());
        let transport = PeerTransport::new(settings.cluster, settings.id, pool.clone(), traffic)
            .with_tls(tls)
            .with_election_timeout(settings.election_timeout)
            .with_local_address(spec.config.network.peer_local_address)
            .with_join_credentials(self.credentials.clone());
        let transport = Arc::new(transport.with_cuts(spec.cuts.clone()));
        let start = MemberSetup {
            settings,
            disk: self.disk.clone(),
            data_dir: dirs.member.clone(),
            wal_dir: dirs.wal.clone(),
            mvcc: spec.mvcc.clone(),
            wal: spec.wal.clone(),
            transport: transport.clone(),
            pool: pool.clone(),
            clock: Some(spec.clock.clone()),
        };
        let (member, workers) = peer::start(start).await?;
        Ok(Opened { member, workers, transport, is_joining })
    }

    fn settings(&self, identity: Identity, autopilot: Option<Autopilot>) -> Settings {
        let MemberSpec { config, sizes, checkpoint_bytes, .. } = self.spec;
        Settings {
            peer_urls: config.advertised_peer_urls(&self.sockets.urls.peers),
            initialise: identity.initialise,
            left_bytes: self.left_bytes,
            heartbeat_interval: config.raft.heartbeat_interval,
            election_timeout: config.raft.election_timeout,
            checkpoint_bytes: *checkpoint_bytes,
            catchup_entries: config.raft.snapshot_catchup_entries,
            catchup_bytes: sizes.catchup_bytes,
            limits: Limits { bytes: sizes.request_bytes, ..Limits::default() },
            lease_checkpoint_interval: config.raft.lease_checkpoint_interval,
            force_new_cluster: config.bootstrap.force_new_cluster,
            append_compression_bytes: config.raft.peer_append_compression_bytes,
            pre_vote: config.raft.pre_vote,
            leader_priority: config.role.leader_priority,
            auto_promote: config.raft.membership.auto_promote,
            autopilot,
            witness: self.spec.witness.clone().map(WitnessSettings::new),
            ..Settings::new(identity.member, identity.cluster, identity.initial_members)
        }
    }
}
