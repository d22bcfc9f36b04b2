//! The components of a running member, put together in one place when it starts.

use std::sync::Arc;

use kvorum_consensus::{Clock, MinRate, RepeatLimit};
use kvorum_peer::{CoreMember, PeerTransport};
use kvorum_pool::BufferPool;
use kvorum_watch::Hub;

use super::audit::AuditLog;
use super::auth::Authenticator;
use super::relay::Relay;
use crate::config::MemberConfig;
use crate::doctor::Doctor;
use crate::limits::fairness::Clients;
use crate::limits::memory::{Memory, MemoryLimit, Traffic};
use crate::limits::space::Space;
use crate::net::busy_poll::BusyPoll;
use crate::tasks::backup_status::BackupStatus;
use crate::tasks::compaction_hashes::CompactionHashes;
use crate::tasks::corruption::ChecksDone;
use crate::tasks::erasure::Eraser;
use crate::tasks::scrubber::Scrubber;
use crate::tasks::timeline::Timeline;
use crate::tasks::usage::UsageLog;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::slow_requests::SlowRequests;
use crate::telemetry::traces::Tracer;

/// The components that services and background tasks of a member use. Clones share them.
///
/// Services of clients get other types in place of the member and its watchers, which hand out data for a permit only.
#[derive(Clone)]
pub(crate) struct Components<M = CoreMember, H = Hub> {
    pub(crate) config: Arc<MemberConfig>,
    /// True for a member that joins an existing cluster.
    pub(crate) is_joining: bool,
    /// None without autopilot.
    pub(crate) join_credentials: Option<Arc<kvorum_peer::JoinCredentials>>,
    /// Minimum rate at which a client must read a backup.
    pub(crate) backup_rate: MinRate,
    pub(crate) clock: Clock,
    /// Limits the warnings that requests and background tasks repeat.
    pub(crate) warnings: Arc<RepeatLimit>,
    pub(crate) member: M,
    /// All watchers.
    pub(crate) hub: H,
    /// Connections to other members.
    pub(crate) transport: Arc<PeerTransport>,
    /// Quota and free space on the disks.
    pub(crate) space: Arc<Space>,
    /// Buffers for entries, peer messages and long responses.
    pub(crate) pool: BufferPool,
    /// `None` if the embedding program owns the allocator.
    pub(crate) memory: Option<Memory>,
    /// The memory limit, with the accounts of all connections. Without `memory` the process is not measured.
    pub(crate) memory_limit: MemoryLimit,
    /// Tells the memory management of client activity.
    pub(crate) traffic: Traffic,
    /// Finds out who a client is.
    pub(crate) authenticator: Arc<Authenticator>,
    /// `None`: there is no audit log.
    pub(crate) audit: Option<Arc<AuditLog>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) checks_done: Arc<ChecksDone>,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) eraser: Arc<Eraser>,
    /// Warnings about slow requests.
    pub(crate) slow_requests: Arc<SlowRequests>,
    /// Traces of requests. `None`: nothing is traced.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Hashes of history at the last compactions.
    pub(crate) compaction_hashes: Arc<CompactionHashes>,
    /// Finds revisions by time.
    pub(crate) timeline: Arc<Timeline>,
    /// `None`: threads always sleep while they wait.
    pub(crate) busy_poll: Option<Arc<BusyPoll>>,
    /// The etcd that requests go to during a live migration.
    pub(crate) relay: Arc<Relay>,
    /// The usage by folder over time.
    pub(crate) usage_log: Arc<UsageLog>,
    /// Finds the faults of the cluster.
    pub(crate) doctor: Arc<Doctor>,
    /// The clients, and the load that each causes.
    pub(crate) clients: Arc<Clients>,
    /// The state of the backup location.
    pub(crate) backups: Arc<BackupStatus>,
}

impl Components {
    /// Replaces the member and its watchers by the types that guard them.
    pub(crate) fn guarded<M, H>(
        self,
        guard_member: impl FnOnce(CoreMember) -> M,
        guard_hub: impl FnOnce(Hub) -> H,
    ) -> Components<M, H> {
        let Components {
            config,
            is_joining,
            join_credentials,
            backup_rate,
            clock,
            warnings,
            member,
            hub,
            transport,
            space,
            pool,
            memory,
            memory_limit,
            traffic,
            authenticator,
            audit,
            metrics,
            checks_done,
            scrubber,
            eraser,
            slow_requests,
            tracer,
            compaction_hashes,
            timeline,
            busy_poll,
            relay,
            usage_log,
            doctor,
            clients,
            backups,
        } = self;
        Components {
            member: guard_member(member),
            hub: guard_hub(hub),
            config,
            is_joining,
            join_credentials,
            backup_rate,
            clock,
            warnings,
            transport,
            space,
            pool,
            memory,
            memory_limit,
            traffic,
            authenticator,
            audit,
            metrics,
            checks_done,
            scrubber,
            eraser,
            slow_requests,
            tracer,
            compaction_hashes,
            timeline,
            busy_poll,
            relay,
            usage_log,
            doctor,
            clients,
            backups,
        }
    }
}
