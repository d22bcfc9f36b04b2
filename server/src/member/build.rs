//! Builds the components of a member. The only place that does.

use std::io;
use std::sync::Arc;

use kvorum_catalog::Catalog;
use kvorum_consensus::{Clock, Disks, RepeatLimit, Workers};
use kvorum_disk::Disk;
use kvorum_peer::{CoreMember, PeerTransport, clock};
use kvorum_pool::BufferPool;
use tracing::warn;

use super::autopilot;
use super::dirs::Dirs;
use super::error::StartError;
use super::force;
use super::open_member::{Opened, Opening};
use super::spec::MemberSpec;
use crate::api::audit::{AuditFile, AuditFileError, AuditLog};
use crate::api::auth::{Authenticator, KeyError};
use crate::api::components::Components;
use crate::api::grpc::Watches;
use crate::config::MemberConfig;
use crate::doctor::{Doctor, Sources};
use crate::limits::memory::{Memory, MemoryError, MemoryLimit, MemoryMonitor};
use crate::limits::space::Space;
use crate::net::busy_poll::BusyPoll;
use crate::net::certificates::MemberTls;
use crate::net::sockets::Sockets;
use crate::tasks::compaction_hashes::CompactionHashes;
use crate::tasks::erasure::Eraser;
use crate::tasks::scrubber::Scrubber;
use crate::tasks::timeline::Timeline;
use crate::tasks::usage::UsageLog;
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
    let force = force::check(&mut spec.config, &*disk, dirs).map_err(|it| dirs.unusable(it))?;
    let (config, pool) = (Arc::new(spec.config.clone()), BufferPool::new(spec.sizes.pool_bytes));
    let join_credentials = autopilot::credentials(&config)?;
    let (memory, memory_monitor) = start_memory(&spec, &disk, (&pool, &memory_limit))?.unzip();
    let clock = spec.clock.clone().unwrap_or_else(clock::machine);
    let authenticator = Arc::new(load_authenticator(&spec, &clock)?);
    let audit_file = open_audit_file(&spec, &metrics)?;
    let (disk, space) = space_of(&spec, disk, dirs);
    let catalog = catalog_of(&spec, dirs, &metrics);
    let opening = Opening {
        spec: &spec,
        disk,
        dirs,
        sockets,
        tls,
        credentials: join_credentials.as_ref(),
        metrics: &metrics,
        pool: &pool,
        clock: &clock,
        left_bytes: space.left_bytes(),
    };
    let Opened { member, mut workers, transport, is_joining } = opening.open(force).await?;
    let users = catalog_users(&spec, &member, catalog, &clock);
    let slow_requests = observe(&spec, &member, metrics.clone());
    let (watches, watching) = Watches::new(&member, &config);
    workers.all.push(watching);
    let warnings = Arc::new(RepeatLimit::new(clock.clone()));
    let (served, peers) = ((&member, &watches), (&transport, tls));
    let sources = doctor_sources(&spec, served, peers, (&space, &metrics), &clock);
    let components = Components {
        tracer: tracer_of(&config, &metrics, &warnings),
        audit: audit_file.map(|file| audit_log(file, &member, &authenticator)),
        scrubber: users.scrubber,
        eraser: users.eraser,
        compaction_hashes: sources.hashes.clone(),
        config,
        is_joining,
        join_credentials,
        backup_rate: spec.backup_rate,
        warnings,
        clock,
        member,
        hub: watches.hub(),
        transport,
        space,
        pool,
        traffic: memory.as_ref().map(Memory::traffic).cloned().unwrap_or_default(),
        memory,
        memory_limit,
        authenticator,
        metrics,
        checks_done: Arc::default(),
        clients: sources.clients.clone(),
        backups: sources.backups.clone(),
        doctor: Doctor::new(sources),
        usage_log: users.usage_log,
        slow_requests,
        timeline: users.timeline,
        busy_poll: BusyPoll::of(&spec.config),
        relay: spec.relay,
    };
    Ok(Built { components, watches, workers, memory_monitor })
}

/// The disk with its ballast, and the limits on space.
fn space_of(spec: &MemberSpec, disk: Arc<dyn Disk>, dirs: &Dirs) -> (Arc<dyn Disk>, Arc<Space>) {
    let disks = Disks::new(disk, &dirs.member, &dirs.wal, &spec.wal);
    (disks.disk(), Arc::new(Space::new(spec.config.storage.quota_backend_bytes, disks)))
}

/// The components that keep rows in the catalog.
struct CatalogUsers {
    scrubber: Arc<Scrubber>,
    eraser: Arc<Eraser>,
    usage_log: Arc<UsageLog>,
    timeline: Arc<Timeline>,
}

fn catalog_users(
    spec: &MemberSpec,
    member: &CoreMember,
    catalog: Option<Catalog>,
    clock: &Clock,
) -> CatalogUsers {
    let clocks = || (clock.clone(), spec.wall_clock.clone());
    let usage_log = UsageLog::new(member, catalog.clone(), clocks());
    CatalogUsers {
        scrubber: Scrubber::new(member, catalog.clone(), clocks()),
        eraser: Eraser::new(member, catalog.clone(), usage_log.clone(), clocks()),
        usage_log,
        timeline: Timeline::of(member, catalog, clocks(), &spec.config),
    }
}

fn audit_log(
    file: AuditFile,
    member: &CoreMember,
    authenticator: &Arc<Authenticator>,
) -> Arc<AuditLog> {
    Arc::new(AuditLog::new(
        file,
        member.status().id,
        member.reader().clone(),
        authenticator.clone(),
    ))
}

fn doctor_sources(
    spec: &MemberSpec,
    (member, watches): (&CoreMember, &Watches),
    (transport, tls): (&Arc<PeerTransport>, &MemberTls),
    (space, metrics): (&Arc<Space>, &Arc<Metrics>),
    clock: &Clock,
) -> Sources {
    Sources {
        config: Arc::new(spec.config.clone()),
        member: member.clone(),
        transport: transport.clone(),
        hub: watches.hub(),
        space: space.clone(),
        clients: Arc::default(),
        backups: Arc::default(),
        hashes: CompactionHashes::of(member),
        metrics: metrics.clone(),
        tls: tls.clone(),
        clock: clock.clone(),
        wall_clock: spec.wall_clock.clone(),
    }
}

/// Passes what the member measures on to its metrics, and to the warnings about slow requests.
fn observe(spec: &MemberSpec, member: &CoreMember, metrics: Arc<Metrics>) -> Arc<SlowRequests> {
    let slow_requests = Arc::new(SlowRequests::new(spec.config.telemetry.slow_requests));
    let observer = slow_requests.clone();
    let own = member.status().id;
    member.observe(move |observation| {
        observer.observe(&observation);
        metrics.observed.record(own, observation);
    });
    slow_requests
}

fn tracer_of(
    config: &MemberConfig,
    metrics: &Metrics,
    warnings: &Arc<RepeatLimit>,
) -> Option<Arc<Tracer>> {
    let (options, dropped) =
        (config.telemetry.traces.clone()?, metrics.events.trace_spans_dropped.clone());
    Some(Arc::new(Tracer::new(options, dropped, warnings.clone())))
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
