//! Findings about the quorum, and about each member's data, speed and clock.

use std::collections::BTreeSet;

use kvorum_machine::AlarmKind;
use kvorum_proto::admin::Severity::{Critical, Warning};
use kvorum_proto::peer::Report;
use kvorum_types::MemberId;

use super::facts::{Facts, Findings, MemberFacts, critical_if};
use super::words::{counted, millis, time};

/// A member is behind if it has synced or applied this many entries less than the leader has committed.
const BEHIND_ENTRIES: u64 = 1000;

/// Syncs are slow if their median or their 99th percentile is above these. Each needs some syncs to mean anything.
const SYNC_MEDIAN_MICROS_MAX: u64 = 32_000;
const SYNC_P99_MICROS_MAX: u64 = 512_000;
const MEDIAN_COUNT_MIN: u64 = 5;
const P99_COUNT_MIN: u64 = 200;

/// The largest difference of a clock from the others. The reports themselves may be two seconds apart.
const SKEW_SECONDS_MAX: u64 = 5;

pub(super) fn check(facts: &Facts, findings: &mut Findings) {
    check_quorum(facts, findings);
    for alarm in facts.alarms.iter().filter(|alarm| alarm.kind == AlarmKind::Corrupt) {
        let member = facts.find(alarm.member);
        let removal =
            member.map_or_else(|| "kvorumctl member compare".to_owned(), MemberFacts::removal);
        let remedy =
            format!("{removal}, replace the member that differs, then kvorumctl alarm disarm");
        findings.add(
            (Critical, "alarm-corrupt"),
            member,
            "the alarm CORRUPT stops all writes",
            remedy,
        );
    }
    for (member, report) in facts.reports() {
        check_data(facts, (member, report), findings);
        check_speed(facts, (member, report), findings);
    }
    check_versions(facts, findings);
    check_clocks(facts, findings);
}

fn check_quorum(facts: &Facts, findings: &mut Findings) {
    let voters = || facts.members.iter().filter(|it| !it.member.is_learner);
    let (voter_count, up_count) = (voters().count(), voters().filter(|it| it.is_up).count());
    let quorum = voter_count / 2 + 1;
    let state = format!("voters that answer: {up_count} of {voter_count}; a quorum is {quorum}");
    if !facts.has_leader {
        let remedy = "start the members that are down, and check the peer ports; if a quorum is lost for good, start the member with the newest data with --force-new-cluster, or restore a backup";
        findings.add(
            (Critical, "no-leader"),
            None,
            format!("no leader, so writes fail; {state}"),
            remedy,
        );
    } else if up_count <= quorum {
        let is_degraded = up_count < voter_count;
        let remedy = match is_degraded {
            true => "start or replace the members that are down",
            false => "kvorumctl member add NAME --peer-urls URL, until there are three voters",
        };
        let evidence = format!("one more failure stops the cluster; {state}");
        findings.add((critical_if(is_degraded), "no-tolerance"), None, evidence, remedy);
    }
    for member in facts.members.iter().filter(|it| !it.is_up) {
        let evidence = format!("does not answer at {}", member.member.peer_urls.join(", "));
        let remedy = match facts.has_leader {
            true => format!("start it; if it is gone for good, {}", member.removal()),
            false => "start it; no member can be removed without a quorum".to_owned(),
        };
        findings.add((Warning, "member-down"), Some(member), evidence, remedy);
    }
}

