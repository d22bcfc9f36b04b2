//! A follower's request to lead.

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use super::transfer;
use crate::environment::Environment;
use crate::health::HealthContext;

/// Asks the leader to transfer the leadership to this member, and waits for its reply. The status shows the result.
pub(crate) async fn ask<E: Environment>(shared: &HealthContext<E>) {
    let Some(leader) = shared.voted_leader().filter(|leader| !shared.is_me(leader.id)) else {
        return;
    };
    let request = peer::AdminRequest { asks_to_lead: true, ..peer::AdminRequest::default() };
    let peer = shared.peers.get(leader.id);
    let asking = peer.forward.call::<E::Runtime>(Body::AdminRequest(request));
    drop(E::timeout(shared.settings.request_timeout(), Box::pin(asking)).await);
}

/// Transfers the leadership to a follower that has asked for it.
pub(crate) async fn answer<E: Environment>(shared: &HealthContext<E>, from: MemberId) -> Body {
    if let Err(error) = transfer(shared, Some(from)).await {
        tracing::debug!(%from, %error, "a member asked to lead, and cannot");
    }
    Body::AdminReply(peer::AdminReply::default())
}
