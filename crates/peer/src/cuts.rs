//! Cuts between members, for tests of programs that must live with a divided cluster.

use std::collections::BTreeSet;

use kvorum_types::MemberId;
use tokio::sync::watch;

/// The peers that a member is cut off from. Clones are the same set.
///
/// - The member closes its connections with these peers, whoever has opened them, and accepts and opens no new ones.
#[derive(Clone, Debug, Default)]
pub struct PeerCuts(watch::Sender<BTreeSet<MemberId>>);

impl PeerCuts {
    /// Cuts the member off from exactly these peers.
    pub fn set(&self, peers: impl IntoIterator<Item = MemberId>) {
        self.0.send_replace(peers.into_iter().collect());
    }

    /// True if the member is cut off from this peer.
    pub fn contains(&self, peer: MemberId) -> bool {
        self.0.borrow().contains(&peer)
    }

    /// Waits until the member is cut off from this peer.
    pub async fn wait(&self, peer: MemberId) {
        // The sender is this value, so it is not gone.
        let _ = self.0.subscribe().wait_for(|peers| peers.contains(&peer)).await;
    }
}
