//! Metrics of request durations, by request type.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use kvorum_metrics::{Family, Histogram, Registry, doubling};
use kvorum_proto::entry::CommandKind;

/// Maximum number of series. There are ten types, each with and without success.
const SERIES_MAX: usize = 32;

/// Durations of key reads, and of requests that go through the log.
pub(crate) struct Requests {
    range: Durations,
    put: Durations,
    delete_range: Durations,
    txn: Durations,
    read_only_txn: Durations,
    compaction: Durations,
    lease_grant: Durations,
    lease_revoke: Durations,
    alarm: Durations,
    downgrade: Durations,
}

/// Durations of one request type.
struct Durations {
    /// The type's name in etcd.
    name: &'static str,
    all: Family<Histogram>,
    /// Histograms for failure and success, created when first needed.
    ended: [OnceLock<Histogram>; 2],
}

impl Requests {
    pub(super) fn new(registry: &mut Registry) -> Requests {
        let all = registry.histograms(
            "etcd_server_request_duration_seconds",
            "Duration of requests, by type and success",
            &["type", "success"],
            (&doubling(0.001, 14), SERIES_MAX),
        );
        let of = |name| Durations { name, all: all.clone(), ended: [const { OnceLock::new() }; 2] };
        Requests {
            range: of("Range"),
            put: of("Put"),
            delete_range: of("DeleteRange"),
            txn: of("Txn"),
            read_only_txn: of("ReadonlyTxn"),
            compaction: of("Compaction"),
            lease_grant: of("LeaseGrant"),
            lease_revoke: of("LeaseRevoke"),
            alarm: of("Alarm"),
            downgrade: of("DowngradeInfoSet"),
        }
    }

    /// Records a read of keys.
    pub(super) fn count_range(&self, took: Duration, succeeded: bool) {
        self.range.count(took, succeeded);
    }

    /// Records a read-only transaction that began at `since`.
    pub(crate) fn count_read_only_txn(&self, since: Instant, succeeded: bool) {
        self.read_only_txn.count(since.elapsed(), succeeded);
    }

    /// Records a request that was proposed at `since` and has its result.
    pub(crate) fn count_proposed(&self, kind: CommandKind, since: Instant, succeeded: bool) {
        if let Some(durations) = self.proposed(kind) {
            durations.count(since.elapsed(), succeeded);
        }
    }

    /// The histograms of a command; `None` for commands that clients do not send.
    fn proposed(&self, kind: CommandKind) -> Option<&Durations> {
        Some(match kind {
            CommandKind::Put => &self.put,
            CommandKind::DeleteRange => &self.delete_range,
            CommandKind::Txn => &self.txn,
            CommandKind::Compaction => &self.compaction,
            CommandKind::LeaseGrant => &self.lease_grant,
            CommandKind::LeaseRevoke => &self.lease_revoke,
            CommandKind::Alarm => &self.alarm,
            CommandKind::Downgrade => &self.downgrade,
            _ => return None,
        })
    }
}

impl Durations {
    fn count(&self, took: Duration, succeeded: bool) {
        let resolve = || self.all.with(&[self.name, if succeeded { "true" } else { "false" }]);
        self.ended[usize::from(succeeded)].get_or_init(resolve).observe(took);
    }
}
