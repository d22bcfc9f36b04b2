//! Tables of the decisions. In a trace, a step with `!` fails, one with `?` times out, and one with `*` takes six seconds.

use std::time::Duration;

use kvorum_types::MemberId;

use super::hand_over::HandOver;
use super::member::{Action, Duties, Duty, LeaderFacts, Refusal};
use super::take_over::{Options, TakeOver};
use super::*;

const CLUSTER: u64 = 0x1234_5678_9abc_def0;

/// Plays a trace, and returns its outcome. `advance` returns the name of the step that it ends.
fn play(
    trace: &str,
    mut advance: impl FnMut(StepResult, Duration) -> (String, Option<Outcome>),
) -> Option<Outcome> {
    let mut now = Duration::ZERO;
    let mut outcome = None;
    for word in trace.split(' ') {
        assert_eq!(outcome, None, "before {word} in {trace}");
        let result = match word.chars().last() {
            Some('!') => StepResult::Failed,
            Some('?') => StepResult::TimedOut,
            _ => StepResult::Done,
        };
        now += Duration::from_millis(if word.ends_with('*') { 6000 } else { 1 });
        let (step, ended) = advance(result, now);
        assert_eq!(step.split('(').next(), Some(word.trim_end_matches(['!', '?', '*'])), "{trace}");
        outcome = ended;
    }
    outcome
}

#[test]
fn a_take_over_lifts_its_fence_only_before_the_commit() {
    use Outcome::*;
    let plain = Options::default();
    let forced = Options { is_forced: true, ..plain };
    let stopping = Options { stops_etcd: true, ..plain };
    for (options, trace, outcome) in [
        (plain, "CheckClients!", Aborted),
        (plain, "CheckClients Compare CopyUsers* RecheckClients!", Aborted),
        (plain, "CheckClients* Compare CopyUsers ReduceLag?", Aborted),
        (forced, "Compare .. Pause Fence Drain CompareInPause Commit", Switched),
        (forced, "Compare .. Pause! LiftFence", RolledBack),
        (forced, "Compare .. Pause Fence? LiftFence!", StillStopped),
        (forced, "Compare* .. Pause Fence Drain Commit! ConfirmCommit", Switched),
        (forced, "Compare* .. Pause Fence Drain Commit! ConfirmCommit?", Undecided),
        (stopping, "Compare* .. Pause Fence Drain Commit StopEtcd? Resume!", Switched),
    ] {
        let trace = format!("CheckHealth {}", trace.replace("..", "CopyUsers ReduceLag"));
        let mut attempt = TakeOver::new(options);
        let advance = |result, now| (format!("{:?}", attempt.step()), attempt.advance(result, now));
        assert_eq!(play(&trace, advance), Some(outcome), "{trace}");
    }
}

#[test]
fn the_steps_of_a_pause_share_one_time_limit() {
    let mut attempt = TakeOver::new(Options::default());
    while attempt.step() != take_over::Step::Drain {
        attempt.advance(StepResult::Done, Duration::from_secs(100));
    }
    let limits = [104, 111].map(|now| attempt.time_limit(Duration::from_secs(now)).as_secs());
    assert_eq!(limits, [6, 0]);
}

#[test]
fn a_hand_over_resumes_the_cluster_only_if_the_etcd_stays_guarded() {
    use Outcome::*;
    let fresh = hand_over::Facts { is_guarded: true, is_fenced: false, lag: 3 };
    let fenced = hand_over::Facts { is_fenced: true, ..fresh };
    let drained = hand_over::Facts { lag: 0, ..fenced };
    for (facts, relays, trace, outcome) in [
        (fresh, true, "Compare SetUpstream!", Aborted),
        (fresh, true, "Compare* SetUpstream .. OrderCommit AwaitLeader", Switched),
        (fresh, true, "Compare* SetUpstream .. OrderCommit! Resume", RolledBack),
        (fresh, true, "Compare* SetUpstream .. OrderCommit? AwaitLeader!", Aborted),
        (fresh, true, "Compare* SetUpstream .. OrderCommit AwaitLeader?", Undecided),
        (fresh, false, "Compare ReduceLag Pause Drain CompareInPause? Resume!", StillStopped),
        (fresh, false, "Compare* .. OpenEtcd!", Undecided),
        (fenced, false, "Compare! Resume", RolledBack),
        (drained, false, "Compare* .. OpenEtcd", Switched),
        // Regression: the fence was lifted, and a late request of the earlier attempt opened the etcd too.
        (drained, false, "Compare!", StillStopped),
    ] {
        let trace =
            format!("AwaitOperator {}", trace.replace("..", "ReduceLag Pause Drain CheckRevision"));
        let mut attempt = HandOver::new(facts, relays);
        let advance = |result, now| (format!("{:?}", attempt.step()), attempt.advance(result, now));
        assert_eq!(play(&trace, advance), Some(outcome), "{trace}");
    }
    for (facts, outcome) in [
        (drained, None),
        (hand_over::Facts { is_guarded: false, ..drained }, Some(Switched)),
        (hand_over::Facts { lag: -1, is_guarded: false, ..fenced }, Some(Switched)),
        (hand_over::Facts { lag: -1, ..fenced }, Some(StillStopped)),
        (hand_over::Facts { lag: -1, ..fresh }, Some(Aborted)),
    ] {
        assert_eq!(facts.outcome(), outcome, "{facts:?}");
    }
}

