//! Metrics of the allocator and the memory limits. They exist only if the member manages the process's memory.

use std::time::Duration;

use kvorum_heap::Policy;
use kvorum_metrics::{Counter, Family, FloatGauge, Gauge, Kind, Registry};

use crate::limits::memory::{Memory, PurgeStats, State};

/// The metrics.
pub(super) struct Heap {
    bytes: Bytes,
    background_threads: Gauge,
    arenas: Gauge,
    arena_limit: Gauge,
    thread_cache_bytes_max: Gauge,
    dirty_decay_seconds: FloatGauge,
    muzzy_decay_seconds: FloatGauge,
    profiling: Gauge,
    policy: Family<Gauge>,
    quiet_purge_seconds: FloatGauge,
    limits: Limits,
    purges: Purges,
}

/// The limits on the memory of the process, and the requests that they have let pass or refused.
struct Limits {
    soft_bytes: Gauge,
    hard_bytes: Gauge,
    at_hard_limit: Gauge,
    promised_bytes: Gauge,
    client_bytes: Gauge,
    granted: Counter,
    refused: Counter,
}

/// Purges of freed pages.
struct Purges {
    by_reason: Family<Counter>,
    failed: Counter,
    returned_bytes: Counter,
}

/// Byte gauges of the allocator.
struct Bytes {
    allocated: Gauge,
    active: Gauge,
    metadata: Gauge,
    resident: Gauge,
    mapped: Gauge,
    retained: Gauge,
    purgeable: Gauge,
}

impl Heap {
    pub(super) fn new(registry: &mut Registry) -> Heap {
        let bytes = Bytes::new(registry);
        let mut float = |name, help| registry.float(Kind::Gauge, name, help);
        let dirty_decay_seconds = float(
            "kvorum_heap_dirty_decay_seconds",
            "Time in seconds for which the allocator keeps freed pages",
        );
        let muzzy_decay_seconds = float(
            "kvorum_heap_muzzy_decay_seconds",
            "Time in seconds from the end of the dirty decay until freed pages are returned to the system",
        );
        let quiet_purge_seconds = float(
            "kvorum_heap_quiet_purge_seconds",
            "Time in seconds without requests after which freed pages are purged; 0 if they are not",
        );
        let policy = registry.gauges(
            "kvorum_heap_policy",
            "1 for the allocator policy in force",
            &["policy"],
            3,
        );
        let (limits, purges) = (Limits::new(registry), Purges::new(registry));
        let mut gauge = |name, help| registry.gauge(name, help);
        let background_threads = gauge(
            "kvorum_heap_background_threads",
            "Background threads of the allocator, which return freed pages to the system",
        );
        let arenas = gauge("kvorum_heap_arenas", "Arenas of the allocator in use");
        let arena_limit = gauge(
            "kvorum_heap_arena_limit",
            "Limit on arenas of the allocator; 0 if each thread has its own",
        );
        let thread_cache_bytes_max = gauge(
            "kvorum_heap_thread_cache_bytes_max",
            "Size in bytes up to which threads cache freed allocations; 0 if they cache none",
        );
        let profiling =
            gauge("kvorum_heap_profiling", "1 while allocations are sampled for heap profiles");
        Heap {
            bytes,
            background_threads,
            arenas,
            arena_limit,
            thread_cache_bytes_max,
            dirty_decay_seconds,
            muzzy_decay_seconds,
            profiling,
            policy,
            quiet_purge_seconds,
            limits,
            purges,
        }
    }

    /// Updates the metrics. If the allocator does not respond, they keep their values.
    pub(super) fn update(&self, memory: &Memory) {
        let Ok(state) = memory.state() else { return };
        self.bytes.update(&state);
        let State { effective, readings, memory_limit, purges, .. } = &state;
        self.background_threads.set(readings.background_thread_count);
        self.arenas.set(readings.arenas.len());
        self.arena_limit.set(readings.arena_limit);
        self.thread_cache_bytes_max.set(readings.thread_cache_bytes_max);
        self.dirty_decay_seconds.set(seconds(readings.dirty_decay_ms));
        self.muzzy_decay_seconds.set(seconds(readings.muzzy_decay_ms));
        self.profiling.set(readings.profiling.active);
        for policy in Policy::ALL {
            self.policy.with(&[policy.name()]).set(policy == effective.policy);
        }
        self.quiet_purge_seconds.set(effective.quiet_purge.map_or(0.0, |time| time.as_secs_f64()));
        self.limits.soft_bytes.set(effective.soft_limit_bytes.unwrap_or(0));
        self.limits.hard_bytes.set(effective.hard_limit_bytes.unwrap_or(0));
        self.limits.at_hard_limit.set(memory_limit.is_refusing);
        self.limits.promised_bytes.set(memory_limit.promised_bytes);
        self.limits.client_bytes.set(memory_limit.held_bytes);
        self.limits.granted.raise_to(memory_limit.granted_count);
        self.limits.refused.raise_to(memory_limit.refused_count);
        self.purges.update(purges);
    }
}

