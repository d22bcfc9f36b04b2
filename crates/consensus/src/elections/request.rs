//! A follower's request to lead.

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use super::Elections;
use crate::environment::Environment;

impl<E: Environment> Elections<E> {
    /// Asks the leader to transfer the leadership to this member, and waits for its reply. The status shows the result.
    pub(crate) async fn ask_to_lead(&self) {
        let Some(leader) = self.raft.voted_leader().filter(|leader| !self.raft.is_me(leader.id))
        else {
            return;
        };
        let request = peer::AdminRequest { asks_to_lead: true, ..peer::AdminRequest::default() };
        let peer = self.raft.peers.get(leader.id);
        let asking = peer.forward.call::<E::Runtime>(Body::AdminRequest(request));
        drop(E::timeout(self.raft.request_timeout(), Box::pin(asking)).await);
    }

    /// Transfers the leadership to a follower that has asked for it.
    pub(crate) async fn answer_request_to_lead(&self, from: MemberId) -> Body {
        if let Err(error) = self.transfer(Some(from)).await {
            tracing::debug!(%from, %error, "a member asked to lead, and cannot");
        }
        Body::AdminReply(peer::AdminReply::default())
    }
}
