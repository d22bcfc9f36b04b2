//! Builds the components of a member. The only place that does.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_catalog::Catalog;
use kvorum_consensus::{Disks, RepeatLimit, Workers};
use kvorum_disk::Disk;
use kvorum_peer::{CoreMember, JoinCredentials, PeerTransport, clock};
use kvorum_pool::BufferPool;
use tracing::warn;

use super::error::{StartError, unusable, unusable_file};
use super::open_member::Opened;
use super::spec::MemberSpec;
use crate::api::audit::{AuditFile, AuditLog};
use crate::api::auth::{Authenticator, JwtKeys, KeyError};
use crate::api::components::{Components, Maintenance, Resources, Telemetry};
use crate::api::grpc::Watches;
use crate::config::MemberConfig;
use crate::doctor::{Doctor, Sources};
use crate::limits::memory::{Memory, MemoryError, MemoryLimit, MemoryMonitor};
use crate::limits::space::Space;
use crate::net::busy_poll::BusyPoll;
use crate::net::certificates::MemberTls;
use crate::storage::dirs::Dirs;
use crate::storage::{Presence, Storage, guard};
use crate::tasks::backup_status::BackupStatus;
use crate::tasks::erasure::Eraser;
use crate::tasks::revision_times::RevisionTimes;
use crate::tasks::scrubber::Scrubber;
use crate::tasks::usage::UsageLog;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::slow_requests::SlowRequests;
use crate::telemetry::traces::Tracer;

/// The shortest secret, in bytes.
const SECRET_BYTES_MIN: usize = 16;

/// A member whose threads have not started yet.
pub(crate) struct Built {
    pub(crate) components: Components,
    pub(crate) watches: Watches,
    pub(crate) workers: Workers,
    /// None without autopilot.
    pub(crate) credentials: Option<Arc<JoinCredentials>>,
    pub(crate) memory_monitor: Option<MemoryMonitor>,
}

/// The components that are made before the data is opened, because a wrong setting can make them fail.
pub(super) struct Prepared {
    pub(super) space: Arc<Space>,
    /// The disk, with the guards against a full or an unmounted one.
    pub(super) disk: Arc<dyn Disk>,
    presence: Arc<Presence>,
    audit_file: Option<AuditFile>,
    jwt_keys: JwtKeys,
    memory_monitor: Option<MemoryMonitor>,
    memory: Option<Memory>,
    memory_limit: MemoryLimit,
    pub(super) pool: BufferPool,
    /// None without autopilot.
    pub(super) credentials: Option<Arc<JoinCredentials>>,
}

/// Builds the components that need no data.
pub(super) fn prepare(
    spec: &MemberSpec,
    disk: Arc<dyn Disk>,
    dirs: &Dirs,
    metrics: &Metrics,
    memory_limit: MemoryLimit,
) -> Result<Prepared, StartError> {
    let credentials = join_credentials(&spec.config)?;
    let pool = BufferPool::new(spec.sizes.pool_bytes);
    let (memory, memory_monitor) = start_memory(spec, &disk, &pool, &memory_limit)?.unzip();
    let jwt_keys = load_jwt_keys(&spec.config)?;
    let audit_file = open_audit_file(spec, metrics)?;

    let presence = Arc::<Presence>::default();
    let disks = Disks::new(guard(disk, presence.clone()), &dirs.member, &dirs.wal, &spec.wal);
    let disk = disks.disk();
    let space = Arc::new(Space::new(spec.config.storage.quota_backend_bytes, disks));
    Ok(Prepared {
        space,
        disk,
        presence,
        audit_file,
        jwt_keys,
        memory_monitor,
        memory,
        memory_limit,
        pool,
        credentials,
    })
}

