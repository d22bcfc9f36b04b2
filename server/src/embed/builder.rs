//! Builder: the description of a member before it starts.

use std::convert::Infallible;
use std::error::Error;
use std::net::{IpAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use kvorum_disk::FaultyDisk;
use kvorum_heap::Heap;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;
use tracing::Dispatch;

use crate::config::{
    AuditOptions, AuthOptions, AutoCompaction, Autopilot, BackupOptions, ClusterState,
    CorruptionChecks, ExternalIdentities, GatewayOptions, InitialCluster, KeepAlive,
    LEASE_CHECKPOINT_INTERVAL_MIN, Limits, MemberConfig, MemberOptions, MembershipPolicy, Profile,
    Security, ServerUrl, SlowRequests, SrvDiscovery, TlsSettings, TraceOptions,
    WATCH_PROGRESS_INTERVAL_MIN,
};
use crate::member::spec::MemberSpec;
use crate::telemetry::dispatch::Logs;

/// Settings of a member; [`Builder::start`] starts it in this process.
///
/// By default it is the only member of its own cluster and listens on free ports of the loopback interface. The data
/// directory has no default: set it with [`Builder::data_dir`] or use [`Builder::in_memory`].
#[must_use = "a builder does nothing before `start`"]
pub struct Builder {
    pub(crate) spec: MemberSpec,
    pub(super) is_data_dir_set: bool,
}

impl Builder {
    pub(crate) fn new() -> Builder {
        Builder { is_data_dir_set: false, ..Builder::of(MemberConfig::default()) }
    }

    /// A builder for a member configured on the command line.
    pub fn from_options(options: MemberOptions) -> Builder {
        Builder::of(options.0)
    }

    pub(crate) fn of(config: MemberConfig) -> Builder {
        Builder { spec: MemberSpec::new(config), is_data_dir_set: true }
    }

    /// The member's name, by which it finds itself in [`Builder::initial_cluster`].
    pub fn name(mut self, name: impl Into<String>) -> Builder {
        self.spec.config.name = name.into();
        self
    }

    /// The data directory. Created if it is missing; no other process may use it.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Builder {
        self.spec.config.storage.data_dir = dir.into();
        self.is_data_dir_set = true;
        self
    }

    /// Sets a directory for the write-ahead log outside the data directory.
    pub fn wal_dir(mut self, dir: impl Into<PathBuf>) -> Builder {
        self.spec.config.storage.wal_dir = Some(dir.into());
        self
    }

    /// Keeps everything in memory: all data is lost when the member stops.
    pub fn in_memory(self) -> Builder {
        let disk = Arc::new(FaultyDisk::new());
        self.disk(disk).data_dir("/memory")
    }

    /// Sizes for a kind of machine: caches, threads, log segments and the allocator. Replaces those that were set
    /// before; later calls for single sizes win.
    pub fn profile(mut self, profile: Profile) -> Builder {
        let sizes = profile.sizes(self.spec.config.clients.limits.max_request_bytes);
        self.spec.wal = sizes.wal();
        self.spec.mvcc = sizes.store(&self.spec.config.maintenance);
        self.spec.checkpoint_bytes = sizes.checkpoint_bytes;
        self.spec.client_thread_count = sizes.client_thread_count;
        self.spec.config.resources.memory =
            profile.memory().overlaid(&self.spec.config.resources.memory);
        self.spec.config.resources.profile = profile;
        self.spec.sizes = sizes;
        self
    }

    /// Serves clients on these listening sockets only.
    pub fn client_listeners(mut self, listeners: Vec<TcpListener>) -> Builder {
        self.spec.config.network.listen_client_urls.clear();
        self.spec.sockets.clients = listeners;
        self
    }

    /// URLs to listen on for clients.
    pub fn listen_client_urls(mut self, urls: Vec<ServerUrl>) -> Builder {
        self.spec.config.network.listen_client_urls = urls;
        self
    }

    /// Plain HTTP for clients: the JSON gateway, the web pages that may use it, and URLs of its own.
    pub fn gateway(mut self, options: GatewayOptions) -> Builder {
        self.spec.config.gateway = options;
        self
    }

    /// Sends traces of requests to a collector of OpenTelemetry.
    pub fn traces(mut self, options: TraceOptions) -> Builder {
        self.spec.config.telemetry.traces = Some(options);
        self
    }

    /// Pings on client connections: the member's own, and those that it allows.
    pub fn keep_alive(mut self, pings: KeepAlive) -> Builder {
        self.spec.config.network.keep_alive = pings;
        self
    }

    /// Opens connections to peers from this address, as etcd's feature gate `SetMemberLocalAddr` does.
    pub fn peer_local_address(mut self, address: IpAddr) -> Builder {
        self.spec.config.network.peer_local_address = Some(address);
        self
    }

    /// Shares the listening ports with other processes that do so too.
    pub fn reuse_port(mut self) -> Builder {
        self.spec.config.network.reuse_port = true;
        self
    }

    /// Keeps threads awake while a client sends one write right after the other, like `--busy-poll`.
    pub fn busy_poll(mut self) -> Builder {
        self.spec.config.resources.busy_poll = Some(true);
        self
    }

    /// Durations from which on a request is logged as slow.
    pub fn slow_requests(mut self, durations: SlowRequests) -> Builder {
        self.spec.config.telemetry.slow_requests = durations;
        self
    }

    /// Finds the initial members by SRV records, in place of [`Builder::initial_cluster`].
    pub fn discovery(mut self, records: SrvDiscovery) -> Builder {
        self.spec.config.bootstrap.discovery = Some(records);
        self
    }

    /// Extra URLs to serve metrics and health on, besides the client URLs.
    pub fn listen_metrics_urls(mut self, urls: Vec<ServerUrl>) -> Builder {
        self.spec.config.network.listen_metrics_urls = urls;
        self
    }

    /// Client URLs to advertise. Default: the URLs the member listens on.
    pub fn advertise_client_urls(mut self, urls: Vec<ServerUrl>) -> Builder {
        self.spec.config.network.advertise_client_urls = urls;
        self
    }

    /// Accepts peers on these listening sockets only.
    pub fn peer_listeners(mut self, listeners: Vec<TcpListener>) -> Builder {
        self.spec.config.network.listen_peer_urls.clear();
        self.spec.sockets.peers = listeners;
        self
    }

    /// URLs to listen on for peers.
    pub fn listen_peer_urls(mut self, urls: Vec<ServerUrl>) -> Builder {
        self.spec.config.network.listen_peer_urls = urls;
        self
    }

    /// Peer URLs to advertise. Default: the URLs the member listens on. The ids of a new cluster are derived from them.
    pub fn advertise_peer_urls(mut self, urls: Vec<ServerUrl>) -> Builder {
        self.spec.config.network.initial_advertise_peer_urls = urls;
        self
    }

    /// Certificates for clients. They are used by `https` URLs and by the sockets of [`Builder::client_listeners`].
    ///
    /// [`Builder::start`] fails if `client_auth` or `allowed` is set without `trusted_ca`, or for a port that does not use TLS.
    pub fn client_tls(mut self, settings: TlsSettings) -> Builder {
        self.spec.config.security.clients.tls = Some(settings);
        self
    }

    /// Certificates for other members. They are used by `https` URLs, by the sockets of [`Builder::peer_listeners`], and to
    /// connect to other members.
    pub fn peer_tls(mut self, settings: TlsSettings) -> Builder {
        self.spec.config.security.peers.tls = Some(settings);
        self
    }

    /// All settings for TLS at once, including automatic certificates.
    pub fn security(mut self, security: Security) -> Builder {
        self.spec.config.security = security;
        self
    }

    /// Tokens and passwords of users. All members need the same kind of tokens.
    pub fn auth_options(mut self, options: AuthOptions) -> Builder {
        self.spec.config.auth = options;
        self
    }

    /// Accepts SPIFFE certificates, or JWTs of another issuer. All members need the same settings.
    pub fn external_identities(mut self, identities: ExternalIdentities) -> Builder {
        self.spec.config.external = identities;
        self
    }

    /// Writes an audit log: a line for each request of a client. Members in one process need a file each.
    pub fn audit_log(mut self, options: AuditOptions) -> Builder {
        self.spec.config.audit = Some(options);
        self
    }

    /// The members of a new cluster, including this one.
    pub fn initial_cluster(mut self, members: InitialCluster) -> Builder {
        self.spec.config.bootstrap.initial_cluster = members;
        self
    }

    /// Tells a member without a log to create a new cluster or to join an existing one.
    pub fn initial_cluster_state(mut self, state: ClusterState) -> Builder {
        self.spec.config.bootstrap.initial_cluster_state = state;
        self
    }

    /// Distinguishes clusters that use the same addresses.
    pub fn initial_cluster_token(mut self, token: impl Into<String>) -> Builder {
        self.spec.config.bootstrap.initial_cluster_token = token.into();
        self
    }

    /// The policy for membership changes.
    pub fn membership_policy(mut self, policy: MembershipPolicy) -> Builder {
        self.spec.config.raft.membership = policy;
        self
    }

    /// Lets the member join, and replace its former self, without an operator. [`Builder::start`] then waits for the
    /// cluster. Start the member again after an error for which [`FatalError::is_cured_by_restart`](crate::FatalError) holds.
    pub fn autopilot(mut self, autopilot: Autopilot) -> Builder {
        self.spec.config.role.autopilot = Some(autopilot);
        self
    }

    /// Of the voters that keep up, one with the highest priority leads. 0: only if no other can. Default: 1.
    pub fn leader_priority(mut self, priority: u32) -> Builder {
        self.spec.config.role.leader_priority = priority;
        self
    }

    /// Uploads backups to a location, or restores from one. Credentials come from the variables of the process.
    pub fn backup(mut self, options: BackupOptions) -> Builder {
        self.spec.config.backup = options;
        self
    }

    /// Uses a witness, a tiebreaker in a folder or a bucket, with which half of two or four voters continue. New writes are then on their
    /// disks alone. The URL and its credentials are as for [`Builder::backup`].
    pub fn witness_url(mut self, url: impl Into<String>) -> Builder {
        self.spec.config.role.witness_url = Some(url.into());
        self
    }

    /// Joins as a member that never votes, and serves all requests.
    pub fn observer(mut self) -> Builder {
        self.spec.config.role.is_observer = true;
        self
    }

    /// Interval between the leader's heartbeats.
    pub fn heartbeat_interval(mut self, interval: Duration) -> Builder {
        self.spec.config.raft.heartbeat_interval = interval;
        self
    }

    /// Time without a leader after which a follower starts an election: at least five heartbeats.
    pub fn election_timeout(mut self, timeout: Duration) -> Builder {
        self.spec.config.raft.election_timeout = timeout;
        self
    }

    /// Runs a pre-vote before an election, so that a member that was cut off does not disturb the leader. Default: true.
    pub fn pre_vote(mut self, is_on: bool) -> Builder {
        self.spec.config.raft.pre_vote = is_on;
        self
    }

    /// Disables all syncs to disk. Acknowledged writes are lost when the machine goes down.
    pub fn unsafe_no_fsync(mut self) -> Builder {
        self.spec.config.storage.unsafe_no_fsync = true;
        self
    }

    /// Number of log entries retained for followers that fell behind.
    pub fn snapshot_catchup_entries(mut self, entries: u64) -> Builder {
        self.spec.config.raft.snapshot_catchup_entries = entries;
        self
    }

    /// Removes all other members and continues alone; the entries of the log are retained. For a cluster that has lost its
    /// majority for good.
    pub fn force_new_cluster(mut self) -> Builder {
        self.spec.config.bootstrap.force_new_cluster = true;
        self
    }

    /// Converts the data directory if it is that of an etcd, and keeps the original in it as `member.etcd`.
    pub fn import_etcd_data(mut self) -> Builder {
        self.spec.config.bootstrap.import_etcd_data = true;
        self
    }

    /// Compresses log entries of at least this many bytes before they are sent to followers.
    pub fn peer_append_compression_bytes(mut self, bytes_min: usize) -> Builder {
        self.spec.config.raft.peer_append_compression_bytes = Some(bytes_min);
        self
    }

    /// Limits on client requests.
    pub fn limits(mut self, limits: Limits) -> Builder {
        self.spec.config.clients.limits = limits;
        self
    }

    /// Idle time after which a watcher that asked for progress notifications gets one: at least 100 ms.
    pub fn watch_progress_notify_interval(mut self, interval: Duration) -> Builder {
        self.spec.config.clients.watch_progress_notify_interval =
            interval.max(WATCH_PROGRESS_INTERVAL_MIN);
        self
    }

    /// Quota in bytes for keys and their history; `None` for no limit but the disk.
    pub fn quota_backend_bytes(mut self, bytes: Option<u64>) -> Builder {
        self.spec.config.storage.quota_backend_bytes = bytes;
        self
    }

    /// Disarms the NOSPACE alarm automatically once there is space again.
    pub fn auto_disarm(mut self) -> Builder {
        self.spec.config.storage.auto_disarm = true;
        self
    }

    /// Compacts history before the data reaches the quota, as `--compact-near-quota` does.
    pub fn compact_near_quota(mut self) -> Builder {
        self.spec.config.maintenance.compact_near_quota = true;
        self
    }

    /// Compacts old history automatically, as `--auto-compaction-mode` and `--auto-compaction-retention` do.
    pub fn auto_compaction(mut self, policy: AutoCompaction) -> Builder {
        self.spec.config.maintenance.auto_compaction = policy;
        self
    }

    /// Number of changes that one step of a compaction processes, above 0, and the pause between two steps.
    pub fn compaction_steps(mut self, changes: usize, pause: Duration) -> Builder {
        self.spec.config.maintenance.compaction_batch_limit = changes;
        self.spec.config.maintenance.compaction_sleep_interval = pause;
        self.spec.mvcc.compaction_step_changes = changes;
        self.spec.mvcc.compaction_pause = pause;
        self
    }

    /// Compares the members' data periodically, and raises the CORRUPT alarm where it differs.
    pub fn corruption_checks(mut self, checks: CorruptionChecks) -> Builder {
        self.spec.config.maintenance.corruption_checks = checks;
        self
    }

    /// Interval at which the leader writes the remaining TTL of leases to the log, so that the next leader need not
    /// give every lease its full TTL again: at least 1 s.
    pub fn lease_checkpoint_interval(mut self, interval: Duration) -> Builder {
        self.spec.config.raft.lease_checkpoint_interval =
            interval.max(LEASE_CHECKPOINT_INTERVAL_MIN);
        self
    }

    /// Limit on open client connections; further connections are closed as soon as they are accepted. By default
    /// only open files and memory limit them.
    pub fn connections_max(mut self, connections: usize) -> Builder {
        self.spec.connections_max = connections;
        self
    }

    /// Lets the member manage the process's allocator: set it up, purge it, and keep the process below its memory
    /// limits, as the configuration and the operator say. Without this call the member leaves allocator and memory
    /// alone.
    pub fn heap(mut self, heap: Heap) -> Builder {
        self.spec.heap = Some(heap);
        self
    }

    /// Memory settings, which take effect only together with [`Builder::heap`].
    pub fn memory_settings(mut self, settings: kvorum_heap::Settings) -> Builder {
        self.spec.config.resources.memory = settings;
        self
    }

    /// Serves a gRPC service of this program on the member's client port, beside its own. Takes what tonic generates:
    /// `add_service(GreeterServer::new(greeter))`. A panic in it is logged and costs one call.
    ///
    /// # Panics
    ///
    /// If the service has the name of one added before, or is in a package of etcd, kvorum or `grpc`.
    pub fn add_service<S, B>(mut self, service: S) -> Builder
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.spec.services.add(service);
        self
    }

    /// Sends the member's log events to this subscriber. Default: the subscriber of the process, if the program has set
    /// one. A member never installs any.
    pub fn logs_to(mut self, subscriber: impl Into<Dispatch>) -> Builder {
        self.spec.logs = Logs::to(subscriber.into());
        self
    }

    /// Number of threads that serve clients, at least one. Default: half the cores.
    pub fn client_threads(mut self, threads: usize) -> Builder {
        self.spec.client_thread_count = threads.max(1);
        self
    }

    /// Prefix of the member's thread names. The system shows the first fifteen bytes of a name.
    pub fn thread_name_prefix(mut self, prefix: impl Into<String>) -> Builder {
        self.spec.thread_name_prefix = prefix.into();
        self
    }
}
