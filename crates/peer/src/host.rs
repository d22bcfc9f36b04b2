//! The member that answers accepted connections.

use std::future::Future;

use kvorum_consensus::Channel;
use kvorum_proto::peer::{DiscoverReply, JoinReply, JoiningMember};
use kvorum_types::MemberId;

use crate::join::JoinCredentials;
use crate::pipe::{PeerRx, PeerTx};

/// The member behind an [`Acceptor`](crate::Acceptor).
pub trait Host: Send + Sync + 'static {
    /// Serves one connection until it closes.
    fn serve(
        &self,
        channel: Channel,
        from: MemberId,
        tx: PeerTx,
        rx: PeerRx,
    ) -> impl Future<Output = ()> + Send;

    /// The cluster's members, for a joining member.
    fn members(&self) -> impl Future<Output = DiscoverReply> + Send;

    /// The proof that a joining member needs. None without autopilot.
    fn join_credentials(&self) -> Option<&JoinCredentials>;

    /// The answer to a joining member whose proof holds.
    fn join(&self, joining_member: JoiningMember) -> impl Future<Output = JoinReply> + Send;

    /// True if the member was removed from the cluster.
    fn is_removed(&self, member: MemberId) -> bool;
}
