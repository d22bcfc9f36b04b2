use super::{Rule, check};
use crate::history::{Input, Op, Output, Refusal};
use crate::sample::{
    answered_get, delete, get, get_request, history, local_get, lost_put, op, put,
};
use kvorum_proto::api::etcdserverpb::RangeRequest;

fn at(member: u64, op: Op) -> Op {
    Op { member, ..op }
}

fn rules(ops: impl IntoIterator<Item = Op>) -> Vec<Rule> {
    check(&history(ops)).into_iter().map(|fault| fault.rule).collect()
}

#[test]
fn answers_that_stay_or_go_on_are_good() {
    assert_eq!(rules([]), []);
    assert_eq!(rules([put((1, 2), "a", "1", 2), local_get((3, 4), "a", None, 2)]), []);
    assert_eq!(rules([get((1, 2), "a", None, 2), local_get((3, 4), "a", None, 5)]), []);
    // The order of requests in the history does not matter.
    assert_eq!(rules([local_get((3, 4), "a", None, 5), get((1, 2), "a", None, 2)]), []);
}

#[test]
fn concurrent_requests_may_be_answered_in_any_order() {
    assert_eq!(rules([put((1, 4), "a", "1", 3), local_get((2, 5), "a", None, 2)]), []);
    assert_eq!(rules([put((2, 3), "a", "1", 3), local_get((1, 4), "a", None, 2)]), []);
}

#[test]
fn another_member_may_be_older() {
    let old = at(2, local_get((3, 4), "a", None, 2));
    assert_eq!(rules([put((1, 2), "a", "1", 3), old]), []);
}

/// Regression: the tests of real processes number their members from 0.
#[test]
fn member_0_is_checked_like_any_other() {
    let ops = [put((1, 2), "a", "1", 3), local_get((3, 4), "a", None, 2)];
    assert_eq!(rules(ops.map(|op| at(0, op))), [Rule::NeverBack]);
}

#[test]
fn answers_without_a_revision_say_nothing() {
    let refused = op((5, 6), Input::Range(get_request("a")), Output::Rejected(Refusal::Compacted));
    assert_eq!(rules([put((1, 2), "a", "1", 3), lost_put(3, "a", "2"), refused]), []);
}

#[test]
fn a_read_after_a_read_is_refused_if_it_is_older() {
    let reads = [local_get((1, 2), "a", None, 3), local_get((3, 4), "a", None, 2)];
    assert_eq!(rules(reads), [Rule::NeverBack]);
    assert_eq!(
        rules([get((1, 2), "a", None, 3), get((3, 4), "a", None, 2)]),
        [Rule::NeverBack],
        "a linearizable one too"
    );
}

#[test]
fn a_read_after_a_write_is_refused_if_it_is_older() {
    let read = || local_get((3, 4), "b", None, 2);
    assert_eq!(rules([put((1, 2), "a", "1", 3), read()]), [Rule::NeverBack]);
    assert_eq!(rules([delete((1, 2), "a", 1, 3), read()]), [Rule::NeverBack]);
    let compacted = op((1, 2), Input::Compact { revision: 2 }, Output::Compacted { revision: 3 });
    assert_eq!(rules([compacted, read()]), [Rule::NeverBack]);
}

#[test]
fn a_read_of_the_past_names_the_newest_revision_too() {
    let past = RangeRequest { serializable: true, revision: 2, ..get_request("a") };
    let ops = [put((1, 2), "a", "1", 5), answered_get((3, 4), past, None, 2)];
    assert_eq!(rules(ops), [Rule::NeverBack]);
}

#[test]
fn an_older_answer_after_newer_ones_is_reported_once_for_each_member() {
    let ops = [
        put((1, 2), "a", "1", 5),
        local_get((3, 4), "a", None, 5),
        local_get((5, 9), "a", None, 6),
        local_get((6, 7), "a", None, 4),
        local_get((10, 11), "a", None, 5),
        at(2, local_get((1, 2), "a", None, 3)),
        at(2, local_get((12, 13), "a", None, 1)),
    ];
    assert_eq!(rules(ops), [Rule::NeverBack, Rule::NeverBack]);
}
