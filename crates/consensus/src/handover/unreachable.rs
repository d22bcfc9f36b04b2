//! Moves the leadership away from a member that its followers cannot connect to.
//!
//! Such a leader keeps its majority over the connections that it has, but the followers can neither forward a write nor
//! confirm a read. Usually it opens connections for them (`crate::offers`). If that fails too, because it has no file
//! descriptors left for example, another member has to lead.

use std::sync::Arc;

use super::transfer;
use crate::environment::Environment;
use crate::health::{HealthContext, candidacies};

/// The number of election timeouts for which a follower must have been unable to connect.
const BLOCKED_ELECTIONS: u32 = 5;

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let watching = async {
        loop {
            shared.pause(shared.settings.election_timeout).await;
            transfer_if_unreachable(&shared).await;
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await;
}

/// Hands the leadership over if the voters that can use this leader are no majority.
async fn transfer_if_unreachable<E: Environment>(shared: &HealthContext<E>) {
    let timeout = shared.settings.election_timeout;
    let Some(since) = shared.leadership.now().checked_sub(BLOCKED_ELECTIONS * timeout) else {
        return;
    };
    let (blocked, candidates) =
        (shared.one_way.blocked(since), transfer::candidates(shared, timeout));
    let (blocked, served): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|id| blocked.contains(id));
    let has_majority = served.len() + 1 > shared.view.voters().len() / 2;
    let Some(to) = blocked.first().filter(|_| !has_majority) else { return };
    if let Some(suppressed) = shared.peers.warnings.pass("transfer from an unreachable leader") {
        tracing::warn!(
            %to,
            suppressed,
            "the followers cannot connect to this leader: transferring the leadership; check its peer port and the \
             limit on open files"
        );
    }
    candidacies::decline(shared);
    if transfer::start_transfer(shared, *to).await.is_ok() {
        E::sleep(timeout).await;
    }
}
