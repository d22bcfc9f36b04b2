//! Metrics of infrequent operations and their durations.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_metrics::{Counter, Family, Gauge, Histogram, Registry, doubling};

use super::requests::Requests;

/// Maximum number of reasons for a failed promotion, which are error texts. There are a handful.
const REASONS_MAX: usize = 16;

/// Upper bound for recorded TTLs: half a year, which is above the last bucket of the histogram.
const TTL_SECONDS_MAX: u64 = 1 << 24;

/// Metrics of slow or infrequent operations.
pub(crate) struct Operations {
    /// Durations of key reads, from call to response: failed ones, then successful ones.
    ranges: [Histogram; 2],
    pub(crate) requests: Requests,
    pub(crate) hash: Histogram,
    pub(crate) hash_of_revision: Histogram,
    backup: Histogram,
    pub(crate) backed_up: Gauge,
    pub(crate) defragment: Histogram,
    pub(crate) defragmenting: Gauge,
    pub(crate) promoted: Counter,
    promotions_failed: Family<Counter>,
    pub(crate) renewed: Counter,
    ttls: Histogram,
}

impl Operations {
    pub(super) fn new(registry: &mut Registry) -> Operations {
        let ranges = registry.histograms(
            "etcd_server_range_duration_seconds",
            "Duration of reads of keys, by success",
            &["success"],
            (&doubling(0.0001, 20), 2),
        );
        let requests = Requests::new(registry);
        let mut histogram =
            |name, help, first, count| registry.histogram(name, help, &doubling(first, count));
        Operations {
            ranges: ["false", "true"].map(|success| ranges.with(&[success])),
            requests,
            hash: histogram(
                "etcd_mvcc_hash_duration_seconds",
                "Duration of hashes of the whole store",
                0.01,
                15,
            ),
            hash_of_revision: histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "Duration of hashes up to a revision",
                0.01,
                15,
            ),
            backup: histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "Duration of backups, with the download by the client",
                0.01,
                17,
            ),
            defragment: histogram(
                "etcd_disk_backend_defrag_duration_seconds",
                "Duration of defragmentations",
                0.1,
                13,
            ),
            ttls: histogram(
                "etcd_debugging_lease_ttl_total",
                "TTLs of leases that this member's clients were granted",
                1.0,
                24,
            ),
            backed_up: registry.gauge(
                "kvorum_backup_completed_timestamp_seconds",
                "Time at which a client or the backup location last had the whole state, in seconds since 1970; 0 if \
                 never since the start",
            ),
            defragmenting: registry
                .gauge("etcd_disk_defrag_inflight", "1 during a defragmentation"),
            promoted: registry.counter(
                "etcd_server_learner_promote_successes",
                "Successful promotions of learners requested from this member",
            ),
            promotions_failed: registry.counters(
                "etcd_server_learner_promote_failures",
                "Failed promotions of learners requested from this member, by reason",
                &["Reason"],
                REASONS_MAX,
            ),
            renewed: registry.counter(
                "etcd_debugging_lease_renewed_total",
                "Keep-alives of this member's clients that prolonged a lease",
            ),
        }
    }

    /// Records a read of keys that began at `since`.
    pub(crate) fn count_range(&self, since: Instant, succeeded: bool) {
        let took = since.elapsed();
        self.ranges[usize::from(succeeded)].observe(took);
        self.requests.count_range(took, succeeded);
    }

    /// Records a backup that began at `since`, and that its client has now.
    pub(crate) fn count_backup(&self, since: Instant) {
        self.backup.observe(since.elapsed());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.backed_up.set(now.as_secs());
    }

    /// Counts a failed promotion.
    pub(crate) fn count_promotion_failed(&self, reason: &str) {
        self.promotions_failed.with(&[reason]).increment();
    }

    /// Records the TTL of a new lease, in seconds.
    pub(crate) fn count_granted(&self, ttl: i64) {
        let seconds = u64::try_from(ttl).unwrap_or(0).min(TTL_SECONDS_MAX);
        self.ttls.observe(Duration::from_secs(seconds));
    }
}
