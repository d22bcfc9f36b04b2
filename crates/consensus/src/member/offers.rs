//! Offers connections to peers that cannot connect to this member, and serves them: see `peers::dialer`.
//!
//! One offer for each such peer is open at a time. When the peer takes it, the next one follows. When the peer closes it,
//! because it can connect again, the offers end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::peer_service::PeerService;
use crate::environment::{Channel, Environment, PipeRx};
use crate::peers::messages::codec;
use crate::peers::{Rx, Tx};

/// The most reversed connections that one series of offers has in use. A peer needs one for each channel.
const CONNECTIONS_MAX: usize = 32;

impl<E: Environment> PeerService<E> {
    /// Runs until the member stops.
    pub(crate) async fn run_offers(self: Arc<Self>) {
        let offered_to = Arc::new(Mutex::new(BTreeSet::new()));
        loop {
            self.health.one_way.reported.notified().await;
            // Peers that use a copy's connections would not notice when its original is back at the listed address.
            if self.health.wait_reasons.may_be_copy() {
                continue;
            }
            let blocked = self.health.one_way.blocked(Duration::MAX).into_iter();
            for peer in blocked.filter(|peer| offered_to.lock().insert(*peer)) {
                let this = self.clone();
                let offered_to = offered_to.clone();
                self.raft.spawn(async move {
                    this.keep_offering(peer).await;
                    offered_to.lock().remove(&peer);
                });
            }
        }
    }

    async fn keep_offering(self: &Arc<Self>, peer: MemberId) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let offering = Box::pin(self.offer(peer));
            let Select2::First(Some((channel, tx, rx))) =
                E::select2(offering, Box::pin(self.offer_is_lost(peer))).await
            else {
                return;
            };
            if let Some(suppressed) = self.raft.may_warn(&format!("reversed from {peer}")) {
                tracing::warn!(
                    %peer,
                    urls = self.peers.addresses.for_log(self.raft.id),
                    suppressed,
                    "a member cannot connect to this one: opening connections for it; check the firewall and this member's \
                     peer port, or run `kvorumctl member update` if this member has moved"
                );
            }
            let serving = self.clone().serve(channel, peer, tx, rx);
            E::spawn(async move {
                serving.await;
                drop(slot);
            });
        }
    }

    /// Opens a connection, and waits until the peer takes it for a channel. None if it does not.
    async fn offer(&self, peer: MemberId) -> Option<(Channel, Tx<E>, Rx<E>)> {
        let (mut tx, mut rx) = self.peers.dialer.dial(peer, Channel::Control).await.ok()?;
        codec::send(&mut tx, Body::ReverseOffer(peer::ReverseOffer {})).await.ok()?;
        let (_, Body::ReverseOpen(open)) = codec::decode(rx.receive().await.ok()??).ok()? else {
            return None;
        };
        let channel = Channel::from_wire(open.channel())?;
        codec::send(&mut tx, Body::ReverseOpen(open)).await.ok()?;
        Some((channel, tx, rx))
    }

    /// Returns when the peer still cannot connect although it has had an offer for a while. That connection is broken then.
    async fn offer_is_lost(&self, peer: MemberId) {
        loop {
            let since = self.raft.now();
            // Connecting and the peer's next report take four round trips.
            E::sleep(2 * self.raft.election_timeout() + 4 * self.raft.round_trips.to(peer)).await;
            if self.health.one_way.blocked(since).contains(&peer) {
                return;
            }
        }
    }
}
