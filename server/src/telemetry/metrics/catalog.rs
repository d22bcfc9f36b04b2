//! Metrics of the catalog.

use kvorum_metrics::{Counter, Gauge, Registry};

/// Metrics of the member's catalog. They stay 0 if it has none.
pub(crate) struct CatalogMetrics {
    pub(crate) indexed_revision: Gauge,
    pub(crate) discards: Counter,
}

impl CatalogMetrics {
    pub(super) fn new(registry: &mut Registry) -> CatalogMetrics {
        CatalogMetrics {
            indexed_revision: registry.gauge(
                "kvorum_catalog_indexed_revision",
                "The last revision whose time is indexed in the catalog",
            ),
            discards: registry.counter(
                "kvorum_catalog_discards_total",
                "Catalogs that were deleted to be rebuilt, because they failed or did not match the store",
            ),
        }
    }
}
