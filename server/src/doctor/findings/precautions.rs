//! Findings about backups, certificates, open ports, and clients.

use kvorum_proto::admin::Severity::Warning;
use kvorum_proto::peer::{BackupState, Report};

use super::facts::{Facts, Findings, MemberFacts, critical_if};
use super::words::{DAY, HOUR, MINUTE, counted, time};

/// Days left at which a certificate is a warning, and critical.
const WARNING_DAYS: i64 = 30;
const CRITICAL_DAYS: i64 = 7;

/// Uploads are behind after this time and two intervals.
const UPLOAD_SECONDS_MAX: u64 = 5 * MINUTE;

pub(super) fn check(facts: &Facts, findings: &mut Findings) {
    check_backups(facts, findings);
    for (member, report) in facts.reports() {
        check_member(facts, (member, report), findings);
    }
}

/// The state of the backups, as a sentence.
pub(super) fn describe_backups(facts: &Facts) -> String {
    match (uploader(facts), snapshot_age(facts)) {
        (Some((_, state)), _) => describe_uploads(&state),
        _ if has_location(facts) => "no member uploads".to_owned(),
        (None, Some(age)) => format!("no --backup-url; a client took a snapshot {} ago", time(age)),
        (None, None) => {
            format!("no --backup-url, and no snapshot in {}", time(facts.uptime_seconds()))
        }
    }
}

fn check_backups(facts: &Facts, findings: &mut Findings) {
    if let Some((member, state)) = uploader(facts) {
        let late_seconds =
            state.age_seconds.saturating_sub(facts.backup_interval.as_secs().saturating_mul(2));
        if late_seconds > UPLOAD_SECONDS_MAX
            || (state.saved_revision == 0 && state.failure_count > 0)
        {
            let remedy = "its log has the cause; kvorum snapshot list URL tries the location";
            findings.add(
                (critical_if(late_seconds > HOUR), "no-backup"),
                Some(member),
                describe_uploads(&state),
                remedy,
            );
        }
        return;
    }
    // Members know only of the snapshots since their start.
    let seconds = snapshot_age(facts).unwrap_or_else(|| facts.uptime_seconds());
    if facts.has_leader && facts.revision > 1 && seconds > DAY + HOUR {
        let remedy = "start all members with --backup-url; for now, kvorumctl snapshot save FILE";
        findings.add((Warning, "no-backup"), None, describe_backups(facts), remedy);
    }
}

fn check_member(facts: &Facts, (member, report): (&MemberFacts, &Report), findings: &mut Findings) {
    for certificate in report.certificates.iter().filter(|it| it.days_left < WARNING_DAYS) {
        let evidence = match u64::try_from(certificate.days_left) {
            Ok(days) => {
                format!("a certificate in {} expires in {}", certificate.file, counted(days, "day"))
            }
            Err(_) => format!("a certificate in {} has expired", certificate.file),
        };
        let severity = critical_if(certificate.days_left < CRITICAL_DAYS);
        let remedy = "replace the file: the member reads it without a restart";
        findings.add((severity, "certificate-expires"), Some(member), evidence, remedy);
    }
    if !report.plain_urls.is_empty() {
        let evidence = format!("listens without TLS on {}", report.plain_urls.join(", "));
        let remedy = "use https URLs, with --cert-file and --key-file, and --peer-cert-file and --peer-key-file";
        findings.add((Warning, "no-tls"), Some(member), evidence, remedy);
    }
    if !facts.has_users && !report.open_client_urls.is_empty() {
        let evidence =
            format!("anybody may read and write at {}", report.open_client_urls.join(", "));
        let remedy = "kvorumctl user add root, then kvorumctl auth enable; or --client-cert-auth with --trusted-ca-file";
        findings.add((Warning, "no-users"), Some(member), evidence, remedy);
    }
    if report.blocked_watchers > 0 {
        let evidence = format!(
            "clients have not read the events of {} for 20 seconds",
            counted(report.blocked_watchers, "watcher")
        );
        let remedy = "ss -tn on the member shows the client, by its full send queue: restart that";
        findings.add((Warning, "watchers-blocked"), Some(member), evidence, remedy);
    }
}

fn states(facts: &Facts) -> impl Iterator<Item = (&MemberFacts, BackupState)> {
    facts.reports().filter_map(|(member, report)| Some((member, report.backups?)))
}

fn uploader(facts: &Facts) -> Option<(&MemberFacts, BackupState)> {
    states(facts).find(|(_, state)| state.is_uploader)
}

fn has_location(facts: &Facts) -> bool {
    states(facts).any(|(_, state)| state.has_location)
}

fn snapshot_age(facts: &Facts) -> Option<u64> {
    states(facts).filter_map(|(_, state)| state.snapshot_age_seconds).min()
}

fn describe_uploads(state: &BackupState) -> String {
    let saved = match state.saved_revision {
        0 => format!("nothing saved for {}", time(state.age_seconds)),
        revision => format!("revision {revision} saved {} ago", time(state.age_seconds)),
    };
    if state.failure_count == 0 {
        saved
    } else {
        format!("{saved}; {}", counted(state.failure_count, "failure"))
    }
}
