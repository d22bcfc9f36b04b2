//! All findings, in order.

use std::cmp::Reverse;

use kvorum_proto::admin::DiagnoseResponse;

use super::facts::{Facts, Findings};
use super::{backups, capacity, members, precautions};

/// Applies all rules. Among findings of one severity, those about the quorum and the data come first.
pub(crate) fn of(facts: &Facts) -> DiagnoseResponse {
    let mut findings = Findings::default();
    members::check(facts, &mut findings);
    capacity::check(facts, &mut findings);
    backups::check(facts, &mut findings);
    precautions::check(facts, &mut findings);
    let Findings(mut findings) = findings;
    findings.sort_by_key(|finding| Reverse(finding.severity));
    let member_count = u32::try_from(facts.members.len()).unwrap_or(u32::MAX);
    DiagnoseResponse { findings, member_count, backups: backups::describe(facts) }
}
