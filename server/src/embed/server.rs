//! The handle to a running member.

use std::any::Any;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, JoinHandle};

use kvorum_consensus::{SnapshotTraffic, Status};
use kvorum_peer::CoreMember;
use kvorum_proto::peer::WitnessState;
use kvorum_types::MemberId;
use tokio::sync::{oneshot, watch};

use super::builder::Builder;
use crate::config::{ConfigError, GivenPorts};
use crate::member::core_thread::{self, Started, Stop};
use crate::member::error::{FatalError, StartError};
use crate::member::spec::MemberSpec;
use crate::tasks::corruption::CorruptionStats;
use crate::telemetry::metrics::MetricsError;

/// Result of a member that has ended; `None` while it runs.
type Outcome = Option<Result<(), FatalError>>;

/// A member running in this process.
///
/// - Dropping it stops the member without notice to its cluster, joins all its threads and closes all its files. That
///   blocks for as long as a disk write takes. [`Server::stop`] shuts down gracefully.
/// - A thread that hangs in a disk call for several seconds is not waited for, and [`Server::wait`] returns an error. A
///   thread that writes the log or the store keeps the lock on the data directory for as long as it lives, so that nobody
///   else writes there.
pub struct Server {
    pub(super) started: Started,
    thread: CoreThread,
}

/// # One of several members
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use kvorum_server::Server;
/// use kvorum_server::config::{InitialCluster, ServerUrl};
///
/// let peer = |host: &str| (format!("db-{host}"), vec![ServerUrl::http(host, 2380)]);
/// let server = Server::builder()
///     .name("db-10.0.0.1")
///     .data_dir("/var/lib/app")
///     .listen_client_urls(vec![ServerUrl::http("10.0.0.1", 2379)])
///     .listen_peer_urls(vec![ServerUrl::http("10.0.0.1", 2380)])
///     .initial_cluster(InitialCluster::new(["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(peer)))
///     .start()
///     .await?;
/// server.ready().await?;
/// # Ok(())
/// # }
/// ```
///
/// # The command line of `kvorum`
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use kvorum_server::Builder;
/// use kvorum_server::config::{Command, read};
///
/// let flags = ["--data-dir", "/var/lib/app"].map(Into::into);
/// if let Command::Serve(options) = read(flags, std::env::vars_os())?.command {
///     // If the data are those of an etcd, they are converted, and the original stays beside them.
///     let server = Builder::from_options(*options).import_etcd_data().start().await;
///     if server.err().is_some_and(|error| error.is_removed()) {
///         println!("the cluster has removed this member");
///     }
/// }
/// # Ok(())
/// # }
/// ```
impl Builder {
    /// Starts the member. Returns once it answers on its sockets, which may be before a leader is known:
    /// [`Server::ready`] waits for that.
    pub async fn start(self) -> Result<Server, StartError> {
        if !self.is_data_dir_set {
            return Err(StartError::NoDataDir);
        }
        let MemberSpec { config, sockets, .. } = &self.spec;
        let given =
            GivenPorts { clients: !sockets.clients.is_empty(), peers: !sockets.peers.is_empty() };
        config.check_admission(given).map_err(ConfigError::from)?;
        config.check_paths_for_keys().map_err(ConfigError::from)?;
        config.check_paths_for_passwords().map_err(ConfigError::from)?;
        Server::run(self.spec).await
    }
}

