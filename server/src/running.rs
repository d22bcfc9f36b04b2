//! The core thread of a member: start, supervision and shutdown.
//!
//! ```text
//! kvorum-core    tokio runtime with one thread: consensus, peer connections, this module
//! <worker>       one thread for each worker of the consensus crate (log, state, checkpoints), and one for watches
//! kvorum-metrics tokio runtime with one thread: the metrics page, and the metrics listeners
//! kvorum-client  tokio runtime with half as many threads as cores by default: client connections and requests
//! ```
//!
//! The client ports are open while the member still reads its data; see [`ports`](crate::ports).
//!
//! Client load never delays a heartbeat, and after the start nothing on the core thread waits for the disk. However the
//! member ends, its parts are shut down in the same order: leadership, client listeners, watches, open requests,
//! consensus, peer connections, client runtime, workers, the lock on the data directory. Every step has a time limit: a
//! thread that hangs in a disk call is left behind with the lock, and the member ends with an error.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::FatalError::Hung;
use kvorum_consensus::{Lane, TransferError};
use kvorum_metrics::{Gauge, Registry};
use kvorum_proto::peer::DiscoverReply;
use kvorum_types::MemberId;
use tokio::runtime::{self, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::assembly::assemble;
use crate::builder::Builder;
use crate::certificates::MemberTls;
use crate::config::CorruptionChecks;
use crate::corruption::ChecksDone;
use crate::dirs::Dirs;
use crate::embedding::Pause;
use crate::failure::{FatalError, StartError};
use crate::grpc::{Context, Watches};
use crate::memory::{Memory, MemoryLimit, MemoryMonitor};
use crate::metrics::{Metrics, MetricsThread, ObservedDisk, Pages, Sources, follow_leaders};
use crate::parts::Parts;
use crate::peer::{self, Acceptor, Host, PeerRx, PeerTransport, PeerTx};
use crate::ports::OpenPorts;
use crate::serving::Serving;
use crate::socket::BoundListener;
use crate::sockets::{Sockets, advertised, listen};
use crate::threads::{END_TIME_MAX, WorkerThreads};
use crate::traces::Exporter;
use crate::{CoreMember, attributes, compactor, corruption, etcd_data, space, srv};

/// Time limit for transferring the leadership during a shutdown, at the default election timeout of 1 s or less.
///
/// It grows with a longer election timeout, as the outage does that a transfer avoids.
const TRANSFER_TIME_MAX: Duration = Duration::from_millis(800);

/// Time that open requests may continue during a shutdown.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(300);

/// Further time for writes that are still pending then, while there is a leader. Their clients could not tell whether they
/// were applied. It grows with the election timeout too.
const WRITES_TIME_MAX: Duration = Duration::from_millis(600);

/// Interval at which pending writes are counted meanwhile.
const WRITES_INTERVAL: Duration = Duration::from_millis(10);

/// Time for requests still pending after that to receive their answer, `server stopped`.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(100);

/// Interval at which the limits of the process's control group are read. They can change while it runs.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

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
    pub(crate) endpoints: Vec<String>,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) metrics_urls: Vec<String>,
    pub(crate) http_urls: Vec<String>,
    pub(crate) member: CoreMember,
    pub(crate) hub: kvorum_watch::Hub,
    /// Becomes true once, when the member is ready; see [`attributes::publish`].
    pub(crate) ready: watch::Receiver<bool>,
    /// Runtime of the core thread.
    pub(crate) core: Handle,
    pub(crate) checks_done: Arc<ChecksDone>,
    /// The metrics page.
    pub(crate) pages: Pages,
    /// Holds the member's threads still.
    pub(crate) pause: Pause,
}

/// Runs one member from its start to its end, on the calling thread.
pub(crate) fn run(
    builder: Builder,
    started: oneshot::Sender<Result<Started, StartError>>,
    stop: watch::Receiver<Stop>,
) -> Result<(), FatalError> {
    let logs = builder.logs.clone();
    let core = logs.on_runtime(&mut runtime::Builder::new_current_thread()).enable_all().build();
    let core = match core {
        Ok(core) => core,
        Err(error) => return refuse(started, StartError::Thread(error)),
    };
    let (mut running, handle) = match core.block_on(Running::open(builder)) {
        Ok(opened) => opened,
        Err(error) => {
            // The caller must not find files or sockets still open when it gets the error.
            drop(core);
            return refuse(started, error);
        }
    };
    let _ = started.send(Ok(handle));
    core.block_on(running.run_until_stopped(stop));
    let ended = running.join_threads();
    drop(core);
    ended
}

