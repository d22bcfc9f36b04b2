//! Findings about the witness.

use kvorum_proto::peer::{ClusterView, Progress, WitnessState};

use super::sample::{healthy, of, raft, report, side};
use crate::doctor::{Step, Writes};

fn with_witness(mut view: ClusterView) -> ClusterView {
    let has_vote = view.members.len().is_multiple_of(2);
    let state =
        WitnessState { has_location: true, has_vote, is_usable: true, ..Default::default() };
    for report in view.members.iter_mut().filter_map(|member| member.report.as_mut()) {
        report.witness = Some(state.clone());
    }
    view
}

fn state(view: &mut ClusterView, member: usize) -> &mut WitnessState {
    report(view, member).witness.as_mut().unwrap()
}

fn kinds(view: &ClusterView) -> Vec<String> {
    of(view).findings.iter().map(|it| format!("{:?} {}", it.severity, it.kind)).collect()
}

fn replaces(view: &ClusterView) -> bool {
    of(view).findings.iter().flat_map(|it| &it.remedy).any(|it| matches!(it, Step::Replace { .. }))
}

#[test]
fn two_halves_with_a_witness_are_healthy_unless_they_share_a_zone() {
    for count in [2, 4] {
        let mut view = with_witness(healthy(count as u64));
        (0..count).for_each(|at| report(&mut view, at).zone = Some((at % 2).to_string()));
        assert_eq!(kinds(&view), [""; 0]);
        report(&mut view, 1).zone = Some("0".to_owned());
        assert_eq!(kinds(&view), ["Warning voters-share-zone"]);
    }
    assert_eq!(kinds(&with_witness(healthy(3))), ["Warning witness-no-vote"]);
}

#[test]
fn one_voter_that_cannot_use_the_witness_ends_the_tolerance() {
    let faults: [fn(&mut WitnessState); 3] = [
        |it| (it.is_usable, it.fault) = (false, Some("403".to_owned())),
        |it| (it.is_usable, it.has_location) = (false, false),
        |it| it.is_slow = true,
    ];
    for fault in faults {
        let mut view = with_witness(healthy(2));
        fault(state(&mut view, 1));
        assert_eq!(kinds(&view), ["Warning witness-unusable", "Warning no-tolerance"]);
    }
}

/// Four voters tolerate one loss without the witness, so no other finding shows that they cannot lose a zone.
#[test]
fn a_witness_that_does_not_count_yet_is_reported() {
    let delays: [fn(&mut WitnessState); 3] =
        [|it| it.has_vote = false, |it| it.is_usable = false, |it| it.holder = Some(0)];
    for delay in delays {
        let mut view = with_witness(healthy(4));
        (0..4).for_each(|member| delay(state(&mut view, member)));
        assert_eq!(kinds(&view), ["Warning witness-pending"]);
    }
}

#[test]
fn a_hold_is_critical_and_only_the_other_disk_may_be_given_up() {
    let mut view = with_witness(side(2, &[0]));
    state(&mut view, 0).holder = Some(1);
    assert_eq!(
        kinds(&view),
        ["Critical witness-held", "Critical no-leader", "Warning member-down"]
    );
    assert_eq!(of(&view).findings[0].member.as_deref(), Some("m1"));
    assert_eq!((of(&view).writes, replaces(&view)), (Writes::Unknown, false));

    report(&mut view, 0).is_leader = true;
    raft(&mut view, 0).set_progress(Progress::Current);
    state(&mut view, 0).holder = Some(0);
    state(&mut view, 0).is_acknowledging = true;
    assert_eq!(kinds(&view)[0], "Critical witness-held");
    assert!(of(&view).findings[0].evidence.contains("on its disk alone"));
    assert_eq!((of(&view).writes, replaces(&view)), (Writes::Succeed, true));
}