impl Server {
    /// A builder with default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    async fn run(spec: MemberSpec) -> Result<Server, StartError> {
        let (started, has_started) = oneshot::channel();
        let (stop, stop_asked) = watch::channel(Stop::No);
        let (ended, outcome) = watch::channel(None);
        let name = format!("{}core", spec.thread_name_prefix);
        let logs = spec.logs.clone();
        let run = move || {
            let _logs = logs.on_thread();
            let run = AssertUnwindSafe(|| core_thread::run(spec, started, stop_asked));
            let result = catch_unwind(run).unwrap_or_else(|panic| Err(panicked(&*panic)));
            ended.send_replace(Some(result));
        };
        let thread = thread::Builder::new().name(name).spawn(run);
        let thread = thread.map_err(StartError::Thread)?;
        // From here on, dropping this future also drops the thread handle, which stops and joins the thread.
        let thread = CoreThread { stop, outcome, thread: Some(thread) };
        let started = has_started.await.map_err(|_| StartError::Panicked)??;
        Ok(Server { started, thread })
    }

    /// The URLs that clients are served on.
    pub fn endpoints(&self) -> &[String] {
        &self.started.urls.clients
    }

    /// The URLs that serve HTTP without gRPC.
    pub fn http_urls(&self) -> &[String] {
        &self.started.urls.http
    }

    /// The extra URLs that serve only metrics and health.
    pub fn metrics_urls(&self) -> &[String] {
        &self.started.urls.metrics
    }

    /// The URLs that peers are accepted on.
    pub fn peer_urls(&self) -> &[String] {
        &self.started.urls.peers
    }

    /// The member's current Raft status.
    pub fn status(&self) -> Status {
        self.started.member.status()
    }

    /// The newest revision that this member has applied. Other members may be ahead of it.
    pub fn revision(&self) -> i64 {
        self.consensus().reader().store().revision()
    }

    /// The revision of the last compaction that this member has applied; `None` before the first.
    pub fn compact_revision(&self) -> Option<i64> {
        Some(self.consensus().reader().store().compact_revision()).filter(|revision| *revision >= 0)
    }

    /// The cluster version, which says which releases of kvorum can be members.
    pub fn cluster_version(&self) -> u32 {
        self.consensus().reader().cluster_version()
    }

    /// The sets of voters that each need a quorum: one, or two during a membership change.
    pub fn voters(&self) -> Vec<BTreeSet<MemberId>> {
        self.consensus().voters()
    }

    /// This member's view of the witness. None if it has no location for one, and its cluster has none.
    pub fn witness(&self) -> Option<WitnessStatus> {
        self.consensus().witness().map(WitnessStatus::of)
    }

    /// True while this member's wall clock is over a minute from those of the majority.
    pub fn is_clock_skewed(&self) -> bool {
        self.consensus().is_clock_skewed()
    }

    /// The number of corrupt records on this member of which no member has a good copy.
    pub fn lost_record_count(&self) -> u64 {
        self.consensus().repairs().lost_count()
    }

    /// The bytes of the snapshots that this member has sent to others, before and after compression.
    pub fn snapshot_traffic(&self) -> SnapshotTraffic {
        self.consensus().snapshot_traffic()
    }

    /// Statistics of the member's watchers.
    pub fn watch_stats(&self) -> kvorum_watch::HubStats {
        self.started.hub.stats()
    }

    /// Number of successful corruption checks.
    pub fn corruption_stats(&self) -> CorruptionStats {
        self.started.checks_done.stats()
    }

    /// The member's metrics in Prometheus text format, as `/metrics` on its client port shows them. Each member has its
    /// own, and none are registered for the whole process.
    pub async fn metrics(&self) -> Result<String, MetricsError> {
        let page = self.started.pages.page().await?;
        Ok(String::from_utf8_lossy(&page.plain).into_owned())
    }

    /// Returns once the core thread has run a task, which proves that it does not hang.
    pub(crate) async fn respond(&self) {
        // The task fails only if the member has stopped.
        let _ = self.started.core.spawn(async {}).await;
    }

    /// The runtime of the core thread.
    pub(crate) fn core(&self) -> &tokio::runtime::Handle {
        &self.started.core
    }

    /// The consensus member.
    pub(crate) fn consensus(&self) -> &CoreMember {
        &self.started.member
    }

    /// Waits until the member follows a leader, has caught up, and has published its name and client URLs.
    pub async fn ready(&self) -> Result<(), FatalError> {
        let mut ready = self.started.ready.clone();
        tokio::select! {
            Ok(_) = ready.wait_for(|is_ready| *is_ready) => Ok(()),
            ended = self.wait() => ended,
        }
    }

    /// Waits until the member has stopped. Returns an error if it failed, or if its shutdown went wrong.
    pub async fn wait(&self) -> Result<(), FatalError> {
        let mut outcome = self.thread.outcome.clone();
        match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Ok(())),
            Err(_) => Err(FatalError::Panicked),
        }
    }

    /// Begins to stop the member at once, without notice to its cluster. [`Server::wait`] waits for its end, and so does
    /// dropping the handle. With several members, their shutdowns run at the same time.
    #[doc(hidden)]
    pub fn begin_stop(&self) {
        self.thread.stop.send_replace(Stop::Now);
    }

    /// Transfers the leadership, lets open requests finish, and stops the member. When this returns, all threads are
    /// joined and all files closed, except for those of a hanging thread, which is an error. A sync that fails at the
    /// very end is an error too.
    pub async fn stop(self) -> Result<(), FatalError> {
        self.thread.stop.send_if_modified(|stop| {
            let is_new = *stop == Stop::No;
            if is_new {
                *stop = Stop::Gracefully;
            }
            is_new
        });
        self.wait().await
    }
}