fn refuse(
    started: oneshot::Sender<Result<Started, StartError>>,
    error: StartError,
) -> Result<(), FatalError> {
    // The receiver is gone if the caller has dropped the start.
    let _ = started.send(Err(error));
    Ok(())
}

/// The error of a data directory that an etcd has left.
fn etcd_data_error(dirs: &Dirs) -> impl Fn(etcd_data::ImportError) -> StartError {
    |error| StartError::DataDir { path: dirs.data.clone(), source: io::Error::other(error) }
}

/// A running member. The fields are dropped in this order.
struct Running {
    peers: JoinSet<()>,
    ports: OpenPorts,
    member: CoreMember,
    watches: Watches,
    workers: WorkerThreads,
    ready: watch::Receiver<bool>,
    endpoints: Vec<String>,
    peer_urls: Vec<String>,
    metrics_urls: Vec<String>,
    http_urls: Vec<String>,
    checks_done: Arc<ChecksDone>,
    _memory_monitor: Option<MemoryMonitor>,
    exporter: Option<Exporter>,
    metrics: MetricsThread,
    pending_writes: Gauge,
    /// The factor for the time limits of a shutdown: the election timeout in seconds, at least 1.
    time_scale: f64,
}

impl Running {
    async fn open(mut builder: Builder) -> Result<(Running, Started), StartError> {
        let (metrics, registry) = Metrics::new();
        let (dirs, progress) = (Dirs::of(&builder.config), builder.progress.clone());
        let disk = builder.open_disk();
        let disk = ObservedDisk::observe(disk, &dirs.wal, metrics.clone(), progress.clone());
        // The data of an etcd is refused before anything is written beside it, and before the ports are opened, which that
        // etcd may still use. A conversion takes long, so clients wait for it at the ports.
        if !builder.config.bootstrap.import_etcd_data {
            etcd_data::refuse(&builder.config, &disk, &dirs.wal).map_err(etcd_data_error(&dirs))?;
        }
        let locks = dirs.lock(&*disk).await?;
        let tls = MemberTls::load(&builder)?;
        let mut sockets = Sockets::bind(&builder, &tls)?;
        let (prefix, logs) = (builder.thread_name_prefix.clone(), builder.logs.clone());
        let metrics_thread = MetricsThread::start(&prefix, &logs).map_err(StartError::Thread)?;
        metrics_thread.spawn(tls.clone().watch(metrics.events.certificate_days.clone()));
        metrics_thread.spawn(progress.clone().report());
        let memory_limit = MemoryLimit::new(metrics.limits.clone());
        let serving = Serving::of(&builder, memory_limit.clone());
        let mut ports = OpenPorts::open(serving, &metrics_thread, &mut sockets, &progress)?;
        let opening = async {
            progress.measure_etcd(&*disk, &dirs.data);
            etcd_data::take_over(&builder.config, &disk, &dirs.wal)
                .map_err(etcd_data_error(&dirs))?;
            progress.measure(&*disk, (&dirs.wal, &dirs.member.join("checkpoint")));
            srv::discover(&mut builder, &*disk, &dirs).await?;
            assemble(builder, disk, &dirs, (&sockets, &tls), (metrics, memory_limit)).await
        };
        let opened = opening.await;
        progress.finish();
        match opened {
            Ok(assembled) => {
                let threads = WorkerThreads::start(assembled.workers, &prefix, &logs, locks);
                let parts = (assembled.parts, assembled.watches, assembled.memory_monitor);
                Running::start_serving(parts, threads, (sockets, ports), (metrics_thread, registry))
                    .await
            }
            Err(error) => {
                ports.close_connections().await;
                Err(error)
            }
        }
    }

