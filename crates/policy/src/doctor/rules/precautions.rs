//! Findings about certificates, passwords, open ports, the audit log, and clients.

use kvorum_proto::admin::Severity::Warning;
use kvorum_proto::peer::Report;

use super::replication::names;
use crate::doctor::facts::Facts;
use crate::doctor::finding::{Findings, critical_if};
use crate::doctor::member::Member;
use crate::doctor::words::counted;
use crate::membership::tls_switch::needs_tls;

/// Days left at which a certificate is a warning, and critical.
const WARNING_DAYS: i64 = 30;
const CRITICAL_DAYS: i64 = 7;

pub(crate) fn check(facts: &Facts, findings: &mut Findings) {
    for (member, report) in facts.reports() {
        check_member(facts, member, report, findings);
    }
    check_tls_switch(facts, findings);
    check_root_password(facts, findings);
}

fn check_tls_switch(facts: &Facts, findings: &mut Findings) {
    let remedy = "restart the members that are ahead with the flags of the step before, or complete that step on the others: see From \
                  http to https in docs/operate/tls.md";
    for (member, report) in facts.reports() {
        if let Some(reason) = &report.tls_wait {
            findings.add(Warning, "tls-switch-stalled", Some(member), reason.clone(), remedy);
        }
    }
    let (plain, mut tls_only): (Vec<_>, Vec<_>) =
        facts.members.iter().partition(|member| member.report().is_some_and(|it| it.lacks_tls));
    tls_only.retain(|member| needs_tls(&member.listed.peer_urls));
    if !plain.is_empty() && !tls_only.is_empty() {
        let evidence = format!(
            "{} must be called with TLS, and {} cannot do that",
            names(tls_only.into_iter()),
            names(plain.into_iter())
        );
        findings.add(Warning, "tls-switch-stalled", None, evidence, remedy);
    }
}

fn check_root_password(facts: &Facts, findings: &mut Findings) {
    let differing = || facts.reports().filter(|(_, report)| report.root_password_differs);
    if differing().next().is_none() {
        return;
    }
    let members = names(differing().map(|(member, _)| member));
    let evidence = format!("root's password is not that in --root-password-file of {members}");
    let remedy = "kvorumctl user passwd root, or correct the file. If the password is lost, see A lost root password in \
                  docs/operate/users.md";
    findings.add(Warning, "root-password-differs", None, evidence, remedy);
}

fn check_member(facts: &Facts, member: &Member, report: &Report, findings: &mut Findings) {
    for certificate in report.certificates.iter().filter(|it| it.days_left < WARNING_DAYS) {
        let evidence = match u64::try_from(certificate.days_left) {
            Ok(days) => {
                format!("a certificate in {} expires in {}", certificate.file, counted(days, "day"))
            }
            Err(_) => format!("a certificate in {} has expired", certificate.file),
        };
        let severity = critical_if(certificate.days_left < CRITICAL_DAYS);
        let remedy = "replace the file: the member reads it without a restart";
        findings.add(severity, "certificate-expires", Some(member), evidence, remedy);
    }
    if !report.plain_urls.is_empty() {
        let evidence = format!("listens without TLS on {}", report.plain_urls.join(", "));
        let remedy = "use https URLs, with --cert-file and --key-file, and --peer-cert-file and --peer-key-file. A running \
                      cluster needs rolling steps: see From http to https in docs/operate/tls.md";
        findings.add(Warning, "no-tls", Some(member), evidence, remedy);
    }
    if !facts.view.has_users && !report.open_client_urls.is_empty() {
        let evidence =
            format!("anybody may read and write at {}", report.open_client_urls.join(", "));
        let remedy = "kvorumctl user add root, then kvorumctl auth enable; or --client-cert-auth with --trusted-ca-file";
        findings.add(Warning, "no-users", Some(member), evidence, remedy);
    }
    if report.dropped_audit_lines > 0 {
        let lines = counted(report.dropped_audit_lines, "line");
        let evidence = format!("its audit log has dropped {lines} in the last hour");
        let remedy = "free space on the disk of --audit-log, move the file to a faster disk, or log fewer requests with \
                      --audit-log-kinds. The member's standard error has any error of the disk";
        findings.add(Warning, "audit-lines-dropped", Some(member), evidence, remedy);
    }
    if report.blocked_watchers > 0 {
        let evidence = format!(
            "clients have not read the events of {} for 20 seconds",
            counted(report.blocked_watchers, "watcher")
        );
        let remedy = "ss -tn on the member shows the client, by its full send queue: restart that";
        findings.add(Warning, "watchers-blocked", Some(member), evidence, remedy);
    }
}
