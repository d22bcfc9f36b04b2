//! The start of a server, in six steps: settings, locks, ports, data, threads, clients.
//!
//! Step 4 runs the start of the consensus member, which `consensus/src/member/start/sequence.rs` has from top to bottom.

use std::sync::Arc;

use kvorum_disk::{Disk, DiskLock};
use kvorum_peer::socket::BoundListener;
use kvorum_peer::{Acceptor, DiscoveryClient, PeerTls};
use kvorum_pool::BufferPool;
use tokio::task::JoinSet;

use super::peer_service::PeerService;
use super::{Running, Started};
use crate::api::components::Components;
use crate::config::MemberConfig;
use crate::limits::descriptors::Descriptors;
use crate::limits::memory::MemoryLimit;
use crate::member::backups::{PendingBackups, open_witness};
use crate::member::build::{Built, build, prepare};
use crate::member::deployment::Deployment;
use crate::member::error::StartError;
use crate::member::open_ports::OpenPorts;
use crate::member::root_user::{PasswordFile, RootUser};
use crate::member::spec::{MemberSpec, Opening};
use crate::member::workers::{self, WorkerThreads};
use crate::migration::etcd_data;
use crate::net::certificates::MemberTls;
use crate::net::sockets::{Sockets, listen};
use crate::storage::dirs::Dirs;
use crate::tasks::corruption;
use crate::telemetry::metrics::{Metrics, MetricsThread, observe_disk};

impl Running {
    /// Opens the ports and then the data, and lets peers and clients in.
    pub(super) async fn open(mut spec: MemberSpec) -> Result<(Running, Started), StartError> {
        // 1. Check the settings. A mistake in them is refused before anything is written.
        check_config(&spec.config)?;
        let deployment = Deployment::of(&spec)?;
        let backups = PendingBackups::of(&spec)?;
        open_witness(&mut spec)?;
        let password_file = PasswordFile::open(&spec.config.auth)?;
        let (metrics, registry) = Metrics::new();
        metrics.features.show(&spec.config.maintenance.corruption_checks);

        // 2. Lock the directories.
        let dirs = Dirs::of(&spec.config);
        let progress = spec.progress.clone();
        let descriptors = Descriptors::of_process();
        let disk = spec.open_counted_disk(&descriptors);
        let disk = observe_disk(disk, &dirs.wal, metrics.clone(), progress.clone());
        etcd_data::refuse_unfinished(&*disk, &dirs.data).map_err(etcd_data_error(&dirs))?;
        // The data of an etcd is refused before anything is written beside it, and before the ports are opened, which that
        // etcd may still use. A conversion takes long, so clients wait for it at the ports.
        if !spec.config.bootstrap.import_etcd_data {
            etcd_data::refuse(&spec.config, &disk, &dirs.wal).map_err(etcd_data_error(&dirs))?;
        }
        let mut locks = dirs.lock(&*disk).await?;

        // 3. Open the ports.
        spec.config.security.check(&spec.config.network, &spec.config.gateway)?;
        let tls = MemberTls::load(&spec.config, !spec.sockets.clients.is_empty())?;
        let mut sockets = Sockets::bind(&spec.config, &spec.sockets, &tls)?;
        let metrics_thread = MetricsThread::start(&spec.thread_name_prefix, &spec.logs)
            .map_err(StartError::Thread)?;
        metrics_thread.spawn(tls.clone().watch(metrics.events.certificate_days.clone()));
        metrics_thread.spawn(progress.clone().report());
        let memory_limit = MemoryLimit::new(metrics.limits.clone());
        // Health checks are answered from here on, however long the data takes.
        let mut ports =
            OpenPorts::open(&spec, &memory_limit, &descriptors, &metrics_thread, &mut sockets)?;

        // 4. Open the data, and build the components.
        let opened = open_data(&mut spec, disk, &dirs, &sockets, &tls, metrics, memory_limit).await;
        progress.finish();
        if opened.is_err() {
            ports.close_connections().await;
        }
        let built = opened?;
        // The start may have created the log's directory. If that existed, this member has its lock already.
        locks.extend(dirs.try_lock_log().unwrap_or_default());

        // 5. Start the threads, and let the peers in.
        let components = built.components.clone();
        let starting = Running::start_threads(
            &spec,
            built,
            locks,
            ports,
            metrics_thread,
            backups,
            sockets.peers,
        );
        let mut running = starting.await?;
        deployment.apply(&running.member, &mut running.tasks);

        // 6. Let the clients in, and start the background tasks.
        let started = running.serve(&components, spec.services, registry, sockets.urls);
        running.tasks.spawn(workers::reload_jwks(&components));
        if let Some(file) = password_file {
            running.tasks.spawn(root_user(file, components).run());
        }
        Ok((running, started))
    }

