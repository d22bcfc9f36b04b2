//! The thresholds of the rules.

use kvorum_proto::peer::{
    BackupState, Capacity, ClusterView, ExpiredLeases, Latency, LeaseCount, LocationState,
    PeerLatency, Report, TimelineConflict,
};

use super::sample::{healthy, of};
use crate::doctor::words::{DAY, HOUR, shell_word};

fn found(facts: &ClusterView) -> String {
    let findings = of(facts).to_proto().findings.into_iter();
    let lines = findings
        .map(|it| format!("{:?} {} {}: {}", it.severity(), it.kind, it.member, it.evidence));
    lines.collect::<Vec<_>>().join("\n")
}

/// The findings of three members, after a change to the report of the second.
fn with(change: impl FnOnce(&mut Report)) -> String {
    let mut facts = healthy(3);
    change(facts.members[1].report.as_mut().unwrap());
    found(&facts)
}

#[test]
fn a_member_of_an_older_version_that_applies_without_syncing_is_behind() {
    let mut facts = healthy(3);
    for (member, durable_index) in facts.members.iter_mut().zip([1500, 500, 501]) {
        let report = member.report.as_mut().unwrap();
        (report.committed_index, report.applied_index) = (1500, 1500);
        report.durable_index = durable_index;
        report.raft = None;
    }
    assert_eq!(
        found(&facts),
        "Warning member-behind m1: does not keep up; it has yet to sync or apply 1000 committed entries"
    );
}

#[test]
fn space_is_a_finding_when_little_is_left_or_a_lasting_trend_ends_it_soon() {
    let capacity = |free_bytes, taken_bytes, observed_seconds| {
        Some(Capacity { free_bytes, scale_bytes: 1000, taken_bytes, observed_seconds })
    };
    assert_eq!(with(|it| it.quota = capacity(201, 0, HOUR)), "");
    assert_eq!(with(|it| it.quota = capacity(400, 100, 600)), "", "a burst");
    assert_eq!(
        with(|it| (it.quota, it.compacts_near_quota) = (capacity(110, 500, HOUR), true)),
        ""
    );
    assert_eq!(
        with(|it| it.quota = capacity(400, 100, HOUR)),
        "Warning quota-nearly-full m1: 600 B of 1.0 kB are in use (60%); full in 4 hours at the rate of the last 60 minutes"
    );
    assert!(with(|it| it.quota = capacity(50, 0, 0)).starts_with("Critical quota-nearly-full"));
    assert_eq!(with(|it| it.disk = capacity(2000, 300, HOUR)), "");
    assert!(with(|it| it.disk = capacity(2000, 400, HOUR)).contains("full in 5 hours"));
    assert!(with(|it| it.disk = capacity(0, 400, HOUR)).starts_with("Critical disk-nearly-full"));
}

#[test]
fn a_few_slow_syncs_or_round_trips_are_no_finding() {
    let latency =
        |count, median_micros, p99_micros| Some(Latency { count, median_micros, p99_micros });
    assert_eq!(with(|it| it.syncs = latency(4, 64_000, 1_024_000)), "");
    assert_eq!(with(|it| it.syncs = latency(199, 32_000, 1_024_000)), "");
    assert!(
        with(|it| it.syncs = latency(200, 1000, 1_024_000)).starts_with("Warning slow-sync m1")
    );
    let link = |median| vec![PeerLatency { member_id: 2, latency: latency(9, median, median) }];
    assert_eq!(with(|it| it.round_trips = link(409_600)), "");
    assert!(
        with(|it| it.round_trips = link(819_200)).contains("a round trip to m2 takes up to 820 ms")
    );
    let at_an_older_member = with(|it| {
        it.round_trips = link(409_600);
        it.round_trip_millis_max = 0;
    });
    assert!(at_an_older_member.contains("the timeouts allow for 200 ms"), "{at_an_older_member}");
}

#[test]
fn other_versions_and_members_without_a_report_are_named() {
    let expected = "Warning member-version : m0 runs 0.4.0, m1 runs 0.2.9, m2 runs 0.4.0";
    assert_eq!(with(|it| it.version = "0.2.9".to_owned()), expected);
    let mut facts = healthy(3);
    facts.members[2].report = None;
    assert!(found(&facts).starts_with("Warning member-unchecked m2"));
}

