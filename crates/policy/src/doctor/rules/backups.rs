//! Findings about backups, and about the restore that would need them.

use std::time::Duration;

use kvorum_proto::admin::Severity::Warning;
use kvorum_proto::peer::{BackupState, LocationState, Report, TimelineConflict};

use crate::doctor::facts::Facts;
use crate::doctor::finding::{Findings, critical_if};
use crate::doctor::member::Member;
use crate::doctor::words::{DAY, HOUR, MINUTE, counted, time};

/// Uploads are behind after this time and two intervals.
const UPLOAD_SECONDS_MAX: u64 = 5 * MINUTE;

/// The newest revision that a member has seen to be restorable.
#[derive(Clone, Copy)]
struct Restorable<'a> {
    member: &'a Member,
    /// None if the member does not know; 0 if there is none.
    revision: Option<i64>,
    state: BackupState,
}

pub(crate) fn check(facts: &Facts, findings: &mut Findings) {
    match restorable(facts) {
        Some(restorable) => check_uploads(facts, restorable, findings),
        None => check_snapshots(facts, findings),
    }
    check_recipients(facts, findings);
    // The followers only repeat what the uploader has reported to them.
    let uploader = restorable(facts).and_then(|it| it.member.report()?.location.as_ref());
    let conflict = uploader.and_then(|location| Some((location, location.conflict.as_ref()?)));
    if let Some((location, conflict)) = conflict {
        check_timelines(location, conflict, findings);
    }
    for (member, report) in facts.reports() {
        if let Some(location) = &report.location {
            check_location(member, location, findings);
        }
    }
}

/// The state of the backups, as a sentence.
pub(crate) fn describe(facts: &Facts) -> String {
    if let Some(choice) = describe_choice(facts).filter(|_| !facts.has_leader()) {
        return choice;
    }
    match (restorable(facts), snapshot_age(facts)) {
        (Some(it), _) if states(facts).any(|(_, state)| state.is_uploader) => it.describe(),
        (Some(it), _) => format!("no member uploads; {}", it.describe()),
        (None, Some(age)) => format!("no --backup-url; a client took a snapshot {} ago", time(age)),
        (None, None) if facts.members.is_empty() => "unknown".to_owned(),
        (None, None) => {
            format!("no --backup-url, and no snapshot in {}", time(facts.uptime_seconds()))
        }
    }
}

/// Without a quorum, the operator has to choose between a force and a restore, by the revisions that each would give.
fn describe_choice(facts: &Facts) -> Option<String> {
    let spans = facts.reports().filter_map(|(_, report)| report.location.as_ref()?.spans.last());
    let saved = spans.map(|span| span.to_revision).max()?;
    let (member, report) = facts.reports().find(|(it, _)| it.id() == facts.view.member_id)?;
    let last_index = report.raft.as_ref().map_or(0, |raft| raft.last_index);
    let unapplied = match last_index.saturating_sub(report.applied_index) {
        0 => String::new(),
        count => format!(", and a force would apply {count} more of its log entries"),
    };
    Some(format!(
        "no member uploads; the location has revision {saved}; {} has revision {}{unapplied}",
        member.name(),
        facts.view.revision
    ))
}

