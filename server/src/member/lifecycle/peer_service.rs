//! The service of the peer port.

use kvorum_consensus::Lane;
use kvorum_peer::{self as peer, CoreMember, Host, PeerRx, PeerTx};
use kvorum_proto::peer::DiscoverReply;
use kvorum_types::MemberId;

use crate::tasks::corruption;

/// A member that answers its peers.
pub(super) struct PeerService(pub(super) CoreMember);

impl Host for PeerService {
    async fn serve(&self, lane: Lane, from: MemberId, tx: PeerTx, rx: PeerRx) {
        match lane {
            Lane::Hash => corruption::answer(&self.0, from, tx, rx).await,
            _ => peer::serve(&self.0, lane, from, tx, rx).await,
        }
    }

    async fn members(&self) -> DiscoverReply {
        self.0.discovery_reply().await
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.0.has_removed(member)
    }

    fn has_started(&self, member: MemberId) -> bool {
        // A member publishes its client URLs through the log when it starts.
        let members = self.0.reader().members();
        members.iter().any(|known| known.id == member && !known.client_urls.is_empty())
    }
}
