//! The start of a member: locks, ports, data, threads, background tasks.

use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::Channel;
use kvorum_disk::{Disk, DiskLock};
use kvorum_metrics::Registry;
use kvorum_peer::socket::BoundListener;
use kvorum_peer::{
    self as peer, Acceptor, CoreMember, DiscoveryClient, Host, JoinCredentials, PeerRx, PeerTls,
    PeerTransport, PeerTx,
};
use kvorum_pool::BufferPool;
use kvorum_proto::peer::{DiscoverReply, JoinReply, Newcomer};
use kvorum_types::MemberId;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use super::{Running, Started};
use crate::api::components::{Components, Maintenance, Resources, Telemetry};
use crate::api::grpc::Context;
use crate::api::host_services::HostServices;
use crate::config::MemberConfig;
use crate::doctor::Doctor;
use crate::limits::descriptors::Descriptors;
use crate::limits::memory::{Memory, MemoryLimit};
use crate::limits::space;
use crate::member::backups::{PendingBackups, open_witness};
use crate::member::build::{Built, build};
use crate::member::deployment::Deployment;
use crate::member::error::StartError;
use crate::member::open_ports::OpenPorts;
use crate::member::pause::Pause;
use crate::member::root_user::{PasswordFile, RootUser};
use crate::member::spec::MemberSpec;
use crate::member::workers::{self, WorkerThreads};
use crate::migration::etcd_data;
use crate::migration::relay::is_suspended;
use crate::net::certificates::MemberTls;
use crate::net::sockets::{BoundUrls, Sockets, advertised, listen};
use crate::storage::dirs::Dirs;
use crate::tasks::corruption::{self, ChecksDone};
use crate::tasks::{attributes, auto_compaction, near_quota};
use crate::telemetry::metrics::{
    Metrics, MetricsThread, Pages, Sources, follow_leaders, observe_disk,
};
#[cfg(feature = "traces")]
use crate::telemetry::traces::Exporter;