fn panicked(panic: &(dyn Any + Send)) -> FatalError {
    let message = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message");
    tracing::error!(
        panic = message,
        "the core thread panicked, stopping this member: this is a bug, please report it"
    );
    FatalError::Panicked
}

/// The core thread of a member. Dropping it stops the member at once and joins the thread.
struct CoreThread {
    stop: watch::Sender<Stop>,
    outcome: watch::Receiver<Outcome>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for CoreThread {
    fn drop(&mut self) {
        self.stop.send_replace(Stop::Now);
        if let Some(thread) = self.thread.take() {
            // A panic has been caught already and is stored in `outcome`.
            let _ = thread.join();
        }
    }
}

/// One member's view of the witness.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct WitnessStatus {
    /// True if the witness votes beside the members.
    pub has_vote: bool,
    /// True if this member's last check of the location has passed. Only voters check.
    pub is_usable: bool,
    /// The member that has gone on with the witness. Its disk may have the only copy of a write.
    pub holder: Option<MemberId>,
    /// The reason why this member cannot use the witness.
    pub fault: Option<String>,
}

impl WitnessStatus {
    pub(super) fn of(state: WitnessState) -> WitnessStatus {
        let WitnessState { has_vote, is_usable, holder, fault, .. } = state;
        WitnessStatus { has_vote, is_usable, holder: holder.map(MemberId), fault }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::config::{
        InitialCluster, KeepAlive, MemberConfig, ServerUrl, SlowRequests, SrvDiscovery,
        TraceOptions,
    };

    async fn member() -> Server {
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (client, peer) = (listen(), listen());
        let url = ServerUrl::http("127.0.0.1", peer.local_addr().unwrap().port());
        let builder = Server::builder()
            .name("one")
            .in_memory()
            .client_listeners(vec![client])
            .peer_listeners(vec![peer])
            .initial_cluster(InitialCluster::new(vec![("one".to_owned(), vec![url])]));
        let server = builder.start().await.unwrap();
        server.ready().await.unwrap();
        server
    }

    #[test]
    fn settings_of_connections_and_telemetry_reach_the_model() {
        let second = Duration::from_secs(1);
        let keep_alive = KeepAlive { client_interval_min: second, pings: None };
        let slow_requests = SlowRequests { apply: second, call: second };
        let (records, traces) = (SrvDiscovery::new("example.org"), TraceOptions::default());
        let builder = Server::builder()
            .keep_alive(keep_alive)
            .reuse_port()
            .busy_poll()
            .slow_requests(slow_requests)
            .discovery(records.clone())
            .peer_local_address(Ipv4Addr::LOCALHOST.into())
            .traces(traces.clone());
        let mut expected = MemberConfig::default();
        expected.network.keep_alive = keep_alive;
        expected.network.reuse_port = true;
        expected.network.peer_local_address = Some(Ipv4Addr::LOCALHOST.into());
        expected.resources.busy_poll = Some(true);
        expected.bootstrap.discovery = Some(records);
        expected.telemetry.slow_requests = slow_requests;
        expected.telemetry.traces = Some(traces);
        assert_eq!(builder.spec.config, expected);
    }

    #[tokio::test]
    async fn a_panic_of_the_watch_hub_stops_the_member() {
        let server = member().await;
        let hub = server.started.hub.clone();
        let other = hub.open(Arc::new(|| {})).unwrap();
        let panics = AtomicBool::new(true);
        let wake = move || assert!(!panics.swap(false, Ordering::SeqCst), "by the test");
        let stream = hub.open(Arc::new(wake)).unwrap();
        // The hub wakes the stream within its own step when it answers this request.
        stream.create(kvorum_watch::Create::default());
        let ended = server.wait().await.unwrap_err();
        assert!(ended.to_string().contains("the worker `kv-watch` panicked"), "{ended}");
        assert_eq!(other.ended(), Some(kvorum_watch::Ended::Stopped));
    }
}
