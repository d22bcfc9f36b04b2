//! The components of a running member, in groups by their purpose.

use std::sync::Arc;

use kvorum_consensus::{Clock, MinRate, RepeatLimit};
use kvorum_peer::{CoreMember, PeerTransport};
use kvorum_pool::BufferPool;
use kvorum_watch::Hub;

use super::audit::AuditLog;
use super::auth::Authenticator;
use crate::config::MemberConfig;
use crate::doctor::Doctor;
use crate::limits::fairness::Clients;
use crate::limits::memory::{Memory, MemoryLimit, Traffic};
use crate::limits::space::Space;
use crate::migration::relay::Relay;
use crate::net::busy_poll::BusyPoll;
use crate::storage::Storage;
use crate::tasks::backup_status::BackupStatus;
use crate::tasks::erasure::Eraser;
use crate::tasks::revision_times::RevisionTimes;
use crate::tasks::scrubber::Scrubber;
use crate::tasks::usage::UsageLog;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::slow_requests::SlowRequests;
use crate::telemetry::traces::Tracer;

/// A member as it is built. Only its start sees the whole, and gives each task and service its part.
#[derive(Clone)]
pub(crate) struct Components {
    pub(crate) config: Arc<MemberConfig>,
    /// True for a member that joins an existing cluster.
    pub(crate) is_joining: bool,
    pub(crate) clock: Clock,
    pub(crate) member: CoreMember,
    pub(crate) hub: Hub,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) resources: Resources,
    pub(crate) telemetry: Telemetry,
    pub(crate) maintenance: Maintenance,
}

/// The disk space, memory and CPU time that requests compete for.
#[derive(Clone)]
pub(crate) struct Resources {
    /// Quota and free space on the disks.
    pub(crate) space: Arc<Space>,
    /// The member's directories. `None` if it has no real files.
    pub(crate) storage: Option<Arc<Storage>>,
    /// Buffers for entries, peer messages and long responses.
    pub(crate) pool: BufferPool,
    /// `None` if the embedding program owns the allocator.
    pub(crate) memory: Option<Memory>,
    /// The memory limit, with the accounts of all connections. Without `memory` the process is not measured.
    pub(crate) memory_limit: MemoryLimit,
    /// Notifies the memory monitor of client activity.
    pub(crate) traffic: Traffic,
    /// The clients, and the load that each causes.
    pub(crate) clients: Arc<Clients>,
    /// `None`: threads always sleep while they wait.
    pub(crate) busy_poll: Option<Arc<BusyPoll>>,
}

/// The recorders of requests.
#[derive(Clone)]
pub(crate) struct Telemetry {
    pub(crate) metrics: Arc<Metrics>,
    /// Limits the warnings that requests and background tasks repeat.
    pub(crate) warnings: Arc<RepeatLimit>,
    pub(crate) slow_requests: Arc<SlowRequests>,
    /// `None`: nothing is traced.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// `None`: there is no audit log.
    pub(crate) audit: Option<Arc<AuditLog>>,
    /// Samples the member, and finds the faults of the cluster.
    pub(crate) doctor: Arc<Doctor>,
}

/// The background work on the data. A handler reaches it with a permit only.
#[derive(Clone)]
pub(crate) struct Maintenance {
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) eraser: Arc<Eraser>,
    /// Connections to other members, over which hashes are compared.
    pub(crate) transport: Arc<PeerTransport>,
    /// Finds revisions by time.
    pub(crate) revision_times: Arc<RevisionTimes>,
    /// True if the embedding program has supplied the clock, as the test kit does.
    pub(crate) has_custom_clock: bool,
    /// The usage by folder over time.
    pub(crate) usage_log: Arc<UsageLog>,
    /// The state of the backup location.
    pub(crate) backups: Arc<BackupStatus>,
    /// Minimum rate at which a client must read a backup.
    pub(crate) backup_rate: MinRate,
}
