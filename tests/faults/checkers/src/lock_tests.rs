use super::{Rule, check};
use crate::history::{History, Input, LockAction, LockEvent, Moment};
use crate::model::Store;
use crate::sample::{bytes, put_request};
use kvorum_proto::api::etcdserverpb::DeleteRangeRequest;

/// A store in which key x exists at 2 and y from 3 on; 4 is a write; x is deleted at 5; 6 and 7 are writes.
fn store() -> Store {
    let mut store = Store::default();
    for key in ["lock/x", "lock/y", "protected"] {
        store.execute(&Input::Put(put_request(key, "1")));
    }
    let key = bytes("lock/x");
    store.execute(&Input::DeleteRange(DeleteRangeRequest { key, ..Default::default() }));
    for value in ["2", "3"] {
        store.execute(&Input::Put(put_request("protected", value)));
    }
    store
}

fn action(client: u64, key: &str, token: i64, action: LockEvent) -> LockAction {
    let moment = |place| Moment::at_place(place);
    let (name, key) = ("one".to_owned(), bytes(&format!("lock/{key}")));
    LockAction { client, call: moment(1), end: moment(2), name, key, token, action }
}

fn rules(locks: Vec<LockAction>) -> Vec<Rule> {
    let history = History { locks, ..History::default() };
    check(&history, &store()).into_iter().map(|fault| fault.rule).collect()
}

const HELD: fn(i64) -> LockEvent = |revision| LockEvent::Held { revision };
const WROTE: fn(i64) -> LockEvent = |revision| LockEvent::Wrote { revision };
const FENCED: fn(i64) -> LockEvent = |revision| LockEvent::Fenced { revision };

#[test]
fn owners_in_turn_and_a_fenced_late_writer_are_good() {
    let good = vec![
        action(1, "x", 2, HELD(3)),
        action(1, "x", 2, WROTE(4)),
        action(2, "y", 3, HELD(5)),
        action(2, "y", 3, WROTE(6)),
        action(1, "x", 2, FENCED(6)),
        action(2, "y", 3, LockEvent::Released),
    ];
    assert_eq!(rules(good), []);
}

#[test]
fn each_way_to_break_a_lock_is_refused() {
    let younger = vec![action(1, "x", 2, HELD(2)), action(2, "y", 3, HELD(4))];
    assert_eq!(rules(younger), [Rule::OldestHolds]);
    assert_eq!(rules(vec![action(1, "x", 2, HELD(5))]), [Rule::OldestHolds]);
    let both = rules(vec![action(1, "x", 2, HELD(4)), action(2, "y", 3, HELD(4))]);
    assert!(both.contains(&Rule::OneOwnerAtATime), "{both:?}");
    assert_eq!(rules(vec![action(1, "x", 2, WROTE(6))]), [Rule::FencedWrites]);
    assert_eq!(rules(vec![action(1, "x", 2, FENCED(4))]), [Rule::RightlyFenced]);
    let back = rules(vec![action(2, "y", 3, WROTE(6)), action(1, "x", 2, WROTE(7))]);
    assert!(back.contains(&Rule::TokensGrow), "{back:?}");
    let shared = rules(vec![action(1, "x", 2, HELD(3)), action(2, "x", 2, HELD(3))]);
    assert_eq!(shared, [Rule::OneOwnerAToken]);
}
