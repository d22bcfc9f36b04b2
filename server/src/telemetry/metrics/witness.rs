//! Metrics of the witness. They stay 0 without one.

use kvorum_peer::CoreMember;

use super::sampled::Sampled;

pub(super) fn sample(page: &mut Sampled, member: &CoreMember) {
    let state = member.witness().unwrap_or_default();
    page.gauge("kvorum_witness_has_vote", "1 if a witness votes beside the members")
        .set(u64::from(state.has_vote));
    page.gauge(
        "kvorum_witness_missing",
        "1 if this member has `--witness-url` and the number of voters is even, but no witness votes",
    )
    .set(u64::from(member.lacks_witness()));
    page.gauge(
        "kvorum_witness_held",
        "1 while this leader holds the witness, so that new writes are on only half of the voters' disks",
    )
    .set(u64::from(state.is_acknowledging));
    let is_unusable = (state.fault.is_some() || state.is_slow) && member.has_vote();
    page.gauge(
        "kvorum_witness_unusable",
        "1 if this voter's last check of the witness has failed, or was too slow for a vote",
    )
    .set(u64::from(is_unusable));
    page.counter("kvorum_witness_requests_total", "Requests to the witness's location")
        .raise_to(state.request_count);
}