#[test]
fn the_duty_of_a_member_follows_from_the_phases_that_it_has_seen() {
    let mut duties = Duties::default();
    for (second, phase, is_leader, knows_upstream, duty) in [
        (0, Phase::SERVING, true, true, Duty::AwaitOrders),
        (1, Phase::PAUSED, true, true, Duty::AwaitOrders),
        (2, Phase::SWITCHING, true, true, Duty::Replay),
        (3, Phase::REPLAYING, false, true, Duty::Relay),
        (4, Phase::REPLAYING, true, false, Duty::AvoidLeadership),
        (20, Phase::PAUSED, true, true, Duty::AwaitOrders),
        (34, Phase::PAUSED, true, true, Duty::AwaitOrders),
        (35, Phase::PAUSED, false, true, Duty::AwaitOrders),
        (35, Phase::PAUSED, true, true, Duty::EndPause),
        (36, Phase::SERVING, true, true, Duty::ForgetUpstream),
        (37, Phase::SERVING, true, false, Duty::AwaitOrders),
    ] {
        let facts = member::Facts { phase, is_leader, knows_upstream };
        assert_eq!(duties.decide(facts, Duration::from_secs(second)), duty, "at {second}");
    }
    let next = |leader| member::next_leader(MemberId(leader), [1, 5].map(MemberId).into_iter());
    assert_eq!([3, 7].map(next), [Some(MemberId(5)), Some(MemberId(1))]);
}

#[test]
fn a_leader_finishes_or_undoes_what_was_interrupted() {
    use Action::*;
    let fence = fence_id(CLUSTER, 7);
    let of = |phase| LeaderFacts { cluster: CLUSTER, phase, ..LeaderFacts::default() };
    let fenced = |phase| LeaderFacts { etcd_alarms: vec![1, fence], ..of(phase) };
    let guarded = |phase| LeaderFacts { is_way_back: true, is_guarded: true, ..of(phase) };
    let ahead = |phase| LeaderFacts { revision: 1, ..guarded(phase) };
    for (facts, actions) in [
        (of(Phase::REPLAYING), vec![]),
        (fenced(Phase::PAUSED), vec![]),
        (
            fenced(Phase::SWITCHING),
            vec![ConfirmLeadership, LiftFence(fence), Enter(Phase::REPLAYING)],
        ),
        (guarded(Phase::SWITCHING), vec![OpenEtcd, Enter(Phase::REPLAYING)]),
        (guarded(Phase::REPLAYING), vec![OpenEtcd]),
        // Regression: only the leader that had committed looked for a write that got in. The next one opened the etcd.
        (ahead(Phase::SWITCHING), vec![Enter(Phase::SERVING)]),
    ] {
        assert_eq!(member::recover(&facts), actions, "{facts:?}");
    }
    for (facts, decision) in [
        (guarded(Phase::PAUSED), Ok(vec![Enter(Phase::SWITCHING)])),
        (guarded(Phase::SWITCHING), Ok(vec![])),
        (guarded(Phase::SERVING), Err(Refusal::NotPaused)),
        (ahead(Phase::PAUSED), Err(Refusal::RevisionsDiffer)),
    ] {
        assert_eq!(member::commit_hand_over(&facts), decision, "{facts:?}");
    }
}

#[test]
fn a_cluster_knows_its_fences_and_that_of_version_0_2_0() {
    assert!(is_fence_for(CLUSTER, fence_id(CLUSTER, 7)));
    assert!(is_fence_for(CLUSTER, CLUSTER));
    assert!(!is_fence_for(CLUSTER, fence_id(0x1234_5678_9abd_def0, 7)));
    assert_ne!(fence_id(CLUSTER, 7), fence_id(CLUSTER, 8));
}