fn check_timelines(location: &LocationState, conflict: &TimelineConflict, findings: &mut Findings) {
    let LocationState { url, folder, .. } = location;
    let settle = format!("kvorum snapshot set-current {url} --backup-cluster {folder}");
    let rivals = conflict.rivals.join(", ");
    let (kind, evidence, remedy) = match conflict {
        TimelineConflict { record_error: Some(error), .. } => (
            "backup-ambiguous",
            format!("the record of the current timeline cannot be used: {error}"),
            format!("if reads of the location work: {settle}"),
        ),
        TimelineConflict { is_shared: true, current, .. } => (
            "backup-shared",
            format!(
                "another cluster uploads to {url} too, so a restore needs --backup-cluster: {}",
                current.as_ref().unwrap_or(&rivals)
            ),
            format!(
                "give each cluster its own path in --backup-url; once the others have left: {settle}"
            ),
        ),
        TimelineConflict { current: Some(current), lacking_revision, .. } => (
            "backup-not-current",
            match lacking_revision {
                Some(revision) => format!(
                    "timeline {current} is current, and may have acknowledged writes that this cluster lacks, up to revision \
                     {revision}; this cluster uploads to {folder}"
                ),
                None => {
                    format!("timeline {current} is current, and this cluster uploads to {folder}")
                }
            },
            format!(
                "if this cluster is production, and has the right data: {settle}. If it is a copy, give it another \
                 --backup-url. If it has lost data, see docs/operate/disaster-recovery.md"
            ),
        ),
        TimelineConflict { current: None, .. } => (
            "backup-ambiguous",
            format!(
                "this cluster's timeline is current, but a restore would wait because of {rivals}"
            ),
            format!(
                "if this cluster is production, stop the other or give it another --backup-url; then {settle}"
            ),
        ),
    };
    findings.add(critical_if(conflict.lacking_revision.is_some()), kind, None, evidence, remedy);
}

/// True if the backups have an age that needs attention.
pub fn are_uploads_late(age_seconds: u64, interval: Duration) -> bool {
    late_seconds(age_seconds, interval) > UPLOAD_SECONDS_MAX
}

fn late_seconds(age_seconds: u64, interval: Duration) -> u64 {
    age_seconds.saturating_sub(interval.as_secs().saturating_mul(2))
}

fn check_uploads(facts: &Facts, restorable: Restorable<'_>, findings: &mut Findings) {
    let Restorable { member, revision, state } = restorable;
    let interval = Duration::from_secs(facts.view.backup_interval_seconds);
    let is_late = are_uploads_late(state.age_seconds, interval);
    let has_nothing = revision.unwrap_or(0) == 0 && state.failure_count > 0;
    // Without a leader nothing changes, and the backups are not what needs attention.
    if facts.has_leader() && (is_late || has_nothing) {
        let severity = critical_if(late_seconds(state.age_seconds, interval) > HOUR);
        let remedy = "kvorumctl backup status shows the last error";
        findings.add(severity, "no-backup", Some(member), restorable.describe(), remedy);
    }
    for (member, report) in facts.reports().filter(|(it, _)| !it.listed.is_learner) {
        if report.backups.is_some_and(|state| !has_location(state)) {
            let evidence = match report.is_leader {
                true => "leads, and has no --backup-url: no member uploads",
                false => "has no --backup-url: no member uploads while it leads",
            };
            let remedy = "restart it with the --backup-url of the others";
            findings.add(Warning, "no-backup", Some(member), evidence, remedy);
        }
    }
    let location = member.report().and_then(|report| report.location.as_ref());
    if let Some(count) = location.map(|it| it.damaged_count).filter(|count| *count > 0) {
        let evidence = format!("the location has {}", counted(count, "corrupt object"));
        let remedy = "kvorum snapshot list URL names it, and the states that are left; check the storage, then delete it";
        findings.add(Warning, "backup-damaged", None, evidence, remedy);
    }
}

/// Each new leader whose recipients differ uploads the whole store for them.
fn check_recipients(facts: &Facts, findings: &mut Findings) {
    let fingerprints = || {
        facts.reports().filter_map(|(member, report)| {
            let location = report.location.as_ref().filter(|it| !it.url.is_empty())?;
            Some((member, location.recipients_fingerprint))
        })
    };
    let Some((first, expected)) = fingerprints().find(|(_, it)| it.is_some()) else { return };
    for (member, fingerprint) in fingerprints().filter(|(_, it)| *it != expected) {
        let evidence = match fingerprint {
            None => "has no --backup-recipients: it uploads in clear while it leads".to_owned(),
            Some(_) => format!("has other --backup-recipients than {}", first.name()),
        };
        let remedy = "restart the members with one list of --backup-recipients";
        findings.add(Warning, "backup-recipients", Some(member), evidence, remedy);
    }
}

