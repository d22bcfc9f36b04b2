//! Metrics of the uploads to a backup location.

use kvorum_metrics::{Counter, Gauge, Registry};

/// They stay 0 without `--backup-url`.
pub(crate) struct BackupMetrics {
    pub(crate) is_configured: Gauge,
    pub(crate) is_uploader: Gauge,
    pub(crate) saved_revision: Gauge,
    pub(crate) restorable_revision: Gauge,
    pub(crate) age_seconds: Gauge,
    pub(crate) has_conflict: Gauge,
    pub(crate) sent_bytes: Counter,
    pub(crate) fulls: Counter,
    pub(crate) gaps: Counter,
    pub(crate) failures: Counter,
}

impl BackupMetrics {
    pub(super) fn new(registry: &mut Registry) -> BackupMetrics {
        BackupMetrics {
            is_configured: registry
                .gauge("kvorum_backup_configured", "1 if this member has a backup location"),
            is_uploader: registry
                .gauge("kvorum_backup_uploader", "1 while this member uploads the backups"),
            saved_revision: registry.gauge(
                "kvorum_backup_saved_revision",
                "The newest revision that this member has found or made restorable",
            ),
            restorable_revision: registry.gauge(
                "kvorum_backup_restorable_revision",
                "The newest revision that was seen to be restorable, by whichever member uploads; 0 if none was",
            ),
            age_seconds: registry.gauge(
                "kvorum_backup_age_seconds",
                "Time since the location was last seen to hold the current state, or since the start",
            ),
            has_conflict: registry.gauge(
                "kvorum_backup_timeline_conflict",
                "1 on the uploader if its timeline is not current, or a related timeline makes the location ambiguous",
            ),
            sent_bytes: registry.counter(
                "kvorum_backup_sent_bytes_total",
                "Bytes of changes and full backups that this member has uploaded",
            ),
            fulls: registry
                .counter("kvorum_backup_fulls_total", "Full backups that this member has uploaded"),
            gaps: registry.counter(
                "kvorum_backup_gaps_total",
                "Chains of backups that this member could not continue",
            ),
            failures: registry.counter(
                "kvorum_backup_failures_total",
                "Checks, uploads, merges and deletions in the location that have failed",
            ),
        }
    }
}
