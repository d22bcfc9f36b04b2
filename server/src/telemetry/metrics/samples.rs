//! Metrics whose values are read when a page is rendered.

use std::sync::Arc;

use kvorum_metrics::{Counter, Family, Registry};
use kvorum_peer::CoreMember;
use kvorum_pool::BufferPool;
use kvorum_watch::Hub;

use super::Metrics;
use super::alarms::Alarms;
use super::damage::Damage;
use super::heap::Heap;
use super::member::{Applied, Log, Raft, Store, Watches};
use super::peers::Peers;
use super::resources::{Pool, Process};
use crate::limits::memory::Memory;
use crate::limits::space::Space;
use crate::tasks::corruption::ChecksDone;
use crate::tasks::scrubber::Scrubber;

/// The components that the values are read from.
pub(crate) struct Sources {
    pub(crate) member: CoreMember,
    pub(crate) hub: Hub,
    pub(crate) pool: BufferPool,
    /// `None` if the embedding program owns the allocator.
    pub(crate) memory: Option<Memory>,
    pub(crate) space: Arc<Space>,
    pub(crate) checks_done: Arc<ChecksDone>,
    pub(crate) scrubber: Arc<Scrubber>,
}

/// The metrics.
pub(super) struct Samples {
    raft: Raft,
    peers: Peers,
    applied: Applied,
    store: Store,
    alarms: Alarms,
    damage: Damage,
    watches: Watches,
    log: Log,
    pool: Pool,
    heap: Option<Heap>,
    process: Process,
    snapshot_bytes: Counter,
    snapshot_sent_bytes: Counter,
    comparisons: Family<Counter>,
    overflowed: Counter,
}

impl Samples {
    pub(super) fn new(registry: &mut Registry, sources: &Sources) -> Samples {
        Samples {
            raft: Raft::new(registry),
            peers: Peers::new(registry),
            applied: Applied::new(registry),
            store: Store::new(registry),
            alarms: Alarms::new(registry),
            damage: Damage::new(registry),
            watches: Watches::new(registry),
            log: Log::new(registry),
            pool: Pool::new(registry),
            heap: sources.memory.is_some().then(|| Heap::new(registry)),
            process: Process::new(registry),
            snapshot_bytes: registry.counter(
                "kvorum_snapshot_bytes_total",
                "Bytes of snapshots sent to other members, before they were compressed",
            ),
            snapshot_sent_bytes: registry.counter(
                "kvorum_snapshot_sent_bytes_total",
                "Bytes of snapshots sent to other members, as they went over the network",
            ),
            comparisons: registry.counters(
                "kvorum_corruption_checks_total",
                "Comparisons by this leader that found equal data on all members",
                &["at"],
                2,
            ),
            overflowed: registry.counter(
                "kvorum_metrics_overflowed_total",
                "Lookups of series beyond the limit of their family, counted under the label value overflow",
            ),
        }
    }

    pub(super) fn update(&self, sources: &Sources, metrics: &Metrics) {
        self.raft.update(&sources.member.status(), &sources.space);
        self.raft.is_clock_skewed.set(sources.member.is_clock_skewed());
        self.raft.update_version(sources.member.reader().downgrade().is_some());
        self.peers.update(&sources.member);
        self.applied.update(sources.member.reader().counts(), sources.member.apply_stats());
        self.store.update(&sources.member);
        self.alarms.update(&sources.member);
        self.damage.update(&sources.member, sources.scrubber.stats());
        self.watches.update(&sources.hub);
        self.log.update(&sources.member);
        self.pool.update(&sources.pool);
        if let (Some(heap), Some(memory)) = (&self.heap, &sources.memory) {
            heap.update(memory);
        }
        self.process.update();
        let traffic = sources.member.snapshot_traffic();
        self.snapshot_bytes.raise_to(traffic.bytes);
        self.snapshot_sent_bytes.raise_to(traffic.sent_bytes);
        let checks = sources.checks_done.stats();
        self.comparisons.with(&["interval"]).raise_to(checks.checks);
        self.comparisons.with(&["compaction"]).raise_to(checks.compaction_checks);
        let overflowed = [
            metrics.calls.overflowed(),
            metrics.traffic.overflowed(),
            metrics.observed.overflowed(),
        ];
        self.overflowed.raise_to(overflowed.iter().sum());
    }
}