    /// Starts the threads of a member whose data is open, and lets its peers in.
    async fn start_threads(
        spec: &MemberSpec,
        built: Built,
        locks: Vec<Box<dyn DiskLock>>,
        ports: OpenPorts,
        metrics: MetricsThread,
        backups: Option<PendingBackups>,
        peer_ports: Vec<BoundListener>,
    ) -> Result<Running, StartError> {
        let Built { components, watches, workers, credentials, memory_monitor } = built;
        let Components { member, telemetry, maintenance, .. } = &components;
        let (workers, all_started) = WorkerThreads::start(workers, spec, locks);
        let mut running = Running {
            tasks: JoinSet::new(),
            ports,
            member: member.clone(),
            watches,
            revision_times: maintenance.revision_times.clone(),
            workers,
            _memory_monitor: memory_monitor,
            #[cfg(feature = "traces")]
            exporter: None,
            backups: None,
            metrics,
            pending_writes: telemetry.metrics.events.proposals_pending.clone(),
            time_scale: spec.config.raft.election_timeout.as_secs_f64().max(1.0),
        };
        let starting = async {
            all_started.map_err(StartError::Thread)?;
            let backups = backups.map(|it| it.start(spec, &components, &mut running.tasks));
            running.backups = backups.transpose().map_err(StartError::Thread)?;
            let doctor = telemetry.doctor.clone();
            let service = PeerService { member: member.clone(), doctor, credentials };
            let transport = maintenance.transport.clone();
            let limit = Descriptors::of_process().peer_handshakes_max();
            let acceptor = Arc::new(Acceptor::with_handshakes_max(transport, service, limit));
            for bound in peer_ports {
                let listener = listen(bound)?;
                let acceptor = acceptor.clone();
                running.tasks.spawn(async move { acceptor.run(listener).await });
            }
            // Peers that start at the same time ask for this member's hash too, so its port is open by now.
            if spec.config.maintenance.corruption_checks.at_start {
                let checked = corruption::check_at_start(member, &maintenance.transport).await;
                checked.map_err(|others| StartError::Corrupt { others: Vec::from_iter(others) })?;
            }
            Ok(())
        };
        if let Err(error) = starting.await {
            // Dropping `running` joins the workers, which end only after this.
            running.watches.stop();
            running.member.shutdown().await;
            running.ports.close_connections().await;
            return Err(error);
        }
        Ok(running)
    }
}

fn check_config(config: &MemberConfig) -> Result<(), StartError> {
    config.check_features()?;
    config.check_role()?;
    config.check_backup()?;
    Ok(config.external.check(&config.security)?)
}

/// Opens the member's data, and builds its components. Clients wait at the ports meanwhile.
async fn open_data(
    spec: &mut MemberSpec,
    disk: Arc<dyn Disk>,
    dirs: &Dirs,
    sockets: &Sockets,
    tls: &MemberTls,
    metrics: Arc<Metrics>,
    memory_limit: MemoryLimit,
) -> Result<Built, StartError> {
    import(spec, &disk, dirs, tls).await.map_err(etcd_data_error(dirs))?;
    spec.progress.measure(&*disk, (&dirs.wal, &dirs.member.join("checkpoint")));
    #[cfg(feature = "srv")]
    crate::member::srv_discovery::discover(spec, &*disk, dirs).await?;
    let prepared = prepare(spec, disk, dirs, &metrics, memory_limit)?;
    let opening = Opening {
        spec,
        disk: prepared.disk.clone(),
        dirs,
        sockets,
        tls,
        credentials: prepared.credentials.clone(),
        metrics: &metrics,
        pool: &prepared.pool,
        left_bytes: prepared.space.left_bytes(),
    };
    let opened = opening.open().await?;
    build(spec, dirs, tls, metrics, prepared, opened)
}

/// Converts the data of an etcd in place, if there is any and the settings allow it.
async fn import(
    spec: &MemberSpec,
    disk: &Arc<dyn Disk>,
    dirs: &Dirs,
    tls: &MemberTls,
) -> Result<(), etcd_data::ImportError> {
    let config = &spec.config;
    if config.bootstrap.is_import_implied {
        let client = DiscoveryClient {
            local_address: config.network.peer_local_address,
            pool: &BufferPool::new(0),
            tls: &PeerTls::new(tls.peers.clone(), config.security.skip_peer_addresses),
            election_timeout: config.raft.election_timeout,
        };
        etcd_data::check_implied(disk, dirs, &client).await?;
    }
    spec.progress.measure_etcd(&**disk, &dirs.data);
    etcd_data::take_over(config, disk, &dirs.wal)
}

fn root_user(file: PasswordFile, components: Components) -> RootUser {
    let Components { config, member, authenticator, telemetry, .. } = components;
    let reset_at = config.auth.reset_root_password_at;
    RootUser { file, reset_at, member, authenticator, doctor: telemetry.doctor }
}

/// The error of a data directory that an etcd has left.
fn etcd_data_error(dirs: &Dirs) -> impl Fn(etcd_data::ImportError) -> StartError {
    |error| StartError::EtcdData { path: dirs.data.clone(), source: error.into() }
}
