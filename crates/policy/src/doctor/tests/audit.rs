//! Lines that an audit log has dropped.

use super::sample::{answer, healthy, report};
use crate::doctor::diagnose;

/// m0 is of version 0.5.0, so its view lacks the count of m1, even if it has the newer report.
#[test]
fn dropped_lines_are_reported_if_any_view_has_them() {
    let mut old = healthy(3);
    report(&mut old, 1).applied_index = 1;
    assert_eq!(diagnose(&[answer(&old)]).findings, []);

    let mut new = healthy(3);
    new.member_id = 1;
    report(&mut new, 1).dropped_audit_lines = 44;
    let findings = diagnose(&[answer(&old), answer(&new)]).findings;
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!((finding.kind, finding.member.as_deref()), ("audit-lines-dropped", Some("m1")));
    assert_eq!(finding.evidence, "its audit log has dropped 44 lines in the last hour");
}
