//! Starts the background tasks of a running member.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Select2;

use super::leader_publisher;
use crate::elections::{automatic, failover};
use crate::environment::Environment;
use crate::health::{full_disks, peer_health, start_records};
use crate::leases;
use crate::member::components::Shared;
use crate::member::offers;
use crate::membership::{autopilot, configure, removal};
use crate::raft::progress;
use crate::reads::{catch_up, repair, rounds};
use crate::writes::proposer;

/// The interval for checking for requests that have timed out and workers that hang.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// Starts every task on the runtime this is called on. They end when the member stops.
pub(crate) fn spawn_all<E: Environment>(shared: &Arc<Shared<E>>) {
    E::spawn(leader_publisher::run(shared.clone()));
    E::spawn(proposer::run(shared.writing.clone()));
    E::spawn(rounds::run(shared.reading.clone()));
    E::spawn(catch_up::run(shared.reading.clone()));
    E::spawn(leases::run_requests(shared.leasing.clone()));
    E::spawn(leases::run_jobs(shared.leasing.clone()));
    E::spawn(configure::run(shared.changes.clone()));
    autopilot::spawn(&shared.piloting);
    E::spawn(peer_health::run(shared.health.clone()));
    E::spawn(removal::run(shared.changes.clone()));
    E::spawn(failover::run(shared.health.clone()));
    E::spawn(automatic::run(shared.health.clone()));
    E::spawn(full_disks::run(shared.health.clone()));
    E::spawn(repair::run(
        shared.health.clone(),
        shared.reading.reads.clone(),
        shared.repairs.clone(),
    ));
    E::spawn(offers::run(shared.clone()));
    E::spawn(sweep(shared.clone()));
    E::spawn(shut_down_after_fatal(shared.clone()));
    E::spawn(start_records::run(shared.health.clone(), shared.snapshots.transfers.clone()));
}

/// Fails requests that have timed out, drops log entries from memory that all members have, and stops the member if a
/// worker hangs that must not.
async fn sweep<E: Environment>(shared: Arc<Shared<E>>) {
    let timeout = shared.settings.request_timeout();
    let election_timeout = shared.settings.election_timeout;
    loop {
        let stopped = Box::pin(shared.stop.stopped());
        // A longer interval is still shorter than the time limit of a request that arrives meanwhile.
        let interval =
            if is_idle(&shared) { shared.interval(SWEEP_INTERVAL) } else { SWEEP_INTERVAL };
        match E::select2(stopped, Box::pin(E::sleep(interval))).await {
            Select2::First(()) => return,
            Select2::Second(()) => {}
        }
        let error = |since| shared.leadership.timeout_error(since, election_timeout);
        shared.writing.proposals.sweep(timeout, error);
        shared.reading.reads.sweep(timeout);
        shared.leasing.lease_requests.sweep(timeout, shared.leadership.lease_error());
        if let Some(last) = progress::held_by_all(&shared) {
            shared.log.shorten_tail(last);
        }
        if let Some(hung) = shared.watchdog.look(shared.settings.step_time_max) {
            shared.stop.fail(hung);
        }
    }
}

/// True if no request waits, and no worker is late.
fn is_idle<E: Environment>(shared: &Shared<E>) -> bool {
    shared.writing.proposals.is_idle()
        && shared.reading.reads.is_idle()
        && shared.leasing.lease_requests.is_idle()
        && !shared.watchdog.has_late()
}

/// Shuts the member down after a fatal error.
async fn shut_down_after_fatal<E: Environment>(shared: Arc<Shared<E>>) {
    shared.stop.stopped().await;
    if shared.stop.fatal().is_some() {
        shared.shut_down().await;
    }
}