impl Limits {
    fn new(registry: &mut Registry) -> Limits {
        let mut gauge = |name, help| registry.gauge(name, help);
        let soft_bytes = gauge(
            "kvorum_heap_soft_limit_bytes",
            "Soft limit on the memory of the process, beyond which freed pages are purged; 0 if there is none",
        );
        let hard_bytes = gauge(
            "kvorum_heap_hard_limit_bytes",
            "Hard limit on the memory of the process, at which large requests are refused; 0 if there is none",
        );
        let at_hard_limit = gauge(
            "kvorum_heap_at_hard_limit",
            "1 while large requests are refused because memory is at its hard limit",
        );
        let promised_bytes =
            gauge("kvorum_heap_promised_bytes", "Bytes reserved by requests and not allocated yet");
        let client_bytes =
            gauge("kvorum_heap_client_bytes", "Bytes charged to the connections of clients");
        let granted =
            registry.counter("kvorum_heap_granted_total", "Requests that reserved memory");
        let refused = registry.counter(
            "kvorum_heap_refused_total",
            "Requests refused because memory was at its hard limit",
        );
        Limits {
            soft_bytes,
            hard_bytes,
            at_hard_limit,
            promised_bytes,
            client_bytes,
            granted,
            refused,
        }
    }
}

impl Purges {
    fn new(registry: &mut Registry) -> Purges {
        Purges {
            by_reason: registry.counters(
                "kvorum_heap_purges_total",
                "Purges of freed pages, by reason",
                &["reason"],
                4,
            ),
            failed: registry
                .counter("kvorum_heap_purges_failed_total", "Purges of freed pages that failed"),
            returned_bytes: registry.counter(
                "kvorum_heap_purged_bytes_total",
                "Bytes returned to the system by purges",
            ),
        }
    }

    fn update(&self, purges: &PurgeStats) {
        let reasons = [
            ("quiet", purges.quiet),
            ("soft_limit", purges.soft_limit),
            ("hard_limit", purges.hard_limit),
            ("asked_for", purges.asked_for),
        ];
        for (reason, count) in reasons {
            self.by_reason.with(&[reason]).raise_to(count);
        }
        self.failed.raise_to(purges.failed);
        self.returned_bytes.raise_to(purges.given_back_bytes);
    }
}

impl Bytes {
    fn new(registry: &mut Registry) -> Bytes {
        let mut gauge = |name, help| registry.gauge(name, help);
        Bytes {
            allocated: gauge(
                "kvorum_heap_allocated_bytes",
                "Bytes allocated by the program and not freed",
            ),
            active: gauge("kvorum_heap_active_bytes", "Bytes of pages that hold allocations"),
            metadata: gauge("kvorum_heap_metadata_bytes", "Bytes of the allocator's metadata"),
            resident: gauge(
                "kvorum_heap_resident_bytes",
                "Bytes of the allocator's pages in memory, those kept for reuse included",
            ),
            mapped: gauge(
                "kvorum_heap_mapped_bytes",
                "Bytes of address space in use by the allocator",
            ),
            retained: gauge(
                "kvorum_heap_retained_bytes",
                "Bytes of address space kept after their pages were returned to the system",
            ),
            purgeable: gauge(
                "kvorum_heap_purgeable_bytes",
                "Bytes of freed pages that a purge would return to the system",
            ),
        }
    }

    fn update(&self, state: &State) {
        let readings = &state.readings;
        self.allocated.set(readings.allocated_bytes);
        self.active.set(readings.active_bytes);
        self.metadata.set(readings.metadata_bytes);
        self.resident.set(readings.resident_bytes);
        self.mapped.set(readings.mapped_bytes);
        self.retained.set(readings.retained_bytes);
        self.purgeable.set(readings.purgeable_bytes());
    }
}

/// Converts a decay time. A negative value means for ever, and stays negative.
fn seconds(milliseconds: i64) -> f64 {
    let time = Duration::from_millis(milliseconds.unsigned_abs()).as_secs_f64();
    if milliseconds < 0 { -time } else { time }
}
