//! Lists a member's new peer URLs after it has moved, or has switched TLS on or off.
//!
//! The others may be unable to connect to it until then, but it can connect to them, and offers them connections
//! (`crate::member::offers`).

use std::sync::Arc;

use kvorum_policy::membership::{are_same_urls, tls_switch};

use super::Pilot;
use crate::environment::{Autopilot, Decision, Environment};
use crate::membership::{MemberChange, Reconfiguration};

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
            if !tls_switch::switches_on(&listed, advertised) || self.can_peers_use_tls().await {
                self.update_urls(&listed, advertised).await;
            }
        }
    }

    /// True if this member accepts only TLS, and is still listed without it.
    pub(crate) fn awaits_tls(&self) -> bool {
        let urls = self.raft.settings.autopilot.as_ref().zip(self.listed_urls());
        urls.is_some_and(|(autopilot, listed)| {
            tls_switch::awaits_tls(self.peers.dialer.tls_mode(), &listed, &autopilot.peer_urls)
        })
    }

    fn listed_urls(&self) -> Option<Vec<String>> {
        let members = self.raft.reader.members();
        members.iter().find(|it| self.raft.is_me(it.id)).map(|own| own.peer_urls.clone())
    }

    /// False if a peer answers that it has no TLS files. One that is down holds nothing up: when it returns, the others offer it
    /// connections.
    async fn can_peers_use_tls(&self) -> bool {
        let replies = self.health.probe_all(self.health.others().into_iter(), self.raft.id).await;
        let Some((peer, _)) = replies.iter().find(|(_, reply)| reply.lacks_tls) else {
            return true;
        };
        if let Some(suppressed) = self.raft.may_warn("a peer lacks TLS") {
            tracing::warn!(
                %peer,
                suppressed,
                "autopilot: not listing this member's https peer URLs yet: a peer cannot call them; give every member \
                 --peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
            );
        }
        false
    }

    async fn update_urls(&self, listed: &[String], advertised: &[String]) {
        let change = MemberChange::Update { id: self.raft.id, peer_urls: advertised.to_vec() };
        let rules = Reconfiguration { strict: false, learners_max: 0 };
        let from = listed.join(",");
        let to = advertised.join(",");
        match self.changes.change(change, rules).await {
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
