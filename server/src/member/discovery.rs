//! The sockets over which a member without an id finds its cluster.

use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use kvorum_consensus::{Discovery, DiscoveryError, Lobby};
use kvorum_peer::socket::{BoundListener, Listener};
use kvorum_peer::{DiscoveryClient, JoinCredentials, LobbyPort, PeerTls};
use kvorum_pool::BufferPool;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember, JoinReply, JoiningMember};

use super::error::StartError;
use super::join;
use crate::config::MemberConfig;

/// Discovery over the peer ports. Each of its errors is a [`StartError`].
pub(super) struct PeerDiscovery<'a> {
    /// The settings, with the peer URLs that were bound.
    pub(super) config: &'a MemberConfig,
    pub(super) ports: &'a [BoundListener],
    pub(super) tls: PeerTls,
    /// None without autopilot.
    pub(super) credentials: Option<&'a JoinCredentials>,
    pub(super) pool: &'a BufferPool,
}

impl Discovery for PeerDiscovery<'_> {
    fn listed_urls(&self) -> Result<Vec<String>, DiscoveryError> {
        self.config.check_bootstrap().map_err(StartError::Config)?;
        let listed = self.config.bootstrap.initial_cluster.members();
        let others = listed.filter(|(name, _)| *name != self.config.name);
        Ok(others.flat_map(|(_, urls)| urls).map(ToString::to_string).collect())
    }

    fn ask_for_members<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<DiscoverReply>> {
        async move { self.client().discover(&url.parse().map_err(io::Error::other)?).await }.boxed()
    }

    fn find_self(&self, members: &[DiscoveredMember]) -> Result<DiscoveredMember, DiscoveryError> {
        Ok(join::find_self(self.config, members).map_err(StartError::Join)?.clone())
    }

    fn ask_to_join<'a>(
        &'a self,
        url: &'a str,
        request: JoiningMember,
    ) -> BoxFuture<'a, io::Result<JoinReply>> {
        Box::pin(async move {
            let url = url.parse().map_err(io::Error::other)?;
            let credentials = self.credentials.expect("the autopilot has them");
            let request = JoiningMember { is_observer: self.config.role.is_observer, ..request };
            self.client().ask_to_join(&url, credentials, &request).await
        })
    }

    fn serve_lobby(&self, lobby: Arc<Lobby>) -> BoxFuture<'_, DiscoveryError> {
        async move { self.accept_for(lobby).await.into() }.boxed()
    }
}

impl PeerDiscovery<'_> {
    /// Takes an error of this discovery out of its box.
    pub(super) fn unbox(error: DiscoveryError) -> StartError {
        *error.downcast().expect("each error of this discovery is a StartError")
    }

    fn client(&self) -> DiscoveryClient<'_> {
        DiscoveryClient {
            local_address: self.config.network.peer_local_address,
            pool: self.pool,
            tls: &self.tls,
            election_timeout: self.config.raft.election_timeout,
        }
    }

    async fn accept_for(&self, lobby: Arc<Lobby>) -> StartError {
        let port = LobbyPort {
            lobby: &lobby,
            credentials: self.credentials.expect("the autopilot has them"),
            tls: &self.tls,
            pool: self.pool,
            election_timeout: self.config.raft.election_timeout,
        };
        // The lobby accepts on copies of the sockets, which the member takes over afterwards.
        let mut listeners = Vec::new();
        for bound in self.ports {
            match bound.try_clone().and_then(Listener::new) {
                Ok(listener) => listeners.push(listener),
                Err(source) => {
                    return StartError::Listen { url: bound.url().unwrap_or_default(), source };
                }
            }
        }
        join_all(listeners.iter().map(|listener| port.run(listener))).await;
        // A member without a peer port answers nobody.
        std::future::pending().await
    }
}
