//! Gauges and counters for resources of the process: its buffers, memory, CPU time and file descriptors.

use kvorum_metrics::{Counter, Family, FloatGauge, Gauge, Kind, Registry};
use kvorum_pool::{BufferPool, CLASS_BYTES, ClassStats};

use super::process::ProcessStats;
use crate::telemetry::logging;

/// The pool of buffers.
pub(super) struct Pool {
    hits: Family<Counter>,
    misses: Family<Counter>,
    returned: Family<Counter>,
    dropped: Family<Counter>,
    held: Family<Gauge>,
    high_water: Family<Gauge>,
    held_max: Gauge,
    all_high_water: Gauge,
}

impl Pool {
    pub(super) fn new(registry: &mut Registry) -> Pool {
        // One series for each size class, and one for buffers without a class.
        let classes = CLASS_BYTES.len() + 1;
        let label = &["class_bytes"];
        let mut counters = |name, help| registry.counters(name, help, label, classes);
        let hits = counters("kvorum_pool_hits_total", "Buffers taken from the pool");
        let misses = counters(
            "kvorum_pool_misses_total",
            "Buffers allocated because the pool had none of that size class",
        );
        let returned =
            counters("kvorum_pool_returned_total", "Buffers returned to the pool after use");
        let dropped = counters(
            "kvorum_pool_dropped_total",
            "Buffers freed after use, because the pool was full or has no class of that size",
        );
        let mut gauges = |name, help| registry.gauges(name, help, label, classes);
        Pool {
            hits,
            misses,
            returned,
            dropped,
            held: gauges(
                "kvorum_pool_held_bytes",
                "Bytes of idle buffers in the pool, by size class",
            ),
            high_water: gauges(
                "kvorum_pool_held_bytes_high_water",
                "Highest number of idle bytes in the pool since the start, by size class",
            ),
            held_max: registry
                .gauge("kvorum_pool_held_bytes_max", "Limit on idle bytes in the buffer pool"),
            all_high_water: registry.gauge(
                "kvorum_pool_all_held_bytes_high_water",
                "Highest number of idle bytes in the buffer pool since the start",
            ),
        }
    }

    pub(super) fn update(&self, pool: &BufferPool) {
        let stats = pool.stats();
        for (bytes, class) in CLASS_BYTES.iter().zip(&stats.classes) {
            self.update_class(&bytes.to_string(), class);
        }
        self.update_class("none", &stats.classless);
        self.held_max.set(stats.bytes_held_max);
        self.all_high_water.set(stats.bytes_held_high_water);
    }

    fn update_class(&self, name: &str, class: &ClassStats) {
        self.hits.with(&[name]).raise_to(class.hits);
        self.misses.with(&[name]).raise_to(class.misses);
        self.returned.with(&[name]).raise_to(class.returned);
        self.dropped.with(&[name]).raise_to(class.dropped);
        self.held.with(&[name]).set(class.bytes_held);
        self.high_water.with(&[name]).set(class.bytes_held_high_water);
    }
}

/// The process, as the system describes it.
pub(super) struct Process {
    cpu_seconds: FloatGauge,
    start_seconds: FloatGauge,
    resident_bytes: Gauge,
    virtual_bytes: Gauge,
    virtual_bytes_max: FloatGauge,
    received_bytes: Counter,
    sent_bytes: Counter,
    log_lines_dropped: Counter,
    threads: Gauge,
    /// Under both of etcd's names, one for the process and one for the system.
    open_fds: [Gauge; 2],
    max_fds: [Gauge; 2],
}

impl Process {
    pub(super) fn new(registry: &mut Registry) -> Process {
        let mut float = |kind, name, help| registry.float(kind, name, help);
        let cpu_seconds = float(Kind::Counter, "process_cpu_seconds_total", "CPU time in seconds");
        let start_seconds = float(
            Kind::Gauge,
            "process_start_time_seconds",
            "Start time of the process in seconds since 1970",
        );
        let virtual_bytes_max = float(
            Kind::Gauge,
            "process_virtual_memory_max_bytes",
            "Limit on virtual memory in bytes; 2^64 if there is none",
        );
        let received_bytes = registry.counter(
            "process_network_receive_bytes_total",
            "Bytes that came over the network to this process's network namespace",
        );
        let sent_bytes = registry.counter(
            "process_network_transmit_bytes_total",
            "Bytes that left this process's network namespace",
        );
        let log_lines_dropped = registry.counter(
            "kvorum_log_lines_dropped_total",
            "Log lines that were dropped because their output was too slow or could not be written",
        );
        let mut gauge = |name, help| registry.gauge(name, help);
        Process {
            log_lines_dropped,
            cpu_seconds,
            start_seconds,
            virtual_bytes_max,
            received_bytes,
            sent_bytes,
            resident_bytes: gauge("process_resident_memory_bytes", "Resident memory in bytes"),
            virtual_bytes: gauge("process_virtual_memory_bytes", "Virtual memory in bytes"),
            threads: gauge("process_threads", "Threads of the process"),
            open_fds: [
                gauge("process_open_fds", "Open file descriptors"),
                gauge("os_fd_used", "Open file descriptors"),
            ],
            max_fds: [
                gauge("process_max_fds", "Limit on open file descriptors"),
                gauge("os_fd_limit", "Limit on open file descriptors"),
            ],
        }
    }

    pub(super) fn update(&self) {
        let read = ProcessStats::take();
        self.cpu_seconds.set(read.cpu_seconds);
        read.start_seconds.iter().for_each(|seconds| self.start_seconds.set(*seconds));
        self.virtual_bytes_max.set(read.virtual_bytes_max.map_or(2f64.powi(64), |max| max as f64));
        self.received_bytes.raise_to(read.received_bytes.unwrap_or_default());
        self.sent_bytes.raise_to(read.sent_bytes.unwrap_or_default());
        #[cfg(feature = "cli")]
        self.log_lines_dropped.raise_to(logging::dropped_lines());
        let pairs = [
            (&self.resident_bytes, read.resident_bytes),
            (&self.virtual_bytes, read.virtual_bytes),
            (&self.threads, read.threads),
        ];
        let ([used, used_too], [limit, limit_too]) = (&self.open_fds, &self.max_fds);
        let (open, max) = (read.open_fds, read.max_fds);
        let descriptors = [(used, open), (used_too, open), (limit, max), (limit_too, max)];
        for (gauge, value) in pairs.into_iter().chain(descriptors) {
            value.iter().for_each(|value| gauge.set(*value));
        }
    }
}