    /// Connects the parts of a member whose data is open, and lets clients in.
    async fn start_serving(
        (parts, watches, memory_monitor): (Parts, Watches, Option<MemoryMonitor>),
        (workers, all_started): (WorkerThreads, io::Result<()>),
        (sockets, ports): (Sockets, OpenPorts),
        (metrics, registry): (MetricsThread, Registry),
    ) -> Result<(Running, Started), StartError> {
        let (ready_sender, ready) = watch::channel(false);
        let mut running = Running {
            peers: JoinSet::new(),
            ports,
            member: parts.member.clone(),
            watches,
            workers,
            ready,
            endpoints: sockets.client_urls,
            peer_urls: sockets.peer_urls,
            metrics_urls: sockets.metrics_urls,
            http_urls: sockets.http_urls,
            checks_done: parts.checks_done.clone(),
            _memory_monitor: memory_monitor,
            exporter: None,
            metrics,
            pending_writes: parts.metrics.events.proposals_pending.clone(),
            time_scale: parts.config.raft.election_timeout.as_secs_f64().max(1.0),
        };
        let checks = parts.config.maintenance.corruption_checks;
        let opened = match all_started {
            Ok(()) => running.accept_peers(parts.transport.clone(), sockets.peers, checks).await,
            Err(error) => Err(StartError::Thread(error)),
        };
        if let Err(error) = opened {
            running.watches.stop();
            running.member.shutdown().await;
            running.ports.close_connections().await;
            return Err(error);
        }
        let pages = running.serve(&parts, registry);
        running.spawn_background_tasks(&parts);
        running.spawn_on_metrics_thread(&parts);
        let advertised =
            advertised(&parts.config.network.advertise_client_urls, &running.endpoints);
        running.publish(parts.transport, (parts.config.name.clone(), advertised), ready_sender);
        let started = running.started(pages);
        Ok((running, started))
    }

    fn started(&self, pages: Pages) -> Started {
        Started {
            endpoints: self.endpoints.clone(),
            peer_urls: self.peer_urls.clone(),
            metrics_urls: self.metrics_urls.clone(),
            http_urls: self.http_urls.clone(),
            member: self.member.clone(),
            hub: self.watches.hub(),
            ready: self.ready.clone(),
            core: Handle::current(),
            checks_done: self.checks_done.clone(),
            pages,
            pause: Pause::new(vec![(Handle::current(), 1), self.ports.runtime()]),
        }
    }

    /// Starts the background tasks: auto-compaction, disk and quota checks, corruption checks.
    fn spawn_background_tasks(&mut self, parts: &Parts) {
        let Parts { config, clock, space, transport, .. } = parts.clone();
        let member = || self.member.clone();
        if let Some(busy_poll) = &parts.busy_poll {
            self.peers.spawn(busy_poll.clone().keep_awake());
            // Of several threads, one that sleeps watches the sockets, so another one would poll in vain.
            if let (clients, 1) = self.ports.runtime() {
                self.peers.spawn_on(busy_poll.clone().keep_awake(), &clients);
            }
        }
        self.peers.spawn(parts.compaction_hashes.clone().run(member()));
        self.peers.spawn(compactor::run(member(), clock, config.maintenance.auto_compaction));
        self.peers.spawn(space::watch(member(), space, config.storage.auto_disarm));
        self.peers.spawn(corruption::watch(
            member(),
            transport,
            config.maintenance.corruption_checks,
            self.checks_done.clone(),
        ));
    }

    /// Starts the tasks that must not run beside consensus: the export of traces, and checks of the control group.
    fn spawn_on_metrics_thread(&mut self, parts: &Parts) {
        if let Some(tracer) = &parts.tracer {
            let (exporter, exporting) = Exporter::new(tracer.clone());
            self.metrics.spawn(exporting);
            self.exporter = Some(exporter);
        }
        let (memory, busy_poll) = (parts.memory.clone(), parts.busy_poll.clone());
        if memory.is_none() && busy_poll.is_none() {
            return;
        }
        self.metrics.spawn(async move {
            loop {
                sleep(GROUP_CHECK_INTERVAL).await;
                memory.iter().for_each(Memory::follow_available);
                busy_poll.iter().for_each(|busy_poll| busy_poll.follow_quota());
            }
        });
    }

    async fn accept_peers(
        &mut self,
        transport: Arc<PeerTransport>,
        bound: Vec<BoundListener>,
        checks: CorruptionChecks,
    ) -> Result<(), StartError> {
        let acceptor = Arc::new(Acceptor::new(transport.clone(), PeerService(self.member.clone())));
        for bound in bound {
            let (acceptor, listener) = (acceptor.clone(), listen(bound)?);
            self.peers.spawn(async move { acceptor.run(listener).await });
        }
        if checks.at_start {
            corruption::check_at_start(&self.member, &transport).await?;
        }
        Ok(())
    }

