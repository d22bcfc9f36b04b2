//! Types of the parsed configuration.

use std::path::PathBuf;
use std::time::Duration;

use kvorum_heap::Settings as MemorySettings;
use tracing::level_filters::LevelFilter;

use super::{InitialCluster, ServerUrl};

/// Options of `kvorum dev`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DevOptions {
    /// Number of members, at least 1.
    pub member_count: usize,
    /// Log level and format.
    pub log: LogOptions,
}

/// Arguments of `kvorum wal`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WalCommand {
    /// The subcommand.
    pub action: WalAction,
    /// The directory of the log's segments, or the data directory of the member.
    pub dir: PathBuf,
}

/// Subcommand of `kvorum wal`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WalAction {
    /// Print every record.
    Dump,
    /// Check every record.
    Verify,
}

/// Settings of a member. Fields have the meaning of etcd's flags of the same names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// Human-readable name of the member.
    pub name: String,
    /// The data directory. It contains the log too, unless `wal_dir` is set.
    pub data_dir: PathBuf,
    /// Directory of the log. `None`: inside `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// URLs to listen on for clients. Never empty.
    pub listen_client_urls: Vec<ServerUrl>,
    /// Extra URLs that serve only metrics and health. May be empty.
    pub listen_metrics_urls: Vec<ServerUrl>,
    /// Client URLs to advertise.
    pub advertise_client_urls: Vec<ServerUrl>,
    /// URLs to listen on for peers. Never empty.
    pub listen_peer_urls: Vec<ServerUrl>,
    /// Peer URLs to advertise. Never empty.
    pub initial_advertise_peer_urls: Vec<ServerUrl>,
    /// The initial members, including this one. Only read by a member without a log.
    pub initial_cluster: InitialCluster,
    /// Tells a member without a log to create a cluster or to join one.
    pub initial_cluster_state: ClusterState,
    /// Distinguishes clusters with the same addresses.
    pub initial_cluster_token: String,
    /// Removes all other members and goes on alone.
    pub force_new_cluster: bool,
    /// Rules for membership changes.
    pub membership: MembershipRules,
    /// Runs a pre-vote before an election.
    pub pre_vote: bool,
    /// Interval between the leader's heartbeats. Above 0.
    pub heartbeat_interval: Duration,
    /// Time without a leader after which a follower starts an election. At least five heartbeats.
    pub election_timeout: Duration,
    /// Number of log entries kept for followers that fell behind.
    pub snapshot_catchup_entries: u64,
    /// Minimum size in bytes of an entry that is compressed for followers. `None`: no compression.
    pub peer_append_compression_bytes: Option<usize>,
    /// Limits on client requests.
    pub limits: Limits,
    /// Idle time after which a watcher that asked for progress notifications gets one. At least
    /// [`WATCH_PROGRESS_INTERVAL_MIN`].
    pub watch_progress_notify_interval: Duration,
    /// Interval at which the leader writes the remaining TTL of leases to the log, so that the next leader need not
    /// give every lease its full TTL again. At least [`LEASE_CHECKPOINT_INTERVAL_MIN`].
    pub lease_checkpoint_interval: Duration,
    /// Quota in bytes for keys and their history. `None`: no limit but the disk.
    pub quota_backend_bytes: Option<u64>,
    /// Disarms the NOSPACE alarm automatically once there is space.
    pub auto_disarm: bool,
    /// Automatic compaction of history.
    pub auto_compaction: AutoCompaction,
    /// Maximum number of changes that one step of a compaction processes. Above 0.
    pub compaction_batch_limit: usize,
    /// Minimum time between two steps of a compaction.
    pub compaction_sleep_interval: Duration,
    /// Comparisons of the members' data.
    pub corruption_checks: CorruptionChecks,
    /// Memory settings, used if the allocator is this program's own. Fields that are `None` are derived from the
    /// machine.
    pub memory: MemorySettings,
    /// Log level and format.
    pub log: LogOptions,
    /// Disables all syncs to disk. Acknowledged writes may be lost.
    pub unsafe_no_fsync: bool,
}

