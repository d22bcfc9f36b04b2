//! Spreads the elections of distant members, so that their votes do not split again and again.
//!
//! Two members split the vote if the second stands before the request of the first has reached it. Raft avoids that by a random
//! timer, whose range must be much longer than that delay. openraft's range is fixed at half an election timeout. So after each
//! vote, a member suspends that timer for a random number of round trips. Between near members this ends before the timer does.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::Elections;
use crate::environment::{Environment, random};

/// The range of the random pause, in round trips. It comes on top of the one round trip that a successful election takes.
const SPREAD_ROUND_TRIPS: u32 = 4;

/// The number of different pauses in that range.
const SPREAD_STEPS: u32 = 1_000;

impl<E: Environment> Elections<E> {
    /// Runs until the member stops.
    pub(crate) async fn run_backoff(self: Arc<Self>) {
        let mut metrics = self.raft.openraft.server_metrics();
        let mut paused_term = self.raft.term();
        loop {
            let term = self.raft.term();
            if term == paused_term || self.raft.voted_leader().is_some() || !self.raft.is_admitted()
            {
                if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            }
            paused_term = term;
            let timer = self.raft.openraft.runtime_config();
            timer.elect(false);
            let is_undecided = || self.raft.term() == term && self.raft.voted_leader().is_none();
            let decided = async { while is_undecided() && metrics.changed().await.is_ok() {} };
            drop(E::timeout(self.draw_pause(), pin!(decided)).await);
            timer.elect(true);
        }
    }

    fn draw_pause(&self) -> Duration {
        let round_trip = self.raft.longest_round_trip();
        let step = (random::<E::Runtime>() % u64::from(SPREAD_STEPS)) as u32;
        round_trip + SPREAD_ROUND_TRIPS * round_trip * step / SPREAD_STEPS
    }
}
