//! Voters that share a failure domain, and members that disagree about TLS.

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

/// The evidence for members that are plain, listed with TLS, waiting for that, or able to use both.
fn stalled(states: &str) -> Vec<String> {
    let mut view = healthy(states.len() as u64);
    for (member, state) in states.chars().enumerate() {
        let scheme = if state == 't' { "https" } else { "http" };
        view.members[member].peer_urls = vec![format!("{scheme}://m{member}:2380")];
        report(&mut view, member).lacks_tls = state == 'p';
        report(&mut view, member).tls_wait = (state == 'w').then(|| "it waits".to_owned());
    }
    let findings = of(&view).findings.into_iter();
    findings.filter(|it| it.kind == "tls-switch-stalled").map(|it| it.evidence).collect()
}

#[test]
fn a_switch_to_tls_is_reported_only_if_a_step_was_skipped() {
    assert_eq!(stalled("ppw"), ["it waits"]);
    assert_eq!(stalled("ttp"), ["m0, m1 must be called with TLS, and m2 cannot do that"]);
    for states in ["ppp", "ppb", "bbt", "ttt"] {
        assert_eq!(stalled(states), [""; 0], "{states}");
    }
}
