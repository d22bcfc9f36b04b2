//! The life of a member on its core thread: [`start`], then [`stop`].
//!
//! ```text
//! kvorum-core    tokio runtime with one thread: consensus, peer connections, this module
//! <worker>       one thread for each worker of the consensus crate (log, state, checkpoints), and one for watches
//! kvorum-catalog calls sled, from the first use of the catalog on
//! kvorum-metrics tokio runtime with one thread: the metrics page, and the metrics listeners
//! kvorum-client  tokio runtime with half as many threads as cores by default: client connections and requests
//! ```
//!
//! The client ports are open while the member still reads its data; see [`ports`](crate::api::ports).
//!
//! Client load never delays a heartbeat, and after the start nothing on the core thread waits for the disk. However the
//! member stops, its components are shut down in the same order: leadership, client listeners, watches, open requests,
//! the last upload, the vote of a surplus pod, consensus, peer connections, client runtime, catalog, workers, the lock on the data
//! directory. Every step has a time limit: a thread that hangs in a disk call is left behind with the lock, and the member
//! ends with an error.

mod peer_service;
mod serve;
mod start;
mod stop;

use std::sync::Arc;
use std::time::Duration;

use kvorum_metrics::Gauge;
use kvorum_peer::CoreMember;
use tokio::runtime::{self, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::error::{FatalError, StartError};
use super::open_ports::OpenPorts;
use super::pause::Pause;
use super::spec::MemberSpec;
pub(crate) use super::workers::STOP_TIME_MAX;
use super::workers::WorkerThreads;
use crate::api::grpc::Watches;
use crate::limits::memory::MemoryMonitor;
use crate::net::sockets::BoundUrls;
use crate::storage::dirs::Dirs;
use crate::tasks::corruption::ChecksDone;
use crate::tasks::revision_times::RevisionTimes;
use crate::telemetry::metrics::{MetricsThread, Pages};
#[cfg(feature = "traces")]
use crate::telemetry::traces::Exporter;

/// The interval for checking whether a start that was dropped waits for its peers.
const WAIT_INTERVAL: Duration = Duration::from_millis(10);

/// Stop request for a member. Its value only ever increases.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Stop {
    No,
    /// Transfer the leadership and let open requests finish first.
    Gracefully,
    /// Stop at once.
    Now,
}

/// Data for the [`Server`](crate::Server) handle of a started member.
pub(crate) struct Started {
    pub(crate) urls: BoundUrls,
    pub(crate) member: CoreMember,
    pub(crate) hub: kvorum_watch::Hub,
    /// Becomes true once, when the member is ready; see [`publish`](crate::tasks::attributes::publish).
    pub(crate) ready: watch::Receiver<bool>,
    /// Runtime of the core thread.
    pub(crate) core: Handle,
    pub(crate) checks_done: Arc<ChecksDone>,
    /// The metrics page.
    pub(crate) pages: Pages,
    /// Pauses the member's threads.
    pub(crate) pause: Pause,
}

/// A running member. The fields are dropped in this order.
struct Running {
    /// Listeners for peers, and background tasks.
    tasks: JoinSet<()>,
    ports: OpenPorts,
    member: CoreMember,
    watches: Watches,
    revision_times: Arc<RevisionTimes>,
    workers: WorkerThreads,

    _memory_monitor: Option<MemoryMonitor>,
    #[cfg(feature = "traces")]
    exporter: Option<Exporter>,
    backups: Option<super::backups::Backups>,
    metrics: MetricsThread,
    pending_writes: Gauge,
    /// The factor for the time limits of a shutdown: the election timeout in seconds, at least 1.
    time_scale: f64,
}

/// Runs one member from its start to its end, on the calling thread.
pub(crate) fn run(
    spec: MemberSpec,
    started: oneshot::Sender<Result<Started, StartError>>,
    stop: watch::Receiver<Stop>,
) -> Result<(), FatalError> {
    let logs = spec.logs.clone();
    let disk = spec.open_disk();
    let dirs = Dirs::of(&spec.config);
    let autopilot = spec.config.autopilot(&[]);
    let progress = spec.progress.clone();
    let core = logs.on_runtime(&mut runtime::Builder::new_current_thread()).enable_all().build();
    let core = match core {
        Ok(core) => core,
        Err(error) => return refuse(started, StartError::Thread(error)),
    };
    let (mut running, handle) = match core.block_on(open_unless_dropped(spec, stop.clone())) {
        None => return Ok(()),
        Some(Ok(opened)) => opened,
        Some(Err(error)) => {
            // The caller must not find files or sockets still open when it gets the error.
            drop(core);
            return refuse(started, error);
        }
    };
    let _ = started.send(Ok(handle));
    core.block_on(running.run_until_stopped(stop));
    let ended = running.join_threads(&progress);
    drop(core);
    if let (Err(FatalError::Member(error)), Some(autopilot)) = (&ended, autopilot) {
        dirs.on(disk).record_failure(&autopilot, error);
    }
    ended
}

/// Opens the member. None if its start is dropped while it waits for its peers, which may take forever.
async fn open_unless_dropped(
    spec: MemberSpec,
    mut stop: watch::Receiver<Stop>,
) -> Option<Result<(Running, Started), StartError>> {
    let progress = spec.progress.clone();
    let dropped = async {
        let _ = stop.wait_for(|stop| *stop > Stop::No).await;
        while !progress.is_waiting() {
            sleep(WAIT_INTERVAL).await;
        }
    };
    tokio::select! {
        opened = Box::pin(Running::open(spec)) => Some(opened),
        () = dropped => None,
    }
}

fn refuse(
    started: oneshot::Sender<Result<Started, StartError>>,
    error: StartError,
) -> Result<(), FatalError> {
    // The receiver is gone if the caller has dropped the start.
    let _ = started.send(Err(error));
    Ok(())
}
