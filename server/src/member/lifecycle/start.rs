//! The start of a member: locks, ports, data, threads, background tasks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_metrics::Registry;
use kvorum_peer::Acceptor;
use kvorum_peer::socket::BoundListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use super::peer_service::PeerService;
use super::{Running, Started};
use crate::api::components::Components;
use crate::api::grpc::{Context, Watches};
use crate::api::relay::is_suspended;
use crate::limits::descriptors::Descriptors;
use crate::limits::memory::{Memory, MemoryLimit, MemoryMonitor};
use crate::limits::space;
use crate::member::backups::PendingBackups;
use crate::member::build::{Built, build};
use crate::member::dirs::Dirs;
use crate::member::error::StartError;
use crate::member::etcd_data;
use crate::member::open_ports::OpenPorts;
use crate::member::pause::Pause;
use crate::member::root_user::RootPassword;
use crate::member::spec::MemberSpec;
use crate::member::workers::WorkerThreads;
use crate::net::certificates::MemberTls;
use crate::net::sockets::{Sockets, advertised, listen};
use crate::tasks::{attributes, auto_compaction, corruption, near_quota, observer};
use crate::telemetry::metrics::{
    Metrics, MetricsThread, ObservedDisk, Pages, Sources, follow_leaders,
};
#[cfg(feature = "traces")]
use crate::telemetry::traces::Exporter;

