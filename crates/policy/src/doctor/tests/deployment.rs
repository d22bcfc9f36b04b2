//! Voters that share a failure domain.

use super::sample::{healthy, of, raft, report};

/// The evidence for members with a zone each, or `?`. Those beyond `voter_count` are learners.
fn shared(zones: &str, voter_count: usize) -> Vec<String> {
    let mut view = healthy(zones.len() as u64);
    for (member, zone) in zones.chars().enumerate() {
        report(&mut view, member).zone = (zone != '?').then(|| zone.into());
        raft(&mut view, member).voters[0].ids.truncate(voter_count);
    }
    let findings = of(&view).findings.into_iter();
    findings.filter(|it| it.kind == "voters-share-zone").map(|it| it.evidence).collect()
}

#[test]
fn a_zone_is_reported_if_the_other_voters_are_no_quorum() {
    assert_eq!(
        shared("aba", 3),
        ["the loss of zone a stops the cluster: it has 2 of 3 voters (m0, m2)"]
    );
    let cases = [
        ("abc", 3, 0),
        ("a??", 3, 0),
        ("abcaa", 3, 0),
        ("aabbc", 5, 0),
        ("aa", 2, 0),
        ("aaabc", 5, 1),
        ("aabb", 4, 2),
    ];
    for (zones, voter_count, finding_count) in cases {
        assert_eq!(shared(zones, voter_count).len(), finding_count, "{zones}");
    }
}