/// Builds the other components, around a member whose data is open.
pub(super) fn build(
    spec: &MemberSpec,
    dirs: &Dirs,
    tls: &MemberTls,
    metrics: Arc<Metrics>,
    prepared: Prepared,
    opened: Opened,
) -> Result<Built, StartError> {
    let Prepared { space, presence, audit_file, jwt_keys, pool, credentials, .. } = prepared;
    let Prepared { memory, memory_monitor, memory_limit, .. } = prepared;
    let Opened { member, mut workers, transport, is_joining } = opened;
    let storage = watch_storage(spec, dirs, presence).map_err(unusable(&dirs.member))?;

    let (watches, watching) = Watches::new(&member, &spec.config);
    workers.all.push(watching);
    let maintenance = maintenance(spec, &member, transport, catalog_of(spec, dirs, &metrics));
    let traffic = memory.as_ref().map(Memory::traffic).cloned().unwrap_or_default();
    let clients = Arc::default();
    let busy_poll = BusyPoll::of(&spec.config);
    let resources =
        Resources { space, storage, pool, memory, memory_limit, traffic, clients, busy_poll };
    let authenticator = Arc::new(Authenticator::new(
        &spec.config,
        jwt_keys,
        spec.clock.clone(),
        member.cluster_clock(),
    ));
    let audit = audit_file.map(|file| AuditLog::new(file, &member, authenticator.clone()));
    let sources = doctor_sources(spec, &member, &watches, &resources, &maintenance, tls, metrics);
    let components = Components {
        config: sources.config.clone(),
        is_joining,
        clock: spec.clock.clone(),
        member,
        hub: watches.hub(),
        authenticator,
        relay: spec.relay.clone(),
        resources,
        telemetry: telemetry(sources, audit),
        maintenance,
    };
    Ok(Built { components, watches, workers, credentials, memory_monitor })
}

/// Begins to watch the directories of a member that has opened its data. None if the embedding program supplies the disk.
fn watch_storage(
    spec: &MemberSpec,
    dirs: &Dirs,
    presence: Arc<Presence>,
) -> io::Result<Option<Arc<Storage>>> {
    if !spec.has_real_files {
        return Ok(None);
    }
    presence.watch(&dirs.member, &dirs.wal)?;
    Ok(Some(Arc::new(Storage::new(&spec.config, presence))))
}

fn maintenance(
    spec: &MemberSpec,
    member: &CoreMember,
    transport: Arc<PeerTransport>,
    catalog: Option<Catalog>,
) -> Maintenance {
    let clock = || spec.clock.clone();
    let wall_clock = || spec.wall_clock.clone();
    member.reader().store().hash_compactions();
    let usage_log = UsageLog::new(member, catalog.clone(), clock(), wall_clock());
    let backups = Arc::<BackupStatus>::default();
    Maintenance {
        scrubber: Scrubber::new(member, catalog.clone(), clock(), wall_clock()),
        eraser: Eraser::new(
            member,
            catalog.clone(),
            usage_log.clone(),
            backups.clone(),
            clock(),
            wall_clock(),
        ),
        usage_log,
        revision_times: RevisionTimes::of(member, catalog, clock(), wall_clock(), &spec.config),
        has_custom_clock: spec.has_custom_clock,
        transport,
        backups,
        backup_rate: spec.backup_rate,
    }
}

fn doctor_sources(
    spec: &MemberSpec,
    member: &CoreMember,
    watches: &Watches,
    resources: &Resources,
    maintenance: &Maintenance,
    tls: &MemberTls,
    metrics: Arc<Metrics>,
) -> Sources {
    Sources {
        config: Arc::new(spec.config.clone()),
        member: member.clone(),
        transport: maintenance.transport.clone(),
        hub: watches.hub(),
        space: resources.space.clone(),
        clients: resources.clients.clone(),
        backups: maintenance.backups.clone(),
        storage: resources.storage.clone(),
        metrics,
        tls: tls.clone(),
        clock: spec.clock.clone(),
        wall_clock: spec.wall_clock.clone(),
    }
}