const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// Default interval between progress notifications, as in etcd.
pub const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Minimum interval between progress notifications.
pub const WATCH_PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Default interval between two checkpoints of a lease's remaining TTL, as in etcd.
pub const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Minimum interval between two checkpoints of a lease's remaining TTL, which is counted in seconds.
pub const LEASE_CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Config {
    /// Minimum TTL of a lease in seconds: one and a half election timeouts, rounded like etcd's, which are counted in
    /// heartbeats.
    pub(crate) fn lease_ttl_min(&self) -> i64 {
        let heartbeat = self.heartbeat_interval.as_millis().max(1);
        let heartbeats = self.election_timeout.as_millis() / heartbeat;
        let seconds = (3 * heartbeats / 2 * heartbeat).div_ceil(1000);
        i64::try_from(seconds).unwrap_or(i64::MAX)
    }
}

/// Limits on client requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Maximum size in bytes of a request that becomes a log entry.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction. Transactions can be nested as deep, up to 512 levels.
    pub max_txn_ops: usize,
    /// Maximum number of concurrent calls on one connection.
    pub max_concurrent_streams: u32,
    /// Maximum number of open watch streams, over all clients. By default only memory limits them. There is no flag for
    /// it.
    pub max_watch_streams: usize,
}

impl Limits {
    /// Maximum size of a message from a client. It is larger than a request may be, so that a client hits the limit on
    /// requests first. A watch response longer than this is split, if the client allows it.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.max_request_bytes.saturating_add(MESSAGE_OVERHEAD_BYTES)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            max_request_bytes: 1536 * 1024,
            max_txn_ops: 128,
            max_concurrent_streams: u32::MAX,
            max_watch_streams: usize::MAX,
        }
    }
}

/// Rules for membership changes, and automatic promotion.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MembershipRules {
    /// Refuses changes that could leave the cluster without a quorum.
    pub strict_reconfig_check: bool,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Promotes learners that have caught up.
    pub auto_promote: bool,
}

impl Default for MembershipRules {
    fn default() -> MembershipRules {
        MembershipRules { strict_reconfig_check: true, max_learners: 1, auto_promote: false }
    }
}

/// History that the leader compacts automatically.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AutoCompaction {
    /// No automatic compaction.
    Off,
    /// Revisions older than this; at least [`AUTO_COMPACTION_AGE_MIN`].
    Periodic(Duration),
    /// All but this many of the newest revisions; above 0.
    Revisions(i64),
}

/// Default quota, as in etcd.
pub const QUOTA_BACKEND_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Minimum age at which history may be compacted automatically.
pub const AUTO_COMPACTION_AGE_MIN: Duration = Duration::from_secs(1);

/// The origin of a member without a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ClusterState {
    /// The member is one of the initial members of a new cluster.
    New,
    /// The member was added to a running cluster.
    Existing,
}

/// Schedule of the comparisons that find members with different data.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CorruptionChecks {
    /// Interval at which the leader compares all members. `None`: never.
    pub interval: Option<Duration>,
    /// Interval at which the leader looks for a new compaction, to compare all members at it. `None`: never.
    pub compaction_interval: Option<Duration>,
    /// Makes a member compare its data with the others' before it serves clients.
    pub at_start: bool,
}

/// Log level and format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogOptions {
    /// Messages below this level are dropped.
    pub level: LogLevel,
    /// The format of a line.
    pub format: LogFormat,
}

/// Log levels, as in etcd.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogLevel {
    /// All messages.
    Debug,
    /// State changes and above.
    Info,
    /// Unexpected events and above.
    Warn,
    /// Events that need an operator.
    Error,
    /// Same as `Error`: kvorum does not log at `panic` or `fatal`.
    Panic,
    /// Same as `Error`: kvorum does not log at `panic` or `fatal`.
    Fatal,
}

impl LogLevel {
    /// The filter for the logging library.
    pub fn filter(self) -> LevelFilter {
        match self {
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Error | LogLevel::Panic | LogLevel::Fatal => LevelFilter::ERROR,
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogFormat {
    /// One JSON object a line.
    Json,
    /// Human-readable text.
    Console,
}
