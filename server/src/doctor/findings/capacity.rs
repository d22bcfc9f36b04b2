//! Findings about quotas, disks, leases and history.

use kvorum_machine::AlarmKind;
use kvorum_machine::quota::Resource;
use kvorum_proto::admin::Severity::{Critical, Warning};
use kvorum_proto::admin::UserLeases;
use kvorum_proto::peer::Capacity;

use super::facts::{Facts, Findings, critical_if};
use super::words::{DAY, HOUR, MINUTE, shell_word, size, time};

/// Percent of a quota from which its use is a warning, and critical.
const WARNING_PERCENT: u64 = 80;
const CRITICAL_PERCENT: u64 = 95;

/// Percent from which it is a warning on a member that compacts by itself at 90 percent.
const COMPACTING_WARNING_PERCENT: u64 = 92;

/// Percent of the quota from which the leases of one user are a warning.
const LEASES_PERCENT: u64 = 20;

/// A disk is nearly full with less than this multiple of its reserve above that reserve.
const RESERVE_FACTOR: u64 = 2;

/// Space that is gone within this time is a finding, if the trend has lasted long enough to be no burst.
const SOON_SECONDS: u64 = 6 * HOUR;
const TREND_SECONDS_MIN: u64 = 30 * MINUTE;

/// History is never compacted if it has this many revisions, and is older than a day.
const UNCOMPACTED_REVISIONS_MIN: i64 = 1000;

const SHRINK: &str = "kvorumctl du shows what takes the space: delete keys and compact, or raise --quota-backend-bytes";

pub(super) fn check(facts: &Facts, findings: &mut Findings) {
    if facts.alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace) {
        let remedy = format!("{SHRINK}; then kvorumctl alarm disarm");
        findings.add((Critical, "alarm-nospace"), None, "the alarm NOSPACE stops all puts", remedy);
    }
    check_quota(facts, findings);
    check_disks(facts, findings);
    check_prefixes(facts, findings);
    check_leases(facts, findings);
    check_history(facts, findings);
}

/// All members hold the same data, so only the one with the least space is named.
fn check_quota(facts: &Facts, findings: &mut Findings) {
    let quotas =
        facts.reports().filter_map(|(member, report)| Some((member, report, report.quota?)));
    let Some((member, report, quota)) = quotas.min_by_key(|(.., quota)| quota.free_bytes) else {
        return;
    };
    let used_bytes = quota.scale_bytes.saturating_sub(quota.free_bytes);
    let percent = percent(used_bytes, quota.scale_bytes);
    // Between two compactions any store grows quickly.
    let is_near = match report.compacts_near_quota {
        true => percent >= COMPACTING_WARNING_PERCENT,
        false => percent >= WARNING_PERCENT || (percent >= 50 && is_full_soon(&quota)),
    };
    if is_near {
        let (used, all) = (size(used_bytes), size(quota.scale_bytes));
        let evidence = format!("{used} of {all} are in use ({percent}%){}", forecast(&quota));
        findings.add(
            (critical_if(percent >= CRITICAL_PERCENT), "quota-nearly-full"),
            Some(member),
            evidence,
            SHRINK,
        );
    }
}

fn check_disks(facts: &Facts, findings: &mut Findings) {
    for (member, disk) in
        facts.reports().filter_map(|(member, report)| Some((member, report.disk?)))
    {
        if disk.free_bytes < disk.scale_bytes.saturating_mul(RESERVE_FACTOR) || is_full_soon(&disk)
        {
            let (free, reserve) = (size(disk.free_bytes), size(disk.scale_bytes));
            let evidence =
                format!("{free} are free above the reserve of {reserve}{}", forecast(&disk));
            let remedy = "free or add space on its disk; after a compaction, kvorumctl defrag";
            findings.add(
                (critical_if(disk.free_bytes == 0), "disk-nearly-full"),
                Some(member),
                evidence,
                remedy,
            );
        }
    }
}

fn check_prefixes(facts: &Facts, findings: &mut Findings) {
    for (prefix, limits, usage) in &facts.quotas {
        let mut used = limits.iter().map(|(resource, limit)| (resource, limit, resource.of(usage)));
        // A limit of 0 closes a prefix on purpose.
        let near =
            used.find(|(_, limit, used)| *limit > 0 && percent(*used, *limit) >= WARNING_PERCENT);
        let Some((resource, limit, used)) = near else { continue };
        let evidence =
            format!("prefix \"{}\" uses {used} of {limit} {resource}", prefix.escape_ascii());
        let step = if resource == Resource::HistoryBytes { "compact" } else { "delete keys" };
        let remedy = format!(
            "kvorumctl du {}; {step}, or raise the limit with kvorumctl quota set",
            shell_word(prefix)
        );
        findings.add((Warning, "prefix-quota-nearly-full"), None, evidence, remedy);
    }
}

fn check_leases(facts: &Facts, findings: &mut Findings) {
    let quota_bytes = facts.reports().filter_map(|(_, it)| Some(it.quota?.scale_bytes)).min();
    for UserLeases { user, lease_count, bytes, lease_count_max } in &facts.leases {
        let limit =
            lease_count_max.filter(|limit| percent(*lease_count, *limit) >= WARNING_PERCENT);
        let share =
            quota_bytes.map(|quota| percent(*bytes, quota)).filter(|it| *it >= LEASES_PERCENT);
        let owner = match user.as_str() {
            "" => "clients without a known user have".to_owned(),
            user => format!("user \"{}\" has", user.escape_debug()),
        };
        let evidence = match (limit, share) {
            (Some(limit), _) => format!("{owner} {lease_count} of {limit} leases"),
            (None, Some(share)) => {
                format!("{owner} {lease_count} leases, which take {share}% of the quota")
            }
            (None, None) => continue,
        };
        let remedy = "fix the client that does not revoke its leases; they end with their TTL, and kvorumctl du counts them by user";
        findings.add((Warning, "too-many-leases"), None, evidence, remedy);
    }
}

fn check_history(facts: &Facts, findings: &mut Findings) {
    let count = facts.revision - facts.compact_revision.max(1);
    let seconds = facts.history_seconds.unwrap_or_else(|| facts.uptime_seconds());
    let compacts =
        facts.reports().any(|(_, report)| report.compacts_by_policy || report.compacts_near_quota);
    if !compacts && count >= UNCOMPACTED_REVISIONS_MIN && seconds > DAY {
        let evidence = format!(
            "history has {count} revisions of {}, and no member compacts it",
            time(seconds)
        );
        let remedy =
            "start the members with --auto-compaction-retention=24h or --compact-near-quota";
        findings.add((Warning, "never-compacted"), None, evidence, remedy);
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(part) * 100 / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

/// The time until no space is left, at the rate so far. None if there is no such trend.
fn seconds_left(capacity: &Capacity) -> Option<u64> {
    let Capacity { free_bytes, taken_bytes, observed_seconds, .. } = *capacity;
    let left =
        (u128::from(free_bytes) * u128::from(observed_seconds)).checked_div(taken_bytes.into())?;
    u64::try_from(left).ok().filter(|_| observed_seconds >= MINUTE && free_bytes > 0)
}

fn is_full_soon(capacity: &Capacity) -> bool {
    capacity.observed_seconds >= TREND_SECONDS_MIN
        && seconds_left(capacity).is_some_and(|it| it < SOON_SECONDS)
}

fn forecast(capacity: &Capacity) -> String {
    let observed = time(capacity.observed_seconds);
    let words = |left| format!("; full in {} at the rate of the last {observed}", time(left));
    seconds_left(capacity).map(words).unwrap_or_default()
}