/// Interval at which the limits of the process's control group are read. They can change while it runs.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Running {
    #[cfg_attr(not(feature = "srv"), expect(unused_mut))]
    pub(super) async fn open(mut spec: MemberSpec) -> Result<(Running, Started), StartError> {
        spec.config.check_features()?;
        spec.config.check_role()?;
        spec.config.check_backup()?;
        let backups = PendingBackups::of(&spec)?;
        let root_password = RootPassword::read(&spec.config.auth)?;
        let (metrics, registry) = Metrics::new();
        metrics.features.show(&spec.config.maintenance.corruption_checks);
        let (dirs, progress) = (Dirs::of(&spec.config), spec.progress.clone());
        let descriptors = Descriptors::of_process();
        let disk = spec.open_counted_disk(&descriptors);
        let disk = ObservedDisk::observe(disk, &dirs.wal, metrics.clone(), progress.clone());
        etcd_data::refuse_unfinished(&*disk, &dirs.data).map_err(etcd_data_error(&dirs))?;
        // The data of an etcd is refused before anything is written beside it, and before the ports are opened, which that
        // etcd may still use. A conversion takes long, so clients wait for it at the ports.
        if !spec.config.bootstrap.import_etcd_data {
            etcd_data::refuse(&spec.config, &disk, &dirs.wal).map_err(etcd_data_error(&dirs))?;
        }
        let locks = dirs.lock(&*disk).await?;
        spec.config.security.check(&spec.config.network, &spec.config.gateway)?;
        let tls = MemberTls::load(&spec.config, !spec.sockets.clients.is_empty())?;
        let mut sockets = Sockets::bind(&spec.config, &spec.sockets, &tls)?;
        let (prefix, logs) = (spec.thread_name_prefix.clone(), spec.logs.clone());
        let metrics_thread = MetricsThread::start(&prefix, &logs).map_err(StartError::Thread)?;
        metrics_thread.spawn(tls.clone().watch(metrics.events.certificate_days.clone()));
        metrics_thread.spawn(progress.clone().report());
        let memory_limit = MemoryLimit::new(metrics.limits.clone());
        let mut ports =
            OpenPorts::open(&spec, &memory_limit, &descriptors, &metrics_thread, &mut sockets)?;
        let opening = async {
            progress.measure_etcd(&*disk, &dirs.data);
            etcd_data::take_over(&spec.config, &disk, &dirs.wal).map_err(etcd_data_error(&dirs))?;
            progress.measure(&*disk, (&dirs.wal, &dirs.member.join("checkpoint")));
            #[cfg(feature = "srv")]
            crate::member::srv_discovery::discover(&mut spec, &*disk, &dirs).await?;
            build(spec, disk, &dirs, (&sockets, &tls), (metrics, memory_limit)).await
        };
        let opened = opening.await;
        progress.finish();
        match opened {
            Ok(Built { components, watches, workers, memory_monitor }) => {
                let threads = WorkerThreads::start(workers, &prefix, &logs, locks);
                let (member, authenticator) =
                    (components.member.clone(), components.authenticator.clone());
                let (built, metrics) =
                    ((components, watches, memory_monitor), (metrics_thread, registry));
                let (mut running, started) =
                    Running::start_serving(built, threads, (sockets, ports), metrics, backups)
                        .await?;
                if let Some(password) = root_password {
                    running.tasks.spawn(password.keep_enabled(member, authenticator));
                }
                Ok((running, started))
            }
            Err(error) => {
                ports.close_connections().await;
                Err(error)
            }
        }
    }

    /// Connects the components of a member whose data is open, and lets clients in.
    async fn start_serving(
        (components, watches, memory_monitor): (Components, Watches, Option<MemoryMonitor>),
        (workers, all_started): (WorkerThreads, io::Result<()>),
        (sockets, ports): (Sockets, OpenPorts),
        (metrics, registry): (MetricsThread, Registry),
        backups: Option<PendingBackups>,
    ) -> Result<(Running, Started), StartError> {
        let (ready_sender, ready) = watch::channel(false);
        let mut running = Running {
            tasks: JoinSet::new(),
            ports,
            member: components.member.clone(),
            watches,
            timeline: components.timeline.clone(),
            workers,
            ready,
            endpoints: sockets.client_urls,
            peer_urls: sockets.peer_urls,
            metrics_urls: sockets.metrics_urls,
            http_urls: sockets.http_urls,
            checks_done: components.checks_done.clone(),
            _memory_monitor: memory_monitor,
            #[cfg(feature = "traces")]
            exporter: None,
            backups: None,
            metrics,
            pending_writes: components.metrics.events.proposals_pending.clone(),
            time_scale: components.config.raft.election_timeout.as_secs_f64().max(1.0),
        };
        let all_started = all_started.and_then(|()| {
            running.backups =
                backups.map(|it| it.start(&components, &mut running.tasks)).transpose()?;
            Ok(())
        });
        let opened = match all_started {
            Ok(()) => running.accept_peers(&components, sockets.peers).await,
            Err(error) => Err(StartError::Thread(error)),
        };
        if let Err(error) = opened {
            running.watches.stop();
            running.member.shutdown().await;
            running.ports.close_connections().await;
            return Err(error);
        }
        let pages = running.serve(&components, registry);
        running.spawn_background_tasks(&components);
        running.spawn_on_metrics_thread(&components);
        let advertised =
            advertised(&components.config.network.advertise_client_urls, &running.endpoints);
        running.publish(&components, advertised, ready_sender);
        let started = running.started(pages);
        Ok((running, started))
    }

    fn started(&self, pages: Pages) -> Started {
        Started {
            endpoints: self.endpoints.clone(),
            peer_urls: self.peer_urls.clone(),
            metrics_urls: self.metrics_urls.clone(),
            http_urls: self.http_urls.clone(),
            member: self.member.clone(),
            hub: self.watches.hub(),
            ready: self.ready.clone(),
            core: Handle::current(),
            checks_done: self.checks_done.clone(),
            pages,
            pause: Pause::new(vec![(Handle::current(), 1), self.ports.runtime()]),
        }
    }

    /// Starts the background tasks: the catalog's index, auto-compaction, disk and quota checks, corruption checks.
    fn spawn_background_tasks(&mut self, components: &Components) {
        let Components { config, clock, space, transport, timeline, .. } = components.clone();
        let member = || self.member.clone();
        if let Some(busy_poll) = &components.busy_poll {
            self.tasks.spawn(busy_poll.clone().keep_awake());
            // Of several threads, one that sleeps watches the sockets, so another one would poll in vain.
            if let (clients, 1) = self.ports.runtime() {
                self.tasks.spawn_on(busy_poll.clone().keep_awake(), &clients);
            }
        }
        self.tasks.spawn(components.compaction_hashes.clone().run(member()));
        let indexed_revision = components.metrics.catalog.indexed_revision.clone();
        self.tasks.spawn(timeline.clone().run(member(), indexed_revision));
        let policy = config.maintenance.auto_compaction;
        if let Some(quota_bytes) =
            space.quota_bytes().filter(|_| config.maintenance.compact_near_quota)
        {
            self.tasks.spawn(near_quota::run(member(), clock.clone(), quota_bytes, is_suspended));
        }
        self.tasks.spawn(auto_compaction::run(member(), timeline, clock, policy, is_suspended));
        self.tasks.spawn(space::watch(member(), space, config.storage.auto_disarm));
        self.tasks.spawn(components.scrubber.clone().run());
        self.tasks.spawn(components.eraser.clone().run(config.maintenance.erase_interval));
        self.tasks.spawn(components.usage_log.clone().run());
        self.tasks.spawn(components.doctor.clone().run());
        self.tasks.spawn(corruption::watch(
            member(),
            transport,
            config.maintenance.corruption_checks,
            self.checks_done.clone(),
        ));
    }

    /// Starts the tasks that must not run beside consensus: the export of traces, and checks of the control group.
    fn spawn_on_metrics_thread(&mut self, components: &Components) {
        #[cfg(feature = "traces")]
        if let Some(tracer) = &components.tracer {
            let (exporter, exporting) = Exporter::new(tracer.clone());
            self.metrics.spawn(exporting);
            self.exporter = Some(exporter);
        }
        let (memory, busy_poll) = (components.memory.clone(), components.busy_poll.clone());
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

    async fn accept_peers(
        &mut self,
        components: &Components,
        bound: Vec<BoundListener>,
    ) -> Result<(), StartError> {
        let (transport, checks) =
            (&components.transport, components.config.maintenance.corruption_checks);
        let service = PeerService {
            member: self.member.clone(),
            doctor: components.doctor.clone(),
            credentials: components.join_credentials.clone(),
        };
        let handshakes_max = Descriptors::of_process().peer_handshakes_max();
        let acceptor = Acceptor::with_handshakes_max(transport.clone(), service, handshakes_max);
        let acceptor = Arc::new(acceptor);
        for bound in bound {
            let (acceptor, listener) = (acceptor.clone(), listen(bound)?);
            self.tasks.spawn(async move { acceptor.run(listener).await });
        }
        if checks.at_start {
            let checked = corruption::check_at_start(&self.member, transport).await;
            checked.map_err(|others| {
                let others: Vec<String> = others.iter().map(ToString::to_string).collect();
                StartError::Corrupt { others: others.join(", ") }
            })?;
        }
        Ok(())
    }

    /// Lets clients and scrapes in. Returns the metrics page.
    fn serve(&mut self, components: &Components, registry: Registry) -> Pages {
        components.memory.as_ref().inspect(|memory| memory.follow(&self.member));
        let pages = self.make_pages(components, registry);
        let closing = self.ports.closing();
        let context = Context::new(components.clone(), pages.clone(), Handle::current(), closing);
        self.ports.open_gates(&Arc::new(context));
        pages
    }

    /// Starts the task that renders pages of metrics until the member closes, and the one that counts leader changes.
    fn make_pages(&mut self, components: &Components, registry: Registry) -> Pages {
        let Components { member, hub, pool, memory, space, metrics, checks_done, scrubber, .. } =
            components.clone();
        let changes = metrics.events.leader_changes.clone();
        self.tasks.spawn(follow_leaders(member.watch_status(), changes));
        let sources = Sources { member, hub, pool, memory, space, checks_done, scrubber };
        let (pages, renderer) = Pages::new(metrics, registry, sources);
        self.metrics.spawn(renderer.run(self.ports.closing()));
        pages
    }

    fn publish(
        &mut self,
        components: &Components,
        client_urls: Vec<String>,
        ready: watch::Sender<bool>,
    ) {
        let (member, endpoints) = (self.member.clone(), self.endpoints.clone());
        let (transport, config) = (components.transport.clone(), components.config.clone());
        self.tasks.spawn(async move {
            // The autopilot promotes a learner once it has published itself.
            if config.role.is_observer {
                observer::declare(&member).await;
            }
            if attributes::publish(
                member,
                || transport.is_foreign(),
                config.name.clone(),
                client_urls,
            )
            .await
            {
                info!(?endpoints, "ready to serve client requests");
                ready.send_replace(true);
            }
        });
    }
}

/// The error of a data directory that an etcd has left.
fn etcd_data_error(dirs: &Dirs) -> impl Fn(etcd_data::ImportError) -> StartError {
    |error| StartError::DataDir { path: dirs.data.clone(), source: io::Error::other(error) }
}