/// Interval at which the limits of the process's control group are read. They can change while it runs.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Running {
    /// Opens the ports and then the data, and lets peers and clients in.
    pub(super) async fn open(mut spec: MemberSpec) -> Result<(Running, Started), StartError> {
        // A mistake in the settings is refused before anything is written.
        spec.config.check_features()?;
        spec.config.check_role()?;
        spec.config.check_backup()?;
        spec.config.external.check(&spec.config.security)?;
        let deployment = Deployment::of(&spec)?;
        let backups = PendingBackups::of(&spec)?;
        open_witness(&mut spec)?;
        let password_file = PasswordFile::open(&spec.config.auth)?;
        let (metrics, registry) = Metrics::new();
        metrics.features.show(&spec.config.maintenance.corruption_checks);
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
        let opening = async {
            import(&spec, &disk, &dirs, &tls).await.map_err(etcd_data_error(&dirs))?;
            progress.measure(&*disk, (&dirs.wal, &dirs.member.join("checkpoint")));
            #[cfg(feature = "srv")]
            crate::member::srv_discovery::discover(&mut spec, &*disk, &dirs).await?;
            build(&spec, disk, &dirs, &sockets, &tls, metrics, memory_limit).await
        };
        let opened = opening.await;
        progress.finish();
        if opened.is_err() {
            ports.close_connections().await;
        }
        let built = opened?;
        // The start may have created the log's directory. If that existed, this member has its lock already.
        locks.extend(dirs.try_lock_log().unwrap_or_default());
        let components = built.components.clone();
        let starting =
            Running::start(&spec, built, locks, ports, metrics_thread, backups, sockets.peers);
        let mut running = starting.await?;
        deployment.apply(&running.member, &mut running.tasks);
        let started = running.serve(&components, spec.services, registry, sockets.urls);
        running.tasks.spawn(workers::reload_jwks(&components));
        if let Some(file) = password_file {
            let Components { config, member, authenticator, telemetry, .. } = components;
            let reset_at = config.auth.reset_root_password_at;
            let root = RootUser { file, reset_at, member, authenticator, doctor: telemetry.doctor };
            running.tasks.spawn(root.run());
        }
        Ok((running, started))
    }

    /// Starts the threads of a member whose data is open, and lets its peers in.
    async fn start(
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

    /// Lets clients and scrapes in, and starts the background tasks.
    fn serve(
        &mut self,
        components: &Components,
        host: HostServices,
        registry: Registry,
        urls: BoundUrls,
    ) -> Started {
        let Components { config, member, hub, resources, telemetry, maintenance, .. } = components;
        resources.memory.as_ref().inspect(|memory| memory.follow(member));
        let checks_done = Arc::<ChecksDone>::default();
        let pages = self.make_pages(components, registry, checks_done.clone());
        let context = Context::new(components.clone(), pages.clone(), self.ports.closing());
        self.ports.open_gates(&Arc::new(context), host);
        self.spawn_background_tasks(components, checks_done.clone());
        self.spawn_on_metrics_thread(telemetry, resources);
        let ready =
            self.publish(config.clone(), maintenance.transport.clone(), urls.clients.clone());
        let core = Handle::current();
        let pause = Pause::new(vec![(core.clone(), 1), self.ports.runtime()]);
        let member = member.clone();
        Started { urls, member, hub: hub.clone(), ready, core, checks_done, pages, pause }
    }

    /// Starts the background tasks: the catalog's index, auto-compaction, disk and quota checks, corruption checks.
    fn spawn_background_tasks(&mut self, components: &Components, checks_done: Arc<ChecksDone>) {
        let Components { config, clock, resources, telemetry, maintenance, .. } =
            components.clone();
        let Maintenance { transport, revision_times, scrubber, eraser, usage_log, .. } =
            maintenance;
        let space = resources.space;
        let member = || self.member.clone();
        if let Some(busy_poll) = &resources.busy_poll {
            self.tasks.spawn(busy_poll.clone().keep_awake());
            // Of several threads, one that sleeps watches the sockets, so another one would poll in vain.
            if let (clients, 1) = self.ports.runtime() {
                self.tasks.spawn_on(busy_poll.clone().keep_awake(), &clients);
            }
        }
        let indexed_revision = telemetry.metrics.catalog.indexed_revision.clone();
        self.tasks.spawn(revision_times.clone().run(member(), indexed_revision));
        let policy = config.maintenance.auto_compaction;
        if let Some(quota_bytes) =
            space.quota_bytes().filter(|_| config.maintenance.compact_near_quota)
        {
            self.tasks.spawn(near_quota::run(member(), clock.clone(), quota_bytes, is_suspended));
        }
        self.tasks.spawn(auto_compaction::run(
            member(),
            revision_times,
            clock,
            maintenance.has_custom_clock,
            policy,
            is_suspended,
        ));
        self.tasks.spawn(space::watch(member(), space, config.storage.auto_disarm));
        self.tasks.spawn(scrubber.run());
        self.tasks.spawn(eraser.run(config.maintenance.erase_interval));
        self.tasks.spawn(usage_log.run());
        self.tasks.spawn(telemetry.doctor.run());
        let checks = config.maintenance.corruption_checks;
        self.tasks.spawn(corruption::watch(member(), transport, checks, checks_done));
    }

    /// Starts the tasks that must not run beside consensus: the export of traces, and checks of the control group.
    #[cfg_attr(not(feature = "traces"), expect(unused_variables))]
    fn spawn_on_metrics_thread(&mut self, telemetry: &Telemetry, resources: &Resources) {
        #[cfg(feature = "traces")]
        if let Some(tracer) = &telemetry.tracer {
            let (exporter, exporting) = Exporter::new(tracer.clone());
            self.metrics.spawn(exporting);
            self.exporter = Some(exporter);
        }
        let Resources { memory, busy_poll, .. } = resources.clone();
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

    /// Starts the task that renders pages of metrics until the member closes, and the one that counts leader changes.
    fn make_pages(
        &mut self,
        components: &Components,
        registry: Registry,
        checks_done: Arc<ChecksDone>,
    ) -> Pages {
        let Components { member, hub, resources, telemetry, maintenance, .. } = components.clone();
        let Resources { pool, memory, space, .. } = resources;
        let scrubber = maintenance.scrubber;
        let changes = telemetry.metrics.events.leader_changes.clone();
        self.tasks.spawn(follow_leaders(member.watch_status(), changes));
        let sources = Sources { member, hub, pool, memory, space, checks_done, scrubber };
        let (pages, renderer) = Pages::new(telemetry.metrics, registry, sources);
        self.metrics.spawn(renderer.run(self.ports.closing()));
        pages
    }

    /// Publishes the member's name and client URLs. The result becomes true when that is done.
    fn publish(
        &mut self,
        config: Arc<MemberConfig>,
        transport: Arc<PeerTransport>,
        endpoints: Vec<String>,
    ) -> watch::Receiver<bool> {
        let (ready, is_ready) = watch::channel(false);
        let member = self.member.clone();
        let client_urls = advertised(&config.network.advertise_client_urls, &endpoints);
        self.tasks.spawn(async move {
            // Declared before publishing, or the autopilot could promote the observer as an ordinary learner.
            if config.role.is_observer {
                attributes::declare_observer(&member).await;
            }
            let is_foreign = || transport.is_foreign();
            if attributes::publish(member.clone(), is_foreign, config.name.clone(), client_urls)
                .await
            {
                while member.is_restoring() {
                    sleep(config.raft.heartbeat_interval).await;
                }
                info!(?endpoints, "ready to serve client requests");
                ready.send_replace(true);
            }
        });
        is_ready
    }
}

/// A member that answers its peers.
struct PeerService {
    member: CoreMember,
    doctor: Arc<Doctor>,
    credentials: Option<Arc<JoinCredentials>>,
}

impl Host for PeerService {
    async fn serve(&self, channel: Channel, from: MemberId, tx: PeerTx, rx: PeerRx) {
        match channel {
            Channel::Hash => {
                let report = |request| self.doctor.answer(request);
                corruption::answer(&self.member, from, (tx, rx), report).await
            }
            _ => peer::serve(&self.member, channel, from, tx, rx).await,
        }
    }

    async fn members(&self) -> DiscoverReply {
        self.member.discovery_reply().await
    }

    fn join_credentials(&self) -> Option<&JoinCredentials> {
        self.credentials.as_deref()
    }

    async fn join(&self, request: Newcomer) -> JoinReply {
        self.member.answer_joining_member(request).await
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.member.has_removed(member)
    }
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

/// The error of a data directory that an etcd has left.
fn etcd_data_error(dirs: &Dirs) -> impl Fn(etcd_data::ImportError) -> StartError {
    |error| StartError::EtcdData { path: dirs.data.clone(), source: error.into() }
}
