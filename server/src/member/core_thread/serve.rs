//! The last step of a start: lets clients in, and spawns the background tasks.

use std::sync::Arc;
use std::time::Duration;

use kvorum_metrics::Registry;
use kvorum_peer::PeerTransport;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

use super::{Running, Started};
use crate::api::components::{Components, Maintenance, Resources, Telemetry};
use crate::api::grpc::Context;
use crate::api::host_services::HostServices;
use crate::config::MemberConfig;
use crate::limits::memory::Memory;
use crate::limits::space;
use crate::member::pause::Pause;
use crate::migration::relay::is_suspended;
use crate::net::sockets::{BoundUrls, advertised};
use crate::tasks::corruption::{self, ChecksDone};
use crate::tasks::{attributes, auto_compaction, near_quota};
use crate::telemetry::metrics::{Pages, Sources, follow_leaders};
#[cfg(feature = "traces")]
use crate::telemetry::traces::Exporter;

/// Interval at which the limits of the process's control group are read. They can change while it runs.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Running {
    /// Lets clients and scrapes in, and starts the background tasks.
    pub(super) fn serve(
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
