//! The input of the rules, and their output.

use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::quota::Limits;
use kvorum_machine::{Alarm, Member};
use kvorum_proto::admin::{Finding, Severity, UserLeases};
use kvorum_proto::peer::Report;
use kvorum_types::{MemberId, Usage};

/// A cluster, as one member sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) members: Vec<MemberFacts>,
    pub(crate) has_leader: bool,
    pub(crate) alarms: Vec<Alarm>,
    pub(crate) quotas: Vec<(Bytes, Limits, Usage)>,
    /// The user with the most leases comes first.
    pub(crate) leases: Vec<UserLeases>,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// The age of the oldest change that is not compacted. None if it has no time.
    pub(crate) history_seconds: Option<u64>,
    pub(crate) has_users: bool,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) backup_interval: Duration,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MemberFacts {
    pub(crate) member: Member,
    pub(crate) is_up: bool,
    pub(crate) report: Option<Report>,
}

/// The findings so far.
#[derive(Debug, Default)]
pub(super) struct Findings(pub(super) Vec<Finding>);

impl Facts {
    /// The members that have reported.
    pub(super) fn reports(&self) -> impl Iterator<Item = (&MemberFacts, &Report)> {
        self.members.iter().filter_map(|member| Some((member, member.report.as_ref()?)))
    }

    /// The longest time for which a member has run.
    pub(super) fn uptime_seconds(&self) -> u64 {
        self.reports().map(|(_, report)| report.uptime_seconds).max().unwrap_or(0)
    }

    pub(super) fn find(&self, id: MemberId) -> Option<&MemberFacts> {
        self.members.iter().find(|it| it.member.id == id)
    }
}

impl MemberFacts {
    /// The name, or the id of a member that has never started.
    pub(super) fn name(&self) -> String {
        let Member { id, name, .. } = &self.member;
        if name.is_empty() { format!("{:x}", id.0) } else { name.clone() }
    }

    /// The command that removes the member.
    pub(super) fn removal(&self) -> String {
        format!("kvorumctl member remove {:x}", self.member.id.0)
    }
}

impl Findings {
    /// Adds a finding about a member, or about the cluster.
    pub(super) fn add(
        &mut self,
        (severity, kind): (Severity, &str),
        member: Option<&MemberFacts>,
        evidence: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.0.push(Finding {
            severity: severity.into(),
            kind: kind.to_owned(),
            member: member.map(MemberFacts::name).unwrap_or_default(),
            evidence: evidence.into(),
            remedy: remedy.into(),
        });
    }
}

pub(super) fn critical_if(is_critical: bool) -> Severity {
    if is_critical { Severity::Critical } else { Severity::Warning }
}
