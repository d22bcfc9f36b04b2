//! Ends streams that require a leader (`hasleader: true`) when there has been none for too long.

use std::future::{Future, pending};
use std::time::Duration;

use kvorum_consensus::Leadership;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::api::grpc::context::Context;

/// Number of election timeouts without a leader after which such a stream ends.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;

/// Detects the loss of a required leader, even while the client does not read its stream.
pub(crate) struct LeaderWatch {
    /// A task that ends when the leader is lost. Empty if no leader is required.
    watching: JoinSet<()>,
}

impl LeaderWatch {
    /// Starts watching, if a leader `is_required`.
    pub(crate) fn begin(context: &Context, is_required: bool) -> LeaderWatch {
        let mut watching = JoinSet::new();
        if is_required {
            watching.spawn(leader_lost(context, true));
        }
        LeaderWatch { watching }
    }

    /// True when the stream must end. Returns true only once.
    pub(crate) fn take_lost(&mut self) -> bool {
        self.watching.try_join_next().is_some()
    }
}

/// Time without a leader after which a stream that requires one ends.
pub(crate) fn leaderless_time_max(context: &Context) -> Duration {
    context.components.config.raft.election_timeout * LEADERLESS_ELECTIONS_MAX
}

/// Returns when a required leader has been lost for too long; never returns if none is required.
pub(crate) fn leader_lost(
    context: &Context,
    is_required: bool,
) -> impl Future<Output = ()> + Send + use<> {
    let leadership = is_required.then(|| context.components.member.watch_status());
    let time_max = leaderless_time_max(context);
    async move {
        match leadership {
            Some(leadership) => lost_for(leadership, time_max).await,
            None => pending().await,
        }
    }
}

/// Returns once there has been no leader for as long as `time_max`.
async fn lost_for(mut leadership: watch::Receiver<Leadership>, time_max: Duration) {
    while leadership.wait_for(|now| now.leader.is_none()).await.is_ok() {
        let found = async { leadership.wait_for(|now| now.leader.is_some()).await.is_ok() };
        match timeout(time_max, found).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(_) => return,
        }
    }
    // The member has stopped, and its streams end with it.
    pending().await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use kvorum_types::MemberId;

    use super::*;

    /// Longer than any test runs.
    const FOR_EVER: Duration = Duration::from_secs(60 * 60);

    fn led_by(leader: Option<u64>) -> Leadership {
        Leadership { leader: leader.map(MemberId), term: 1 }
    }

    #[tokio::test]
    async fn a_leader_is_lost_when_none_is_found_in_time() {
        let (board, seen) = watch::channel(led_by(Some(1)));
        let mut kept = Box::pin(lost_for(seen.clone(), FOR_EVER));
        let mut lost = Box::pin(lost_for(seen, Duration::ZERO));
        for leader in [Some(1), None, Some(2), None] {
            board.send_replace(led_by(leader));
            assert!(kept.as_mut().now_or_never().is_none(), "{leader:?}");
        }
        lost.as_mut().await;
        // After the member is gone, the future stays pending and does not spin.
        let seen = board.subscribe();
        drop(board);
        for time_max in [Duration::ZERO, FOR_EVER] {
            assert!(lost_for(seen.clone(), time_max).now_or_never().is_none());
        }
    }
}