#[test]
fn a_daily_snapshot_counts_as_a_backup() {
    let after = |age| Some(BackupState { snapshot_age_seconds: age, ..BackupState::default() });
    assert_eq!(with(|it| (it.uptime_seconds, it.backups) = (9 * DAY, after(Some(DAY)))), "");
    assert!(
        with(|it| (it.uptime_seconds, it.backups) = (9 * DAY, after(Some(2 * DAY))))
            .contains("2 days ago")
    );
    let with_upload = |age_seconds| {
        with(|report| {
            report.backups =
                Some(BackupState { is_uploader: true, age_seconds, ..Default::default() });
            report.location =
                Some(LocationState { restorable_revision: Some(7), ..Default::default() });
        })
    };
    assert_eq!(with_upload(300), "");
    assert_eq!(with_upload(2 * HOUR), "Critical no-backup m1: revision 7 saved 2 hours ago");
}

#[test]
fn backups_are_checked_by_any_member_that_has_heard_of_them() {
    let mut facts = healthy(3);
    for (at, member) in facts.members.iter_mut().enumerate() {
        let report = member.report.as_mut().unwrap();
        let age_seconds = [0, 600, 5][at];
        report.backups =
            Some(BackupState { has_location: at > 0, age_seconds, ..Default::default() });
        // The last one has just started.
        let restorable_revision = (at == 1).then_some(7);
        report.location =
            (at > 0).then(|| LocationState { restorable_revision, ..Default::default() });
    }
    assert_eq!(
        found(&facts),
        "Warning no-backup m1: revision 7 saved 10 minutes ago\n\
         Warning no-backup m0: leads, and has no --backup-url: no member uploads"
    );
    assert_eq!(of(&facts).backups, "no member uploads; revision 7 saved 10 minutes ago");
}

#[test]
fn a_timeline_that_is_not_current_is_critical_only_if_the_cluster_may_lack_writes() {
    let found_with = |conflict| {
        with(|report| {
            report.backups = Some(BackupState { is_uploader: true, ..BackupState::default() });
            let conflict = Some(conflict);
            report.location = Some(LocationState { conflict, ..LocationState::default() });
        })
    };
    let other = || TimelineConflict { current: Some("a-1".into()), ..TimelineConflict::default() };
    for (conflict, expected) in [
        (TimelineConflict { lacking_revision: Some(7), ..other() }, "Critical backup-not-current"),
        (other(), "Warning backup-not-current"),
        (TimelineConflict { is_shared: true, ..other() }, "Warning backup-shared"),
        (TimelineConflict { current: None, ..other() }, "Warning backup-ambiguous"),
    ] {
        let found = found_with(conflict);
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_prefix_in_a_remedy_is_one_word_of_a_shell() {
    let words = [&b"/a-b/"[..], b"", b"-x", b"a'; rm $x\n"].map(shell_word);
    assert_eq!(words, ["/a-b/", "-- $''", "-- $'-x'", r"-- $'a\'; rm $x\n'"]);
}

#[test]
fn expired_leases_that_wait_for_space_are_named() {
    let mut facts = healthy(3);
    let leases = ExpiredLeases { count: 7, ids: vec![0x1f, 0x20] };
    facts.members[0].report.as_mut().unwrap().leases_awaiting_space = Some(leases);
    let found = found(&facts);
    assert!(found.starts_with("Critical lease-expiry-blocked m0"), "{found}");
    assert!(found.ends_with("lease 000000000000001f, lease 0000000000000020, 5 more"), "{found}");
}

#[test]
fn leases_are_a_finding_near_their_limit_or_from_a_fifth_of_the_quota() {
    let with_leases = |user: &str, lease_count, lease_count_max| {
        let mut facts = healthy(3);
        let quota = Capacity { scale_bytes: 64_000, free_bytes: 64_000, ..Capacity::default() };
        facts.members[0].report.as_mut().unwrap().quota = Some(quota);
        let user = user.to_owned();
        let bytes = lease_count * 64;
        facts.leases = vec![LeaseCount { user, lease_count, bytes, lease_count_max }];
        found(&facts)
    };
    assert_eq!([with_leases("ada", 79, Some(100)), with_leases("", 199, None)], ["", ""]);
    assert!(with_leases("ada", 80, Some(100)).ends_with(r#"user "ada" has 80 of 100 leases"#));
    assert!(with_leases("", 200, None).ends_with("have 200 leases, which take 20% of the quota"));
}
