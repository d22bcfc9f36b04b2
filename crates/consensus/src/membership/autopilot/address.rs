//! Lists a member's new peer URLs after it has moved.
//!
//! The others cannot connect to it until then, but it can connect to them, and offers them connections (`crate::member::offers`).

use std::sync::Arc;

use kvorum_policy::membership::are_same_urls;

use super::Pilot;
use crate::environment::{Autopilot, Decision, Environment};
use crate::membership::{MemberChange, Reconfiguration};

impl<E: Environment> Pilot<E> {
    pub(super) async fn keep_address_listed(self: Arc<Self>, autopilot: Autopilot) {
        let id = self.raft.id;
        let old_urls = || {
            let members = self.raft.reader.members();
            let own = members.iter().find(|member| member.id == id)?;
            (!are_same_urls(&own.peer_urls, &autopilot.peer_urls)).then(|| own.peer_urls.join(","))
        };
        loop {
            self.raft.pause(self.raft.election_timeout() / 2).await;
            // A member that is catching up has a stale member list, so the URLs are compared again after a read barrier.
            if old_urls().is_none() || self.reads.barrier().await.is_err() {
                continue;
            }
            let Some(from) = old_urls() else { continue };
            let change = MemberChange::Update { id, peer_urls: autopilot.peer_urls.clone() };
            let rules = Reconfiguration { strict: false, learners_max: 0 };
            let to = autopilot.peer_urls.join(",");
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
}
