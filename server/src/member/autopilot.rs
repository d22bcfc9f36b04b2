//! The identity of a member with autopilot: its sockets and its secret, given to [`identify_by_autopilot`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_consensus::{
    Arrival, Autopilot, Decision, Identity, JoinPeers, Lobby, Observation, Orchestrator,
    TokioRuntime, identify_by_autopilot,
};
use kvorum_peer::socket::{BoundListener, Listener};
use kvorum_peer::{DiscoveryClient, JoinCredentials, LobbyPort, PeerTls};
use kvorum_proto::peer::{JoinReply, Newcomer};
use kvorum_types::MemberId;

use super::deployment::StatefulSet;
use super::dirs::Dirs;
use super::error::{StartError, unusable};
use super::opening::Opening;
use crate::config::MemberConfig;

/// The shortest secret, in bytes.
const SECRET_BYTES_MIN: usize = 16;

/// Reads the secret, if the member has autopilot.
pub(crate) fn credentials(
    config: &MemberConfig,
) -> Result<Option<Arc<JoinCredentials>>, StartError> {
    let Some(autopilot) = &config.role.autopilot else { return Ok(None) };
    let read = |path: &Path| {
        let secret = std::fs::read(path).and_then(|bytes| secret_in(&bytes));
        secret.map_err(unusable(path))
    };
    let secret = autopilot.secret_file.as_deref().map(read).transpose()?;
    let token = config.bootstrap.initial_cluster_token.clone();
    Ok(Some(Arc::new(JoinCredentials::new(token, secret.as_deref()))))
}

/// The secret in a file, without what an editor puts around it.
fn secret_in(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
    match secret.len() >= SECRET_BYTES_MIN {
        true => Ok(secret.to_vec()),
        false => Err(io::Error::other(format!(
            "the autopilot's secret needs at least {SECRET_BYTES_MIN} bytes: make one with `openssl rand -hex 32`"
        ))),
    }
}

/// A starting member with autopilot, and its way to its peers.
pub(super) struct Pilot<'a> {
    pub(super) opening: &'a Opening<'a>,
    pub(super) credentials: &'a JoinCredentials,
    pub(super) tls: &'a PeerTls,
    pub(super) statefulset: Option<StatefulSet>,
}

impl Pilot<'_> {
    /// Determines the identity, and answers other newcomers on the peer port meanwhile. `failure` is the error of a start
    /// under the stored one.
    pub(crate) async fn identify(
        &self,
        autopilot: &Autopilot,
        failure: Option<&kvorum_consensus::StartError>,
    ) -> Result<Identity, StartError> {
        let Opening { spec, disk, dirs, sockets, pool, .. } = self.opening;
        // The lobby accepts on copies of the sockets, which the member takes over afterwards.
        let listen = |bound: &BoundListener| {
            let url = bound.url().unwrap_or_default();
            let listener = bound.try_clone().and_then(Listener::new);
            listener.map_err(|source| StartError::Listen { url, source })
        };
        let listeners = sockets.peers.iter().map(listen).collect::<Result<Vec<_>, _>>()?;
        let lobby = &Lobby::default();
        let election_timeout = spec.config.raft.election_timeout;
        let port = LobbyPort {
            lobby,
            credentials: self.credentials,
            tls: self.tls,
            pool,
            election_timeout,
        };
        let disk = &**disk;
        let Dirs { member: member_dir, wal: wal_dir, .. } = dirs;
        let arrival =
            Arrival { disk, member_dir, wal_dir, autopilot, election_timeout, failure, lobby };
        let identity = tokio::select! {
            // A member with a log needs no wait, and its callers stay in the queue of the socket.
            biased;
            identity = identify_by_autopilot::<TokioRuntime>(&arrival, self) => identity,
            _ = join_all(listeners.iter().map(|listener| port.run(listener))), if !listeners.is_empty() => {
                unreachable!("the lobby runs until it is dropped")
            }
        };
        self.opening.spec.progress.set_wait(None);
        Ok(identity?)
    }
}

impl JoinPeers for Pilot<'_> {
    async fn ask(&self, url: &str, newcomer: Newcomer) -> io::Result<JoinReply> {
        let Opening { spec, pool, .. } = self.opening;
        let url = url.parse().map_err(io::Error::other)?;
        let client = DiscoveryClient {
            local_address: spec.config.network.peer_local_address,
            pool,
            tls: self.tls,
            election_timeout: spec.config.raft.election_timeout,
        };
        let newcomer = Newcomer { is_observer: spec.config.role.is_observer, ..newcomer };
        client.ask_to_join(&url, self.credentials, &newcomer).await
    }

    #[cfg(feature = "backup")]
    async fn restore(&self, identity: &Identity, needs_backup: bool) -> Result<(), String> {
        let restored = super::backups::restore::run(self.opening, identity, needs_backup).await;
        restored.map_err(|error| error.to_string())
    }

    fn orchestrator(&self) -> Option<&dyn Orchestrator> {
        self.statefulset.as_ref().map(|it| it as &dyn Orchestrator)
    }

    fn count(&self, decision: Decision) {
        self.opening.metrics.observed.record(MemberId::default(), Observation::Decided(decision));
    }

    fn show_wait(&self, reason: &str) {
        self.opening.spec.progress.set_wait(Some(reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_same_however_its_file_was_saved() {
        for saved in ["0123456789abcdef", "0123456789abcdef\n", "\u{feff}0123456789abcdef \r\n\r\n"]
        {
            assert_eq!(secret_in(saved.as_bytes()).unwrap(), b"0123456789abcdef");
        }
        assert!(secret_in(b"0123456789abcde\n").is_err());
    }
}
