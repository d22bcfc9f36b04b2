//! Lists a member's new peer URLs after it has moved.
//!
//! The others cannot connect to it until then, but it can connect to them, and offers them connections (`crate::member::offers`).

use super::{PilotContext, are_same};
use crate::environment::{Autopilot, Decision, Environment, Observation};
use crate::membership::{MemberChange, Reconfiguration, reconfigure};

pub(super) async fn run<E: Environment>(shared: &PilotContext<E>, autopilot: &Autopilot) {
    let id = shared.settings.id;
    let old_urls = || {
        let members = shared.reader.members();
        let own = members.iter().find(|member| member.id == id)?;
        (!are_same(&own.peer_urls, &autopilot.peer_urls)).then(|| own.peer_urls.join(","))
    };
    loop {
        shared.pause(shared.settings.election_timeout / 2).await;
        // A member that catches up sees old lists.
        if old_urls().is_none() || shared.reads.barrier().await.is_err() {
            continue;
        }
        let Some(from) = old_urls() else { continue };
        let change = MemberChange::Update { id, peer_urls: autopilot.peer_urls.clone() };
        let rules = Reconfiguration { strict: false, learners_max: 0 };
        let to = autopilot.peer_urls.join(",");
        match reconfigure::change(shared, change, rules).await {
            Ok(_) => {
                tracing::info!(
                    from,
                    to,
                    "autopilot: updated this member's peer URLs: it has moved"
                );
                shared.observers.report(Observation::Decided(Decision::Move));
            }
            Err(error) => {
                if let Some(suppressed) = shared.peers.warnings.pass("own peer URLs") {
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
