//! Builds the components of a member. The only place that does.

use std::io;
use std::sync::Arc;

use kvorum_catalog::Catalog;
use kvorum_consensus::{Clock, Identity, Limits, RepeatLimit, Settings, Start, Workers};
use kvorum_disk::Disk;
use kvorum_peer::{self as peer, CoreMember, PeerTls, PeerTransport, clock};
use kvorum_pool::BufferPool;
use tracing::warn;

use super::dirs::Dirs;
use super::error::StartError;
use super::identity;
use super::spec::MemberSpec;
use crate::api::audit::{AuditFile, AuditFileError, AuditLog};
use crate::api::auth::{Authenticator, KeyError};
use crate::api::components::Components;
use crate::api::grpc::Watches;
use crate::limits::memory::{Memory, MemoryError, MemoryLimit, MemoryMonitor};
use crate::limits::space::Space;
use crate::net::busy_poll::BusyPoll;
use crate::net::certificates::MemberTls;
use crate::net::sockets::Sockets;
use crate::tasks::compaction_hashes::CompactionHashes;
use crate::tasks::scrubber::Scrubber;
use crate::tasks::timeline::Timeline;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::slow_requests::SlowRequests;
use crate::telemetry::traces::Tracer;

/// A member whose threads have not started yet.
pub(crate) struct Built {
    pub(crate) components: Components,
    pub(crate) watches: Watches,
    pub(crate) workers: Workers,
    pub(crate) memory_monitor: Option<MemoryMonitor>,
}

/// Builds all components of a member.
pub(crate) async fn build(
    mut spec: MemberSpec,
    disk: Arc<dyn Disk>,
    dirs: &Dirs,
    (sockets, tls): (&Sockets, &MemberTls),
    (metrics, memory_limit): (Arc<Metrics>, MemoryLimit),
) -> Result<Built, StartError> {
    let is_forced = &mut spec.config.bootstrap.force_new_cluster;
    *is_forced = *is_forced && can_force(&*disk, dirs);
    let config = Arc::new(spec.config.clone());
    let pool = BufferPool::new(spec.sizes.pool_bytes);
    let network = (sockets, tls, &*metrics);
    let (identity, transport) = identify(&spec, (&*disk, dirs), network, &pool).await?;
    let is_joining = !identity.initialise;
    let (memory, memory_monitor) = start_memory(&spec, &disk, (&pool, &memory_limit))?.unzip();
    let traffic = memory.as_ref().map(Memory::traffic).cloned().unwrap_or_default();
    let clock = spec.clock.clone().unwrap_or_else(clock::machine);
    let (backup_rate, busy_poll) = (spec.backup_rate, BusyPoll::of(&spec.config));
    let (traces, relay) = (spec.config.telemetry.traces.clone(), spec.relay.clone());
    let slow_requests = Arc::new(SlowRequests::new(spec.config.telemetry.slow_requests));
    let authenticator = Arc::new(load_authenticator(&spec, &clock)?);
    let audit_file = open_audit_file(&spec, &metrics)?;
    let disks = dirs.disks(disk.clone(), spec.wal.segment_bytes);
    let space = Arc::new(Space::new(config.storage.quota_backend_bytes, disks));
    let (catalog, wall_clock) = (catalog_of(&spec, dirs, &metrics), spec.wall_clock.clone());
    let shared = (transport.clone(), pool.clone(), clock.clone());
    let mut start = start_of(spec, identity, disk, dirs, shared);
    start.settings.left_bytes = space.left_bytes();
    let (member, mut workers) = peer::start(start).await?;
    let scrubber = Scrubber::new(&member, catalog.clone(), (clock.clone(), wall_clock.clone()));
    let timeline = Timeline::of(&member, catalog, (clock.clone(), wall_clock), &config);
    metrics.features.show(&config.maintenance.corruption_checks);
    observe(&member, metrics.clone(), slow_requests.clone());
    let (watches, watching) = Watches::new(&member, &config);
    workers.all.push(watching);
    let compaction_hashes = CompactionHashes::of(&member);
    let warnings = Arc::new(RepeatLimit::new(clock.clone()));
    let dropped = metrics.events.trace_spans_dropped.clone();
    let tracer = traces.map(|options| Arc::new(Tracer::new(options, dropped, warnings.clone())));
    let own = member.status().id;
    let audit = audit_file
        .map(|file| AuditLog::new(file, own, member.reader().clone(), authenticator.clone()));
    let components = Components {
        scrubber,
        config,
        is_joining,
        backup_rate,
        warnings,
        clock,
        member,
        hub: watches.hub(),
        transport,
        space,
        pool,
        memory,
        memory_limit,
        traffic,
        authenticator,
        audit: audit.map(Arc::new),
        metrics,
        checks_done: Arc::default(),
        slow_requests,
        tracer,
        compaction_hashes,
        timeline,
        busy_poll,
        relay,
    };
    Ok(Built { components, watches, workers, memory_monitor })
}

/// Passes what the member measures on to its metrics, and to the warnings about slow requests.
fn observe(member: &CoreMember, metrics: Arc<Metrics>, slow_requests: Arc<SlowRequests>) {
    let own = member.status().id;
    member.observe(move |observation| {
        slow_requests.observe(&observation);
        metrics.observed.record(own, observation);
    });
}

