//! Finds a member's identity, and opens its data under it.

use std::sync::Arc;

use kvorum_consensus::{Autopilot, Clock, Identity, Limits, Settings, Start, Workers, can_rejoin};
use kvorum_disk::Disk;
use kvorum_peer::{self as peer, CoreMember, JoinCredentials, PeerTls, PeerTransport};
use kvorum_pool::BufferPool;

use super::autopilot::Pilot;
use super::dirs::Dirs;
use super::error::StartError;
use super::force::FirstUse;
use super::identity;
use super::spec::MemberSpec;
use crate::net::certificates::MemberTls;
use crate::net::sockets::Sockets;
use crate::telemetry::metrics::Metrics;

/// All that the consensus member is made of.
pub(super) struct Opening<'a> {
    pub(super) spec: &'a MemberSpec,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dirs: &'a Dirs,
    pub(super) sockets: &'a Sockets,
    pub(super) tls: &'a MemberTls,
    /// None without autopilot.
    pub(super) credentials: Option<&'a Arc<JoinCredentials>>,
    pub(super) metrics: &'a Metrics,
    pub(super) pool: &'a BufferPool,
    pub(super) clock: &'a Clock,
    /// See [`Settings::left_bytes`].
    pub(super) left_bytes: u64,
}

/// A consensus member whose workers do not run yet.
pub(super) struct Opened {
    pub(super) member: CoreMember,
    pub(super) workers: Workers,
    pub(super) transport: Arc<PeerTransport>,
    /// False for a member that bootstraps its cluster.
    pub(super) is_joining: bool,
}

impl Opening<'_> {
    /// Opens the member. Only a start that gets this far uses `--force-new-cluster` up.
    pub(super) async fn open(&self, force: Option<FirstUse>) -> Result<Opened, StartError> {
        let opened = self.open_or_rejoin().await?;
        if let Some(Err(error)) = force.map(|first_use| first_use.record(&*self.disk)) {
            return Err(self.dirs.unusable(error));
        }
        Ok(opened)
    }

    /// With autopilot, data that turns out to be unusable is replaced once.
    async fn open_or_rejoin(&self) -> Result<Opened, StartError> {
        let config = &self.spec.config;
        let autopilot = config.autopilot(&self.sockets.peer_urls);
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
        let Opening { spec, dirs, sockets, metrics, pool, .. } = *self;
        let (config, disk, local) =
            (&spec.config, &*self.disk, spec.config.network.peer_local_address);
        let tls = PeerTls::new(self.tls.peers.clone(), config.security.skip_peer_addresses);
        let identity = match autopilot.zip(self.credentials) {
            Some((autopilot, credentials)) if !config.bootstrap.force_new_cluster => {
                let pilot = Pilot {
                    spec,
                    disk: &self.disk,
                    dirs,
                    autopilot,
                    credentials,
                    tls: &tls,
                    pool,
                    metrics,
                };
                pilot.identify(&sockets.peers, failure).await?
            }
            _ => identity::find(config, disk, dirs, (sockets, &tls, local), pool).await?,
        };
        let transport = PeerTransport::new(
            identity.cluster,
            identity.member,
            pool.clone(),
            metrics.traffic.clone(),
        );
        let transport = transport.with_tls(tls).with_local_address(local);
        let transport = transport.with_join_credentials(self.credentials.cloned());
        let transport = Arc::new(transport.with_cuts(spec.cuts.clone()));
        let is_joining = !identity.initialise;
        let start = Start {
            settings: self.settings(identity, autopilot.cloned()),
            disk: self.disk.clone(),
            data_dir: dirs.member.clone(),
            wal_dir: dirs.wal.clone(),
            mvcc: spec.mvcc.clone(),
            wal: spec.wal.clone(),
            transport: transport.clone(),
            pool: pool.clone(),
            clock: Some(self.clock.clone()),
        };
        let (member, workers) = peer::start(start).await?;
        Ok(Opened { member, workers, transport, is_joining })
    }

    fn settings(&self, identity: Identity, autopilot: Option<Autopilot>) -> Settings {
        let MemberSpec { config, sizes, checkpoint_bytes, .. } = self.spec;
        Settings {
            peer_urls: config.advertised_peer_urls(&self.sockets.peer_urls),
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
            ..Settings::new(identity.member, identity.cluster, identity.initial_members)
        }
    }
}
