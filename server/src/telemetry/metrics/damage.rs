//! Metrics of damaged records, and of the scrubber that looks for them.

use kvorum_metrics::{Counter, Gauge, Registry};
use kvorum_peer::CoreMember;

use crate::tasks::scrubber::ScrubStats;

pub(super) struct Damage {
    found: Gauge,
    mended: Gauge,
    unmended: Gauge,
    lost: Gauge,
    scrubbed_bytes: Counter,
    scrubbed_at: Gauge,
}

impl Damage {
    pub(super) fn new(registry: &mut Registry) -> Damage {
        Damage {
            found: registry.gauge(
                "kvorum_store_damaged_records",
                "Damaged records found since the start or the last snapshot from another member",
            ),
            mended: registry.gauge("kvorum_store_mended_records", "Damaged records that were mended since the start or the last snapshot from another member"),
            unmended: registry.gauge(
                "kvorum_store_unmended_records",
                "Damaged records that are needed and not mended, lost ones included",
            ),
            lost: registry
                .gauge("kvorum_store_lost_records", "Damaged records of which no member has a copy"),
            scrubbed_bytes: registry
                .counter("kvorum_scrub_bytes_total", "Bytes of segments that the scrubber has verified"),
            scrubbed_at: registry.gauge(
                "kvorum_scrub_last_timestamp_seconds",
                "End of the last pass over all files, in seconds since the Unix epoch; 0 if none is known",
            ),
        }
    }

    pub(super) fn update(&self, member: &CoreMember, scrubs: ScrubStats) {
        let counts = member.reader().store().damage_counts();
        self.found.set(counts.found);
        self.mended.set(counts.mended);
        self.unmended.set(counts.unmended);
        self.lost.set(member.repairs().lost_count());
        self.scrubbed_bytes.raise_to(scrubs.checked_bytes);
        self.scrubbed_at.set(scrubs.ended_at);
    }
}