/// Finds the member's identity, and creates the transport that has it.
async fn identify(
    spec: &MemberSpec,
    (disk, dirs): (&dyn Disk, &Dirs),
    (sockets, tls, metrics): (&Sockets, &MemberTls, &Metrics),
    pool: &BufferPool,
) -> Result<(Identity, Arc<PeerTransport>), StartError> {
    let tls = PeerTls::new(tls.peers.clone(), spec.config.security.skip_peer_addresses);
    let local = spec.config.network.peer_local_address;
    let identity = identity::find(&spec.config, disk, dirs, (sockets, &tls, local), pool).await?;
    let traffic = metrics.traffic.clone();
    let transport = PeerTransport::new(identity.cluster, identity.member, pool.clone(), traffic);
    let transport = transport.with_tls(tls).with_local_address(local);
    Ok((identity, Arc::new(transport.with_cuts(spec.cuts.clone()))))
}

/// True if there is a cluster to take over by force. Otherwise the flag is ignored, as in etcd.
fn can_force(disk: &dyn Disk, dirs: &Dirs) -> bool {
    // The start reports a log that cannot be read.
    let is_unused = kvorum_wal::is_unused(disk, &dirs.wal).unwrap_or(false);
    if is_unused {
        warn!(
            data_dir = %dirs.data.display(),
            "--force-new-cluster is ignored: this member has no data; remove the flag, or the next start removes all \
             other members"
        );
    }
    !is_unused
}

/// Starts the memory management, if the member was given the process's allocator.
fn start_memory(
    spec: &MemberSpec,
    disk: &Arc<dyn Disk>,
    managed: (&BufferPool, &MemoryLimit),
) -> Result<Option<(Memory, MemoryMonitor)>, MemoryError> {
    let Some(heap) = spec.heap.clone() else { return Ok(None) };
    let (config, name) = (&spec.config, format!("{}heap", spec.thread_name_prefix));
    Memory::start(heap, &config.resources.memory, (disk, &config.storage.data_dir), managed, name)
        .map(Some)
}

/// The member's catalog, if its data directory is real. Nothing is opened yet.
fn catalog_of(spec: &MemberSpec, dirs: &Dirs, metrics: &Metrics) -> Option<Catalog> {
    let (logs, discards) = (spec.logs.clone(), metrics.catalog.discards.clone());
    let (dir, warnings) = (dirs.member.join("catalog"), clock::repeat_limit());
    let thread_name = format!("{}catalog", spec.thread_name_prefix);
    let catalog = Catalog::new(dir.clone(), thread_name, move |error| {
        let _logs = logs.on_thread();
        discards.increment();
        if let Some(suppressed) = warnings.pass("catalog discarded") {
            warn!(
                dir = %dir.display(),
                %error,
                suppressed,
                "discarded the catalog: it is rebuilt from the store, no data is lost; if this repeats, check the disk"
            );
        }
    });
    spec.has_real_files.then_some(catalog)
}

fn load_authenticator(spec: &MemberSpec, clock: &Clock) -> Result<Authenticator, StartError> {
    let uses_certificates =
        spec.config.security.clients.tls.as_ref().is_some_and(|tls| tls.client_auth);
    let authenticator = Authenticator::load(&spec.config.auth, uses_certificates, clock.clone());
    authenticator.map_err(|KeyError { path, reason }| StartError::DataDir {
        path,
        source: io::Error::other(reason),
    })
}

fn open_audit_file(spec: &MemberSpec, metrics: &Metrics) -> Result<Option<AuditFile>, StartError> {
    let dropped = metrics.events.audit_lines_dropped.clone();
    let opened = spec.config.audit.clone().map(|options| AuditFile::open(options, dropped));
    opened
        .transpose()
        .map_err(|AuditFileError { path, source }| StartError::DataDir { path, source })
}

fn start_of(
    spec: MemberSpec,
    identity: Identity,
    disk: Arc<dyn Disk>,
    dirs: &Dirs,
    (transport, pool, clock): (Arc<PeerTransport>, BufferPool, Clock),
) -> Start<PeerTransport> {
    let config = spec.config;
    Start {
        settings: Settings {
            initialise: identity.initialise,
            heartbeat_interval: config.raft.heartbeat_interval,
            election_timeout: config.raft.election_timeout,
            checkpoint_bytes: spec.checkpoint_bytes,
            catchup_entries: config.raft.snapshot_catchup_entries,
            catchup_bytes: spec.sizes.catchup_bytes,
            limits: Limits { bytes: spec.sizes.request_bytes, ..Limits::default() },
            lease_checkpoint_interval: config.raft.lease_checkpoint_interval,
            force_new_cluster: config.bootstrap.force_new_cluster,
            append_compression_bytes: config.raft.peer_append_compression_bytes,
            pre_vote: config.raft.pre_vote,
            auto_promote: config.raft.membership.auto_promote,
            ..Settings::new(identity.member, identity.cluster, identity.initial_members)
        },
        disk,
        data_dir: dirs.member.clone(),
        wal_dir: dirs.wal.clone(),
        mvcc: spec.mvcc,
        wal: spec.wal,
        transport,
        pool,
        clock: Some(clock),
    }
}
