//! Metrics of damaged records, and of the scrubber that looks for them.

use kvorum_peer::CoreMember;

use super::sampled::Sampled;
use crate::tasks::scrubber::ScrubStats;

pub(super) fn sample(page: &mut Sampled, member: &CoreMember, scrubs: ScrubStats) {
    let counts = member.reader().store().damage_counts();
    page.gauge(
        "kvorum_store_damaged_records",
        "Damaged records found since the start or the last snapshot from another member",
    )
    .set(counts.found);
    page.gauge(
        "kvorum_store_mended_records",
        "Damaged records that were mended since the start or the last snapshot from another member",
    )
    .set(counts.mended);
    page.gauge(
        "kvorum_store_unmended_records",
        "Damaged records that are needed and not mended, lost ones included",
    )
    .set(counts.unmended);
    page.gauge("kvorum_store_lost_records", "Damaged records of which no member has a copy")
        .set(member.repairs().lost_count());
    page.counter("kvorum_scrub_bytes_total", "Bytes of segments that the scrubber has verified")
        .raise_to(scrubs.checked_bytes);
    page.gauge(
        "kvorum_scrub_last_timestamp_seconds",
        "End of the last pass over all files, in seconds since the Unix epoch; 0 if none is known",
    )
    .set(scrubs.ended_at);
}
