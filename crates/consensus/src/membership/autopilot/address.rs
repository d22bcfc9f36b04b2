//! Lists a member's new peer URLs after it has moved, or has switched TLS on or off.
//!
//! The others may be unable to connect to it until then, but it can connect to them, and offers them connections
//! (`crate::member::offers`).

use std::sync::Arc;

use kvorum_policy::membership::are_same_urls;
use kvorum_policy::membership::tls_switch::{self, Wait};

use super::Pilot;
use crate::environment::{Autopilot, Decision, Environment};
use crate::membership::{MemberChange, Reconfiguration};
use crate::writes::Sender;

impl<E: Environment> Pilot<E> {
    pub(super) async fn keep_address_listed(self: Arc<Self>, autopilot: Autopilot) {
        let advertised = &autopilot.peer_urls;
        let old_urls = || self.listed_urls().filter(|listed| !are_same_urls(listed, advertised));
        loop {
            self.raft.pause(self.raft.election_timeout() / 2).await;
            // A member that is catching up has a stale member list, so the URLs are compared again after a read barrier.
            if old_urls().is_none() || self.reads.barrier().await.is_err() {
                continue;
            }
            let Some(listed) = old_urls() else { continue };
            if !tls_switch::switches_on(&listed, advertised) || self.try_tls(advertised).await {
                self.update_urls(&listed, advertised).await;
            }
        }
    }

    /// The reason why this member is not listed with the `https` URLs that it advertises, if that keeps it from being ready.
    pub(crate) fn tls_wait(&self) -> Option<Wait> {
        let settings = &self.raft.settings;
        let trial = settings.autopilot.as_ref().map(|_| self.tls_trial.lock().clone());
        tls_switch::wait(
            self.peers.dialer.tls_mode(),
            &self.listed_urls()?,
            settings.own_urls(),
            trial,
        )
    }

    fn listed_urls(&self) -> Option<Vec<String>> {
        let members = self.raft.reader.members();
        members.iter().find(|it| self.raft.is_me(it.id)).map(|own| own.peer_urls.clone())
    }

    /// Tries TLS, and records the result. True if there is no obstacle.
    async fn try_tls(&self, advertised: &[String]) -> bool {
        let obstacle = self.find_obstacle(advertised).await;
        *self.tls_trial.lock() = obstacle.clone().unwrap_or(Wait::Pending);
        let Some(reason) = obstacle else { return true };
        if let Some(suppressed) = self.raft.may_warn("TLS trial") {
            tracing::warn!(%reason, suppressed, "autopilot: this member cannot switch to TLS yet, and is not ready; see the reason");
        }
        false
    }

    /// A peer that is down is no obstacle: if it returns without TLS files, the others offer it connections.
    async fn find_obstacle(&self, advertised: &[String]) -> Option<Wait> {
        let replies = self.health.probe_all(self.health.others().into_iter(), self.raft.id).await;
        if let Some((peer, _)) = replies.iter().find(|(_, reply)| reply.lacks_tls) {
            return Some(Wait::PeerLacksTls(*peer));
        }
        let of_peers = replies.iter().flat_map(|(peer, _)| self.peers.addresses.of(*peer));
        let of_peers: Vec<String> = of_peers.filter_map(|url| tls_switch::with_tls(&url)).collect();
        for url in advertised.iter().chain(&of_peers) {
            let is_own = advertised.contains(url);
            if let Some(reason) = self.peers.dialer.find_tls_fault::<E::Runtime>(url, is_own).await
            {
                return Some(Wait::Certificate { url: url.clone(), reason });
            }
        }
        None
    }

    async fn update_urls(&self, listed: &[String], advertised: &[String]) {
        let change = MemberChange::Update { id: self.raft.id, peer_urls: advertised.to_vec() };
        let rules = Reconfiguration { strict: false, learners_max: 0 };
        let from = listed.join(",");
        let to = advertised.join(",");
        match self.changes.change(Sender::Member, change, rules).await {
            Ok(_) => {
                tracing::info!(
                    from,
                    to,
                    "autopilot: updated this member's peer URLs: it has moved"
                );
                self.count(Decision::Move);
            }
            Err(error) => {
                if let Some(suppressed) = self.raft.may_warn("own peer URLs") {
                    tracing::warn!(
                        to,
                        %error,
                        suppressed,
                        "autopilot: cannot update this member's peer URLs, retrying; check that no other member has them"
                    );
                }
            }
        }
    }
}
