use kvorum_proto::api::etcdserverpb::{
    PutRequest, PutResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse, request_op,
    response_op,
};

use super::{Rule, Rules, SECOND, check};
use crate::history::{ClockJump, History, Input, Moment, Op, Output, Refusal};
use crate::linear::{self, CheckResult, Limits, Order, Place};
use crate::model::Store;
use crate::sample::{
    get, header, history, leased_put, lost_put, op, put_request, told_that_a_is_gone,
};

const RULES: Rules = Rules {
    fastest_permille: 1000,
    slowest_permille: 1000,
    calm_since: Some(0),
    late_max: SECOND,
    rise_max: Some(1),
};

/// Turns the places of a request into seconds on the clock.
fn at((call, end): (u64, u64), mut op: Op) -> Op {
    let seconds = |place: u64| Moment { at: place * SECOND, place };
    op.call = seconds(call);
    op.end = op.end.map(|_| seconds(end));
    op
}

fn granted(times: (u64, u64)) -> Op {
    at(times, op(times, Input::Grant { id: 7, ttl: 5 }, Output::Granted { ttl: 5 }))
}

fn kept(times: (u64, u64), ttl: i64) -> Op {
    at(times, op(times, Input::KeepAlive { id: 7 }, Output::Kept { ttl }))
}

fn left(times: (u64, u64), ttl: i64) -> Op {
    at(times, op(times, Input::TimeToLive { id: 7 }, Output::Left { ttl }))
}

fn attached(times: (u64, u64)) -> Op {
    at(times, leased_put(times, "a", 7, 2))
}

fn gone(times: (u64, u64)) -> Op {
    at(times, get(times, "a", None, 3))
}

fn there(times: (u64, u64)) -> Op {
    let mut kv = crate::sample::kv("a", "x", (2, 2, 1));
    kv.lease = 7;
    at(times, get(times, "a", Some(kv), 2))
}

fn revoked(times: (u64, u64)) -> Op {
    at(times, op(times, Input::Revoke { id: 7 }, Output::Revoked { revision: 3 }))
}

fn rules_with(ops: Vec<Op>, rules: &Rules) -> Vec<Rule> {
    rules_of(&history(ops), rules)
}

