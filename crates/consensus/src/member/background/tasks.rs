//! Starts the background tasks of a running member.

use std::sync::Arc;
use std::time::Duration;

use super::leader_publisher::LeaderPublisher;
use crate::environment::{CHECKPOINT_WORKER, Environment, Stop, Watchdog};
use crate::leases::LeaseRequests;
use crate::member::components::Components;
use crate::raft::RaftMember;
use crate::reads::Reads;
use crate::reads::repair::Fetcher;
use crate::storage::Reception;
use crate::writes::Proposals;

/// The interval for checking for requests that have timed out and workers that hang.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// Starts every task on the runtime this is called on. They end when the member stops.
pub(crate) fn spawn_all<E: Environment>(components: &Arc<Components<E>>) {
    let Components { raft, health, reads, proposals, repairs, .. } = &**components;
    let Components { writer, read_index, leases, elections, changes, pilot, .. } = &**components;
    let transfers = &components.snapshots.transfers;
    let queues = Queues {
        proposals: proposals.clone(),
        reads: reads.clone(),
        leases: leases.requests.clone(),
    };
    queues.clone().fail_on(&raft.stop);
    let publisher = LeaderPublisher {
        raft: raft.clone(),
        health: health.clone(),
        read_index: read_index.clone(),
        proposals: proposals.clone(),
        lease_deadlines: leases.deadlines.clone(),
    };
    raft.spawn(publisher.run());
    // The proposer ends by itself, between two entries.
    E::spawn(writer.clone().run());
    raft.spawn(read_index.clone().run());
    raft.spawn(read_index.clone().catch_up(health.clone()));
    raft.spawn(leases.clone().run_requests());
    raft.spawn(leases.clone().run_jobs());
    raft.spawn(changes.clone().run());
    pilot.spawn();
    changes.witness.spawn();
    raft.spawn(health.clone().run_probes());
    raft.spawn(elections.clone().run_failovers());
    raft.spawn(elections.clone().run_backoff());
    if !raft.settings.pre_vote {
        raft.spawn(elections.clone().run_pre_vote_for_shorter_log());
    }
    raft.spawn(elections.clone().run_handovers());
    raft.spawn(health.clone().watch_disks());
    let fetcher = Arc::new(Fetcher {
        raft: raft.clone(),
        health: health.clone(),
        reads: reads.clone(),
        repairs: repairs.clone(),
    });
    raft.spawn(fetcher.run());
    raft.spawn(components.peer_service().run_offers());
    raft.spawn(queues.sweep(raft.clone(), elections.watchdog.clone(), transfers.reception.clone()));
    raft.spawn(raft.clone().evict_on_growth());
    // Not `raft.spawn`, which would cancel this task at the very stop that it waits for.
    E::spawn(shut_down_after_fatal(components.clone()));
}

/// The queues in which clients' requests wait.
#[derive(Clone)]
struct Queues {
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
    leases: Arc<LeaseRequests>,
}

impl Queues {
    /// Fails all waiting requests as soon as the member stops.
    fn fail_on(self, stop: &Stop) {
        stop.on_stop(move || {
            self.proposals.stop();
            self.reads.stop();
            self.leases.stop();
        });
    }

    /// Fails requests that have timed out, drops log entries from memory that all members have, and stops the member if a
    /// worker hangs that must not.
    async fn sweep<E: Environment>(
        self,
        raft: Arc<RaftMember<E>>,
        watchdog: Arc<Watchdog>,
        reception: Reception,
    ) {
        let Queues { proposals, reads, leases } = self;
        let timeout = raft.request_timeout();
        let mut received = None;
        loop {
            // A longer interval is still shorter than the time limit of a request that arrives meanwhile.
            let is_idle =
                proposals.is_idle() && reads.is_idle() && leases.is_idle() && !watchdog.has_late();
            E::sleep(if is_idle { raft.interval(SWEEP_INTERVAL) } else { SWEEP_INTERVAL }).await;
            let error = |since| raft.leadership.timeout_error(since, raft.election_timeout());
            proposals.sweep(timeout, error);
            reads.sweep(timeout);
            leases.sweep(timeout, raft.leadership.lease_error());
            raft.evict_replicated();
            // A snapshot is indexed in one step, which may take minutes.
            if std::mem::replace(&mut received, reception.progress()) != received {
                watchdog.record_progress(CHECKPOINT_WORKER);
            }
            if let Some(hung) = watchdog.check(raft.settings.step_time_max) {
                raft.stop.fail(hung);
            }
        }
    }
}

async fn shut_down_after_fatal<E: Environment>(components: Arc<Components<E>>) {
    components.raft.stop.stopped().await;
    if components.raft.stop.fatal().is_some() {
        components.shut_down().await;
    }
}
