//! Metrics of the features of etcd that exist here.

use kvorum_metrics::{Family, Gauge, Registry};

use crate::config::CorruptionChecks;

/// Shows which features are enabled.
pub(crate) struct Features(Family<Gauge>);

impl Features {
    pub(super) fn new(registry: &mut Registry) -> Features {
        Features(registry.gauges(
            "etcd_server_feature_enabled",
            "1 if the feature is enabled",
            &["name", "stage"],
            8,
        ))
    }

    /// Shows the features as the member is configured. Leases always keep their remaining time.
    pub(crate) fn show(&self, checks: &CorruptionChecks) {
        let features = [
            ("CompactHashCheck", checks.compaction_interval.is_some()),
            ("InitialCorruptCheck", checks.at_start),
            ("LeaseCheckpoint", true),
            ("LeaseCheckpointPersist", true),
        ];
        for (name, is_enabled) in features {
            self.0.with(&[name, "ALPHA"]).set(is_enabled);
        }
    }
}
