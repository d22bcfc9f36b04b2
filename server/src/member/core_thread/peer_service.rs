//! Routes the connections of peers to the member, or to the checks for corruption.

use std::sync::Arc;

use kvorum_consensus::Channel;
use kvorum_peer::{self as peer, CoreMember, Host, JoinCredentials, PeerRx, PeerTx};
use kvorum_proto::peer::{DiscoverReply, JoinReply, JoiningMember};
use kvorum_types::MemberId;

use crate::doctor::Doctor;
use crate::tasks::corruption;

/// A member that answers its peers.
pub(super) struct PeerService {
    pub(super) member: CoreMember,
    pub(super) doctor: Arc<Doctor>,
    pub(super) credentials: Option<Arc<JoinCredentials>>,
}

impl Host for PeerService {
    async fn serve(&self, channel: Channel, from: MemberId, tx: PeerTx, rx: PeerRx) {
        match channel {
            Channel::Hash => {
                let report = |request| self.doctor.answer(request);
                corruption::answer(&self.member, from, (tx, rx), report).await
            }
            _ => peer::serve(&self.member, channel, from, tx, rx).await,
        }
    }

    async fn members(&self) -> DiscoverReply {
        self.member.discovery_reply().await
    }

    fn join_credentials(&self) -> Option<&JoinCredentials> {
        self.credentials.as_deref()
    }

    async fn join(&self, request: JoiningMember) -> JoinReply {
        self.member.answer_joining_member(request).await
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.member.has_removed(member)
    }
}