    /// Lets clients and scrapes in. Returns the metrics page.
    fn serve(&mut self, parts: &Parts, registry: Registry) -> Pages {
        parts.memory.as_ref().inspect(|memory| memory.follow(&self.member));
        let pages = self.make_pages(parts, registry);
        let closing = self.ports.closing();
        let context = Context::new(parts.clone(), pages.clone(), Handle::current(), closing);
        self.ports.open_gates(&Arc::new(context));
        pages
    }

    /// Starts the task that renders pages of metrics until the member closes, and the one that counts leader changes.
    fn make_pages(&mut self, parts: &Parts, registry: Registry) -> Pages {
        let Parts { member, hub, pool, memory, space, metrics, checks_done, .. } = parts.clone();
        let changes = metrics.events.leader_changes.clone();
        self.peers.spawn(follow_leaders(member.watch_status(), changes));
        let sources = Sources { member, hub, pool, memory, space, checks_done };
        let (pages, renderer) = Pages::new(metrics, registry, sources);
        self.metrics.spawn(renderer.run(self.ports.closing()));
        pages
    }

    fn publish(
        &mut self,
        transport: Arc<PeerTransport>,
        (name, client_urls): (String, Vec<String>),
        ready: watch::Sender<bool>,
    ) {
        let (member, endpoints) = (self.member.clone(), self.endpoints.clone());
        self.peers.spawn(async move {
            if attributes::publish(member, || transport.is_foreign(), name, client_urls).await {
                info!(?endpoints, "ready to serve client requests");
                ready.send_replace(true);
            }
        });
    }

    /// Waits until the member fails or is asked to stop, then shuts it down; only threads are left to join.
    async fn run_until_stopped(&mut self, mut stop: watch::Receiver<Stop>) {
        tokio::select! {
            // The member has logged it.
            _ = self.member.fatal() => {}
            () = stop_requested(&mut stop, Stop::Gracefully) => {
                tokio::select! {
                    () = self.transfer_and_drain(), if *stop.borrow() == Stop::Gracefully => {}
                    () = stop_requested(&mut stop, Stop::Now) => {}
                }
            }
        }
        self.close();
        self.member.shutdown().await;
        let _ = timeout(ANSWER_TIME_MAX, self.ports.drained()).await;
        self.ports.close_connections().await;
        self.peers.shutdown().await;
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
    fn join_threads(self) -> Result<(), FatalError> {
        let Running { peers, ports, member, workers, metrics, .. } = self;
        drop(peers);
        metrics.shut_down(END_TIME_MAX);
        // A request may hang in the same disk call as a worker.
        ports.shut_down(END_TIME_MAX);
        if let Err(worker) = workers.join() {
            member.fail(Hung { worker, time: END_TIME_MAX });
        }
        match member.fatal().now_or_never() {
            Some(failure) => Err(failure.into()),
            None => Ok(()),
        }
    }

    async fn transfer_and_drain(&mut self) {
        if self.member.status().is_leader {
            let time_max = TRANSFER_TIME_MAX.mul_f64(self.time_scale);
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

/// A member that answers its peers.
struct PeerService(CoreMember);

impl Host for PeerService {
    async fn serve(&self, lane: Lane, from: MemberId, tx: PeerTx, rx: PeerRx) {
        match lane {
            Lane::Hash => corruption::answer(&self.0, from, tx, rx).await,
            _ => peer::serve(&self.0, lane, from, tx, rx).await,
        }
    }

    async fn members(&self) -> DiscoverReply {
        self.0.discovery_reply().await
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.0.has_removed(member)
    }

    fn has_started(&self, member: MemberId) -> bool {
        // A member publishes its client URLs through the log when it starts.
        let members = self.0.reader().members();
        members.iter().any(|known| known.id == member && !known.client_urls.is_empty())
    }
}

async fn stop_requested(stop: &mut watch::Receiver<Stop>, at_least: Stop) {
    // The sender is gone only if the `Server` handle is: then the member stops too.
    let _ = stop.wait_for(|stop| *stop >= at_least).await;
}