fn check_snapshots(facts: &Facts, findings: &mut Findings) {
    // Members know only of the snapshots since their start.
    let seconds = snapshot_age(facts).unwrap_or_else(|| facts.uptime_seconds());
    if facts.has_leader() && facts.view.revision > 1 && seconds > DAY + HOUR {
        let remedy = "start all members with --backup-url; for now, kvorumctl snapshot save FILE";
        findings.add(Warning, "no-backup", None, describe(facts), remedy);
    }
}

fn check_location(member: &Member, location: &LocationState, findings: &mut Findings) {
    if let Some(file) = &location.public_file {
        let evidence = format!("every user of the machine can read the backup {file}");
        let remedy = "chmod -R o-rwx on the folder of --backup-url";
        findings.add(Warning, "backup-readable-by-all", Some(member), evidence, remedy);
    }
    // A member without access does not see the leader's backups either.
    if let Some(error) = &location.access_error {
        let evidence = format!("cannot upload to {} while it leads: {error}", location.url);
        let remedy = "give this member access to the location. Members with different user ids share a folder through a \
                      group: see Folders in docs/operate/buckets.md";
        findings.add(Warning, "backup-no-access", Some(member), evidence, remedy);
    } else if location.is_unshared {
        let evidence = format!("does not see the leader's backups in {}", location.url);
        let remedy = "give all members one location, and the credentials for it; a folder must be a shared mount";
        findings.add(Warning, "backup-not-shared", Some(member), evidence, remedy);
    }
    if !location.restore_obstacle.is_empty() {
        let evidence = format!(
            "--restore-from would not bring this cluster back: {}",
            location.restore_obstacle
        );
        let LocationState { url, folder, .. } = location;
        let remedy = match folder.is_empty() {
            true => "correct the flags; kvorum snapshot list URL shows the clusters".to_owned(),
            // Whether another timeline should become current depends on facts that `backup-not-current` weighs.
            false => format!(
                "first follow any other finding about the backups. If there is none, set --restore-from {url}, where this \
                 cluster has timeline {folder}, and remove --backup-cluster and --restore-ignore"
            ),
        };
        findings.add(Warning, "restore-stuck", Some(member), evidence, remedy);
    }
    if location.lacks_identity {
        let evidence = "no key of --backup-identity matches --backup-recipients, so --restore-from cannot read the backups";
        let remedy = "put the secret key of a recipient into the file of --backup-identity";
        findings.add(Warning, "restore-no-identity", Some(member), evidence, remedy);
    }
}

/// The uploader's value, or else the freshest of another member. None if no member has a location.
fn restorable<'a>(facts: &'a Facts) -> Option<Restorable<'a>> {
    let all = facts.reports().filter_map(|(member, report)| Restorable::of(member, report));
    all.min_by_key(|it| (it.revision.is_none(), !it.state.is_uploader, it.state.age_seconds))
}

fn states<'a>(facts: &'a Facts) -> impl Iterator<Item = (&'a Member, BackupState)> {
    facts.reports().filter_map(|(member, report)| Some((member, report.backups?)))
}

fn has_location(state: BackupState) -> bool {
    state.has_location || state.is_uploader
}

fn snapshot_age(facts: &Facts) -> Option<u64> {
    states(facts).filter_map(|(_, state)| state.snapshot_age_seconds).min()
}

impl<'a> Restorable<'a> {
    fn of(member: &'a Member, report: &Report) -> Option<Restorable<'a>> {
        let state = report.backups.filter(|state| has_location(*state))?;
        let revision = report.location.as_ref().and_then(|location| location.restorable_revision);
        Some(Restorable { member, revision, state })
    }

    fn describe(&self) -> String {
        let age = time(self.state.age_seconds);
        let saved = match self.revision.unwrap_or(0) {
            0 => format!("nothing saved for {age}"),
            revision => format!("revision {revision} saved {age} ago"),
        };
        match self.state.failure_count {
            0 => saved,
            count => format!("{saved}; {}", counted(count, "failure")),
        }
    }
}