fn telemetry(sources: Sources, audit: Option<AuditLog>) -> Telemetry {
    let Sources { config, member, clock, .. } = &sources;
    let metrics = sources.metrics.clone();
    let warnings = Arc::new(RepeatLimit::new(clock.clone()));
    let slow_requests = Arc::new(SlowRequests::new(config.telemetry.slow_requests));
    let tracer = config.telemetry.traces.clone().map(|options| {
        Arc::new(Tracer::new(options, metrics.events.trace_spans_dropped.clone(), warnings.clone()))
    });
    observe(member, metrics.clone(), slow_requests.clone());
    let doctor = Doctor::new(sources);
    Telemetry { metrics, warnings, slow_requests, tracer, audit: audit.map(Arc::new), doctor }
}

/// Passes what the member measures on to its metrics, and to the warnings about slow requests.
fn observe(member: &CoreMember, metrics: Arc<Metrics>, slow_requests: Arc<SlowRequests>) {
    let own = member.status().id;
    member.observe(move |observation| {
        slow_requests.observe(&observation);
        metrics.observed.record(own, observation);
    });
}

/// Starts the memory management, if the member was given the process's allocator.
fn start_memory(
    spec: &MemberSpec,
    disk: &Arc<dyn Disk>,
    pool: &BufferPool,
    limit: &MemoryLimit,
) -> Result<Option<(Memory, MemoryMonitor)>, MemoryError> {
    let Some(heap) = spec.heap.clone() else { return Ok(None) };
    let config = &spec.config;
    let name = format!("{}heap", spec.thread_name_prefix);
    Memory::start(
        heap,
        &config.resources.memory,
        (disk, &config.storage.data_dir),
        (pool, limit),
        name,
    )
    .map(Some)
}

/// The member's catalog, if its data directory is real. Nothing is opened yet.
fn catalog_of(spec: &MemberSpec, dirs: &Dirs, metrics: &Metrics) -> Option<Catalog> {
    let logs = spec.logs.clone();
    let discards = metrics.catalog.discards.clone();
    let dir = dirs.member.join("catalog");
    let warnings = clock::repeat_limit();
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

fn load_jwt_keys(config: &MemberConfig) -> Result<JwtKeys, StartError> {
    JwtKeys::load(config)
        .map_err(|KeyError { path, reason }| unusable_file(&path)(io::Error::other(reason)))
}

fn open_audit_file(spec: &MemberSpec, metrics: &Metrics) -> Result<Option<AuditFile>, StartError> {
    let dropped = metrics.events.audit_lines_dropped.clone();
    let Some(options) = &spec.config.audit else { return Ok(None) };
    AuditFile::open(options.clone(), dropped).map(Some).map_err(unusable_file(&options.file))
}

/// Reads the secret with which a member proves that it may join. `None` without autopilot.
fn join_credentials(config: &MemberConfig) -> Result<Option<Arc<JoinCredentials>>, StartError> {
    let Some(autopilot) = &config.role.autopilot else { return Ok(None) };
    let read = |path: &Path| {
        let secret = std::fs::read(path).and_then(|bytes| secret_in(&bytes));
        secret.map_err(unusable_file(path))
    };
    let secret = autopilot.secret_file.as_deref().map(read).transpose()?;
    let token = config.bootstrap.initial_cluster_token.clone();
    Ok(Some(Arc::new(JoinCredentials::new(token, secret.as_deref()))))
}

/// The secret in a file, without what an editor puts around it. It is not decoded as text, because it may be any bytes.
fn secret_in(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
    match secret.len() >= SECRET_BYTES_MIN {
        true => Ok(secret.to_vec()),
        false => Err(io::Error::other(format!(
            "the autopilot's secret needs at least {SECRET_BYTES_MIN} bytes: make one with `openssl rand -hex 32`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_same_however_its_file_was_saved() {
        for saved in ["0123456789abcdef", "0123456789abcdef\n", "\u{feff}0123456789abcdef \r\n\r\n"]
        {
            assert_eq!(secret_in(saved.as_bytes()).unwrap(), b"0123456789abcdef");
        }
        assert!(secret_in(b"0123456789abcde\n").is_err());
    }
}
