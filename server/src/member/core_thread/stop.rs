//! The shutdown of a member.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::FatalError::Hung;
use kvorum_consensus::TransferError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use super::{Running, Stop};
use crate::member::error::FatalError;
use crate::member::workers::END_TIME_MAX;
use crate::telemetry::start_progress::StartProgress;

/// Time limit for transferring the leadership during a shutdown, at the default election timeout of 1 s or less.
///
/// It grows with a longer election timeout, as the outage does that a transfer avoids.
const TRANSFER_TIME_MAX: Duration = Duration::from_millis(800);

/// Time limit for the transfer by the holder of a witness, which first lets its followers catch up.
const HOLDER_TRANSFER_TIME_MAX: Duration = Duration::from_secs(6);

/// Time that open requests may continue during a shutdown.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(300);

/// Further time for writes that are still pending then, while there is a leader. Their clients could not tell whether they
/// were applied. It grows with the election timeout too.
const WRITES_TIME_MAX: Duration = Duration::from_millis(600);

/// Interval at which pending writes are counted meanwhile.
const WRITES_INTERVAL: Duration = Duration::from_millis(10);

/// Time for requests still pending after that to receive their answer, `server stopped`.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(100);

/// Time limit for the last upload to a backup location.
const LAST_UPLOAD_TIME_MAX: Duration = Duration::from_secs(10);

impl Running {
    /// Waits until the member fails or is asked to stop, then shuts it down; only threads are left to join.
    pub(super) async fn run_until_stopped(&mut self, mut stop: watch::Receiver<Stop>) {
        tokio::select! {
            // The member has logged it.
            _ = self.member.fatal() => {}
            () = stop_requested(&mut stop, Stop::Gracefully) => {
                tokio::select! {
                    () = self.stop_gracefully(), if *stop.borrow() == Stop::Gracefully => {}
                    () = stop_requested(&mut stop, Stop::Now) => {}
                }
            }
        }
        self.close();
        // Consensus stops before the connections close, so that pending requests can still get their error.
        self.member.shutdown().await;
        let _ = timeout(ANSWER_TIME_MAX, self.ports.drained()).await;
        self.ports.close_connections().await;
        self.tasks.shutdown().await;
        #[cfg(feature = "traces")]
        if let Some(exporter) = self.exporter.take() {
            tokio::select! {
                biased;
                () = stop_requested(&mut stop, Stop::Now) => {}
                () = exporter.flush() => {}
            }
        }
    }

    /// Stops accepting clients, and ends the watch streams, which would never end by themselves.
    fn close(&self) {
        self.ports.close();
        self.watches.stop();
    }

    /// Joins the threads. The result is known only now: the last sync may fail, and a thread may hang.
    pub(super) fn join_threads(self, progress: &StartProgress) -> Result<(), FatalError> {
        drop(self.backups);
        let Running { tasks, ports, member, revision_times, mut workers, metrics, .. } = self;
        drop(tasks);
        metrics.shut_down(END_TIME_MAX);
        // A request may hang in the same disk call as a worker.
        ports.shut_down(END_TIME_MAX);
        // The catalog is closed last, so that its sync does not wait behind the writes of the last checkpoint.
        if let Err(worker) = workers.join(|| progress.written_at()) {
            member.fail(Hung { worker, time: END_TIME_MAX });
            // The disk hangs, so a wait for the catalog would only delay the exit.
            let _ = revision_times.close(Duration::ZERO);
        } else if revision_times.close(END_TIME_MAX).is_err() {
            error!(
                "the catalog's thread hangs, most likely in a disk call: leaving it behind; no data is lost, check the disk"
            );
            member.fail(Hung { worker: "catalog", time: END_TIME_MAX });
        }
        match member.fatal().now_or_never() {
            Some(failure) => Err(failure.into()),
            None => Ok(()),
        }
    }

    async fn stop_gracefully(&mut self) {
        // Read before the transfer, which makes this member a follower.
        let was_leader = self.member.status().is_leader;
        self.transfer_and_drain().await;
        // The upload can take seconds, in which this member could win an election with the witness. It would commit that term's
        // first entry alone, and its peer could not start without it.
        self.member.leave_witness().await;
        if let Some(backups) = &mut self.backups {
            backups.upload_rest(was_leader, LAST_UPLOAD_TIME_MAX).await;
        }
        // Clients are gone by now. A removed member gets no more entries, and could not answer their writes.
        self.member.leave_if_surplus().await;
    }

    async fn transfer_and_drain(&mut self) {
        if self.member.status().is_leader {
            let is_held = self.member.witness().is_some_and(|state| state.holder.is_some());
            let time_max = if is_held { HOLDER_TRANSFER_TIME_MAX } else { TRANSFER_TIME_MAX };
            let time_max = time_max.mul_f64(self.time_scale);
            match timeout(time_max, self.member.transfer_leadership(None)).await {
                Ok(Ok(())) => info!("handed over the leadership"),
                // A single voter has nobody to transfer to, and a member that lost the leadership has nothing to
                // transfer.
                Ok(Err(TransferError::BadTransferee | TransferError::NotLeader)) => {}
                Ok(Err(error)) => {
                    warn!(
                        member = %self.member.status().id,
                        %error,
                        "cannot transfer the leadership, stopping anyway; the others elect a leader"
                    );
                }
                Err(_) => {
                    warn!(
                        member = %self.member.status().id,
                        "leadership transfer timed out, stopping anyway; the others elect a leader"
                    );
                }
            }
        }
        // The ports stay open during the transfer, so that clients are served until another member leads.
        self.close();
        let _ = timeout(DRAIN_TIME_MAX, self.ports.drained()).await;
        let writing = async {
            while self.pending_writes.value() > 0 && self.member.status().leader.is_some() {
                sleep(WRITES_INTERVAL).await;
            }
        };
        let _ = timeout(WRITES_TIME_MAX.mul_f64(self.time_scale), writing).await;
    }
}

async fn stop_requested(stop: &mut watch::Receiver<Stop>, at_least: Stop) {
    // The sender is gone only if the `Server` handle is: then the member stops too.
    let _ = stop.wait_for(|stop| *stop >= at_least).await;
}
