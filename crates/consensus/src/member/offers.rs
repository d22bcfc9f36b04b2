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

use super::components::Shared;
use super::peer_service::serve;
use crate::environment::{Environment, Lane, PipeRx, PipeTx};
use crate::peers::messages::codec;
use crate::peers::{Rx, Tx};

/// The most reversed connections that one series of offers has in use. A peer needs one for each lane.
const CONNECTIONS_MAX: usize = 32;

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<Shared<E>>) {
    let offered_to = Arc::new(Mutex::new(BTreeSet::new()));
    let watching = async {
        loop {
            shared.one_way.reported.notified().await;
            // Peers that use a copy's connections would not notice when its original is back at the listed address.
            if shared.doubts.has_any_at_start() {
                continue;
            }
            let blocked = shared.one_way.blocked(Duration::MAX).into_iter();
            for peer in blocked.filter(|peer| offered_to.lock().insert(*peer)) {
                let (shared, offered_to) = (shared.clone(), offered_to.clone());
                E::spawn(async move {
                    let offering = Box::pin(keep_offering(&shared, peer));
                    E::select2(Box::pin(shared.stop.stopped()), offering).await;
                    offered_to.lock().remove(&peer);
                });
            }
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await;
}

async fn keep_offering<E: Environment>(shared: &Arc<Shared<E>>, peer: MemberId) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let offering = Box::pin(offer(shared, peer));
        let Select2::First(Some((lane, tx, rx))) =
            E::select2(offering, Box::pin(offer_is_lost(shared, peer))).await
        else {
            return;
        };
        if let Some(suppressed) = shared.peers.warnings.pass(&format!("reversed from {peer}")) {
            tracing::warn!(
                %peer,
                urls = shared.peers.addresses.for_log(shared.settings.id),
                suppressed,
                "a member cannot connect to this one: opening connections for it; check the firewall and this member's \
                 peer port, or run `kvorumctl member update` if this member has moved"
            );
        }
        let serving = serve(shared.clone(), lane, peer, tx, rx);
        E::spawn(async move {
            serving.await;
            drop(slot);
        });
    }
}

/// Opens a connection, and waits until the peer takes it for a lane. None if it does not.
async fn offer<E: Environment>(shared: &Shared<E>, peer: MemberId) -> Option<(Lane, Tx<E>, Rx<E>)> {
    let (mut tx, mut rx) =
        shared.peers.dialer.dial::<E::Runtime>(peer, Lane::Control).await.ok()?;
    tx.send(&[codec::encode(0, Body::ReverseOffer(peer::ReverseOffer {}))]).await.ok()?;
    let (_, Body::ReverseOpen(open)) = codec::decode(rx.receive().await.ok()??).ok()? else {
        return None;
    };
    let lane = Lane::from_wire(open.lane())?;
    tx.send(&[codec::encode(0, Body::ReverseOpen(open))]).await.ok()?;
    Some((lane, tx, rx))
}

/// Returns when the peer still cannot connect although it has had an offer for a while. That connection is broken then.
async fn offer_is_lost<E: Environment>(shared: &Shared<E>, peer: MemberId) {
    loop {
        let since = shared.leadership.now();
        E::sleep(2 * shared.settings.election_timeout).await;
        if shared.one_way.blocked(since).contains(&peer) {
            return;
        }
    }
}