fn check_data(facts: &Facts, (member, report): (&MemberFacts, &Report), findings: &mut Findings) {
    if report.differs_at > 0 {
        let evidence =
            format!("its data differs from the other voters' at revision {}", report.differs_at);
        let remedy = format!("{}, and add it again with an empty data directory", member.removal());
        findings.add((Critical, "data-differs"), Some(member), evidence, remedy);
    }
    if report.unmended_records > 0 {
        let evidence = format!("{} not mended", counted(report.unmended_records, "damaged record"));
        findings.add(
            (Critical, "damaged-records"),
            Some(member),
            evidence,
            "kvorumctl check disk --cluster",
        );
    }
    let leader = facts.reports().find(|(_, report)| report.is_leader);
    let behind = leader.map_or(0, |(_, leader)| {
        leader.committed_index.saturating_sub(report.applied_index.min(report.durable_index))
    });
    if behind >= BEHIND_ENTRIES {
        let evidence = format!("has yet to sync or apply {behind} committed entries");
        let remedy = "if this number does not fall, check its disk, its CPU and its log";
        findings.add((Warning, "member-behind"), Some(member), evidence, remedy);
    }
}

fn check_speed(facts: &Facts, (member, report): (&MemberFacts, &Report), findings: &mut Findings) {
    let syncs = report.syncs.unwrap_or_default();
    if (syncs.count >= MEDIAN_COUNT_MIN && syncs.median_micros > SYNC_MEDIAN_MICROS_MAX)
        || (syncs.count >= P99_COUNT_MIN && syncs.p99_micros > SYNC_P99_MICROS_MAX)
    {
        let (median, p99) = (millis(syncs.median_micros), millis(syncs.p99_micros));
        let evidence = format!("syncs of the log take up to {median} at the median, {p99} at p99");
        let remedy = "give the log a fast disk of its own with --wal-dir";
        findings.add((Warning, "slow-sync"), Some(member), evidence, remedy);
    }
    // The bound of a bucket may be twice the time itself.
    let micros_max = 2 * facts.heartbeat_interval.as_micros();
    for link in &report.round_trips {
        let latency = link.latency.unwrap_or_default();
        let is_slow =
            latency.count >= MEDIAN_COUNT_MIN && u128::from(latency.median_micros) > micros_max;
        if let Some(peer) = facts.find(MemberId(link.member_id)).filter(|_| is_slow) {
            let (median, heartbeat) =
                (latency.median_micros.div_ceil(1000), facts.heartbeat_interval);
            let evidence = format!(
                "a round trip to {} takes up to {median} ms, the heartbeat is {heartbeat:?}",
                peer.name()
            );
            let remedy = format!(
                "check the network, or start all members with --heartbeat-interval={median} --election-timeout={}",
                10 * median
            );
            findings.add((Warning, "slow-link"), Some(member), evidence, remedy);
        }
    }
}

fn check_versions(facts: &Facts, findings: &mut Findings) {
    let remedy = "finish the upgrade, one member at a time";
    if BTreeSet::from_iter(facts.reports().map(|(_, report)| &report.version)).len() > 1 {
        let versions = facts
            .reports()
            .map(|(member, report)| format!("{} runs {}", member.name(), report.version));
        findings.add(
            (Warning, "member-version"),
            None,
            versions.collect::<Vec<_>>().join(", "),
            remedy,
        );
    }
    for member in facts.members.iter().filter(|it| it.is_up && it.report.is_none()) {
        let evidence = "takes part, but sends no report: it runs a version before 0.3.0, or its peer port is closed";
        findings.add((Warning, "member-version"), Some(member), evidence, remedy);
    }
}

fn check_clocks(facts: &Facts, findings: &mut Findings) {
    let mut times: Vec<u64> = facts.reports().map(|(_, report)| report.unix_seconds).collect();
    times.sort_unstable();
    let Some(&median) = times.get(times.len() / 2) else { return };
    for (member, report) in
        facts.reports().filter(|(_, it)| it.unix_seconds.abs_diff(median) > SKEW_SECONDS_MAX)
    {
        let side = if report.unix_seconds > median { "ahead of" } else { "behind" };
        let evidence = format!(
            "its clock is {} {side} the others",
            time(report.unix_seconds.abs_diff(median))
        );
        findings.add(
            (Warning, "clock-skew"),
            Some(member),
            evidence,
            "timedatectl set-ntp true, on all members",
        );
    }
}