fn rules_of(history: &History, rules: &Rules) -> Vec<Rule> {
    match linear::check(history, &Limits::default()) {
        CheckResult::Linearizable(order) => {
            check(history, &order, rules).into_iter().map(|fault| fault.rule).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn rules(ops: Vec<Op>) -> Vec<Rule> {
    rules_with(ops, &RULES)
}

#[test]
fn a_lease_that_ends_in_its_time_is_good() {
    assert_eq!(rules(vec![granted((1, 2)), attached((3, 4)), gone((6, 7))]), []);
    let kept_alive =
        vec![granted((1, 2)), attached((3, 4)), kept((5, 6), 5), there((8, 9)), gone((10, 11))];
    assert_eq!(rules(kept_alive), []);
    assert_eq!(rules(vec![granted((1, 2)), attached((3, 4)), revoked((4, 5)), gone((5, 6))]), []);
    let asked_again = vec![granted((1, 2)), attached((3, 4)), gone((6, 7)), kept((8, 9), 0)];
    assert_eq!(rules(asked_again), []);
}

#[test]
fn a_lease_that_ends_early_is_refused() {
    let early = vec![granted((1, 2)), attached((3, 4)), gone((4, 5))];
    assert_eq!(rules(early.clone()), [Rule::NotEarly]);
    let after_keep = vec![granted((1, 2)), attached((3, 4)), kept((5, 6), 5), gone((7, 8))];
    assert_eq!(rules(after_keep), [Rule::NotEarly]);
    assert_eq!(rules(vec![granted((1, 2)), kept((3, 4), 0)]), [Rule::NotEarly]);
    let rejected = at(
        (3, 4),
        op((3, 4), Input::Put(Default::default()), Output::Rejected(Refusal::LeaseNotFound)),
    );
    let mut rejected = rejected;
    if let Input::Put(put) = &mut rejected.input {
        put.lease = 7;
    }
    assert_eq!(rules(vec![granted((1, 2)), rejected]), [Rule::NotEarly]);
    // A member whose clock runs twice as fast may end the lease after half its TTL.
    let fast = Rules { fastest_permille: 2000, ..RULES };
    assert_eq!(rules_with(early, &fast), []);
}

#[test]
fn a_lease_ends_earlier_by_what_clocks_leapt_since_its_last_promise() {
    let leapt = |at: u64, by: u64| {
        let ops = vec![granted((1, 2)), attached((3, 4)), kept((5, 6), 5), gone((7, 8))];
        let leaps = vec![ClockJump { at: at * SECOND, by: by * SECOND }];
        rules_of(&History { leaps, ..history(ops) }, &RULES)
    };
    assert_eq!(leapt(7, 2), []);
    assert_eq!(leapt(7, 1), [Rule::NotEarly]);
    assert_eq!(leapt(4, 20), [Rule::NotEarly]);
}

/// Regression, seed 2119: a revision that nobody saw was taken for the end of a lease.
#[test]
fn a_revision_of_an_unanswered_request_does_not_end_a_lease() {
    let lost = at((3, 0), lost_put(3, "b", "1"));
    let other = at((4, 5), get((4, 5), "c", None, 3));
    let history = history(vec![granted((1, 2)), attached((2, 3)), lost, other]);
    // Either the end of the lease or the put may have made the revision.
    let mut order = Order { places: Vec::new(), steps: 0, store: Store::default() };
    order.places = vec![Place::Op(0), Place::Op(1), Place::Expiry(7), Place::Op(3)];
    assert_eq!(check(&history, &order, &RULES), []);
    let watched = History { watchers: told_that_a_is_gone(3), ..history };
    let faults = check(&watched, &order, &RULES).into_iter().map(|fault| fault.rule);
    assert_eq!(faults.collect::<Vec<Rule>>(), [Rule::NotEarly]);
}

#[test]
fn an_ended_lease_cannot_be_kept_alive() {
    let kept_later = vec![granted((1, 2)), attached((3, 4)), gone((6, 7)), kept((8, 9), 5)];
    assert_eq!(rules(kept_later), [Rule::StaysEnded]);
    let after_revoke = vec![granted((1, 2)), attached((3, 4)), revoked((5, 6)), kept((7, 8), 5)];
    assert_eq!(rules(after_revoke), [Rule::StaysEnded]);
}

#[test]
fn an_ended_lease_accepts_no_keys_in_transactions() {
    let put = PutRequest { lease: 7, ..put_request("b", "x") };
    let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
    let request = TxnRequest { success, ..TxnRequest::default() };
    let put = response_op::Response::ResponsePut(PutResponse::default());
    let responses = vec![ResponseOp { response: Some(put) }];
    let answer = |revision| TxnResponse { header: header(revision), succeeded: true, responses };
    let hung = |times, revision| {
        at(times, op(times, Input::Txn(request.clone()), Output::Txn(answer.clone()(revision))))
    };
    let over = at((6, 7), get((6, 7), "a", None, 4));
    assert_eq!(rules(vec![granted((1, 2)), attached((3, 4)), hung((4, 5), 3), over]), []);
    let after = vec![granted((1, 2)), attached((3, 4)), gone((6, 7)), hung((8, 9), 4)];
    assert_eq!(rules(after), [Rule::StaysEnded]);
    assert_eq!(rules(vec![hung((3, 4), 2)]), [Rule::Granted]);
}

#[test]
fn the_remaining_ttl_does_not_rise_without_a_renewal() {
    let falling = vec![granted((1, 2)), left((3, 4), 3), left((5, 6), 1), left((7, 8), -1)];
    assert_eq!(rules(falling), []);
    let risen = vec![granted((1, 2)), left((3, 4), 2), left((5, 6), 4)];
    assert_eq!(rules(risen.clone()), [Rule::NotProlonged]);
    assert_eq!(rules_with(risen, &Rules { rise_max: Some(2), ..RULES }), []);
    let at_once = vec![granted((1, 2)), left((4, 6), 2), left((3, 5), 4)];
    assert_eq!(rules(at_once), []);
    let kept_alive = vec![granted((1, 2)), left((3, 4), 2), kept((5, 6), 5), left((7, 8), 4)];
    assert_eq!(rules(kept_alive), []);
    let mut lost = kept((3, 0), 5);
    (lost.end, lost.output) = (None, Output::Unknown);
    assert_eq!(rules(vec![granted((1, 2)), lost, left((4, 5), 2), left((6, 7), 4)]), []);
}

#[test]
fn a_lease_without_remaining_ttl_has_ended() {
    assert_eq!(rules(vec![granted((1, 2)), left((3, 4), -1)]), [Rule::NotEarly]);
    let revoked_before =
        |ttl| vec![granted((1, 2)), attached((3, 4)), revoked((5, 6)), left((7, 8), ttl)];
    assert_eq!(rules(revoked_before(-1)), []);
    let revived = revoked_before(2);
    assert_eq!(rules(revived), [Rule::StaysEnded]);
}

#[test]
fn a_lease_that_stays_for_ever_is_refused_once_there_is_calm() {
    let late = vec![granted((1, 2)), attached((3, 4)), there((11, 12))];
    assert_eq!(rules(late.clone()), [Rule::NotLate]);
    let calm_later = Rules { calm_since: Some(8 * SECOND), ..RULES };
    assert_eq!(rules_with(late.clone(), &calm_later), []);
    assert_eq!(rules_with(late.clone(), &Rules { slowest_permille: 500, ..RULES }), []);
    assert_eq!(rules_with(late, &Rules { calm_since: None, ..RULES }), []);
}

#[test]
fn a_key_on_a_lease_that_nobody_asked_for_is_refused() {
    assert_eq!(rules(vec![attached((3, 4))]), [Rule::Granted]);
}
