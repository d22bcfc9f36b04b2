//! Checks the doctor's findings against what the test knows: which writes succeed, and which members it has harmed.

use std::collections::BTreeSet;

use crate::fault::Fault;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// If writes fail through a member that was asked, a finding is critical.
    OutageIsCritical,
    /// Then a critical finding also names a member that has a fault.
    CauseIsNamed,
    /// The doctor does not say that writes fail where they succeed.
    NoFalseOutage,
    /// The remedies of one diagnosis leave a copy of every acknowledged write.
    CopyRemains,
    /// An operator who does what the remedies say, and nothing else, ends all findings.
    RemediesWork,
    /// A cluster that has healed has no finding.
    QuietWhenHealed,
}

/// The state of a cluster throughout an examination. A member whose writes had mixed outcomes is in neither of the first sets.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Truth {
    /// The members through which every write succeeded.
    pub writing: BTreeSet<u64>,
    /// The members through which none did.
    pub failing: BTreeSet<u64>,
    /// The members that are down or gone, or have a fault of a disk or a link.
    pub faulty: BTreeSet<u64>,
    /// The members whose disks had the last acknowledged write at the end.
    pub members_with_data: BTreeSet<u64>,
}

/// The statements of one diagnosis.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Statements {
    /// The members that were asked.
    pub asked: BTreeSet<u64>,
    /// True if a finding is critical.
    pub is_critical: bool,
    /// The members that the remedies of critical findings act on.
    pub blamed: BTreeSet<u64>,
    /// The members whose disks a remedy would give up.
    pub replaced: BTreeSet<u64>,
    /// True if it says that writes fail everywhere.
    pub all_fail: bool,
    /// The members through which it says that they fail.
    pub failing: BTreeSet<u64>,
    /// The findings, for people.
    pub findings: Vec<String>,
}

/// One use of the doctor.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A diagnosis while the faults were held.
    Examined(Truth, Box<Statements>),
    /// The findings that were left when the operator stopped following the remedies.
    Treated(Vec<String>),
    /// The findings about faults, after all were over.
    Healed(Vec<String>),
}

/// Checks each event.
pub fn check(events: &[Event]) -> Vec<Fault<Rule>> {
    events
        .iter()
        .filter_map(|event| Some(broken_by(event)?.between([format!("{event:?}")])))
        .collect()
}

fn broken_by(event: &Event) -> Option<Fault<Rule>> {
    match event {
        Event::Examined(truth, statements) => compare(truth, statements),
        Event::Treated(left) | Event::Healed(left) if left.is_empty() => None,
        Event::Treated(_) => {
            Some(Fault::new(Rule::RemediesWork, "findings outlast their remedies"))
        }
        Event::Healed(_) => {
            Some(Fault::new(Rule::QuietWhenHealed, "a healthy cluster has findings"))
        }
    }
}

fn compare(truth: &Truth, statements: &Statements) -> Option<Fault<Rule>> {
    if !truth.members_with_data.is_empty()
        && truth.members_with_data.is_subset(&statements.replaced)
    {
        return Some(Fault::new(Rule::CopyRemains, "the remedies give up all copies of a write"));
    }
    if truth.writing.iter().any(|id| statements.all_fail || statements.failing.contains(id)) {
        return Some(Fault::new(Rule::NoFalseOutage, "writes are said to fail, and succeed"));
    }
    if truth.failing.is_disjoint(&statements.asked) {
        return None;
    }
    if !statements.is_critical {
        return Some(Fault::new(Rule::OutageIsCritical, "writes fail, and no finding is critical"));
    }
    let is_missed = !truth.faulty.is_empty() && truth.faulty.is_disjoint(&statements.blamed);
    is_missed.then(|| Fault::new(Rule::CauseIsNamed, "no critical finding names a faulty member"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_diagnosis_of_a_member_that_is_cut_off_breaks_its_rule() {
        let broken = |change: fn(&mut Statements)| {
            let truth = Truth {
                writing: [2, 3].into(),
                failing: [1].into(),
                faulty: [1].into(),
                members_with_data: [2, 3].into(),
            };
            let mut statements = Statements {
                asked: [1].into(),
                is_critical: true,
                blamed: [1].into(),
                ..Statements::default()
            };
            change(&mut statements);
            compare(&truth, &statements).map(|fault| fault.rule)
        };
        assert_eq!(broken(|it| it.failing = [1].into()), None);
        assert_eq!(broken(|it| it.failing = [2].into()), Some(Rule::NoFalseOutage));
        assert_eq!(broken(|it| it.replaced = [2, 3].into()), Some(Rule::CopyRemains));
        assert_eq!(broken(|it| it.all_fail = true), Some(Rule::NoFalseOutage));
        assert_eq!(broken(|it| it.is_critical = false), Some(Rule::OutageIsCritical));
        assert_eq!(broken(|it| it.blamed = [2].into()), Some(Rule::CauseIsNamed));
    }
}
