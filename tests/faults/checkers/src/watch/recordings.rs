//! Tests with whole recordings of a client: each guarantee is broken on purpose in one that is otherwise right.

use std::ops::RangeInclusive;

use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::watch_create_request::FilterType;
use kvorum_proto::api::etcdserverpb::{
    DeleteRangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchResponse,
};
use kvorum_proto::api::mvccpb::Event;
use kvorum_proto::api::mvccpb::event::EventType;

use super::{Guarantee, asks_for, check};
use crate::history::{History, Input, Moment, Output, ReceivedResponse, Watcher};
use crate::model::Store;
use crate::sample::{bytes, header, op, put_request};

/// The start revision of recordings that watch from now on.
const NOW: i64 = 3;

fn put(key: &str, value: &str) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(put_request(key, value))) }
}

fn delete(key: &str, end: &str) -> RequestOp {
    let delete = DeleteRangeRequest { key: bytes(key), range_end: bytes(end), prev_kv: false };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

/// The revisions 2 to 11: `c` changes in many, `a` is deleted and created again, 4 and 9 change several keys.
fn store() -> Store {
    let mut store = Store::default();
    let transactions = [
        vec![put("a", "1")],
        vec![put("b", "1")],
        vec![put("c", "1"), put("a", "2"), delete("b", "")],
        vec![delete("a", "")],
        vec![put("a", "3")],
        vec![put("c", "2")],
        vec![put("d", "1")],
        vec![delete("a", "d")],
        vec![put("c", "3")],
        vec![put("a", "4")],
    ];
    for success in transactions {
        store.execute(&Input::Txn(TxnRequest { success, ..TxnRequest::default() }));
    }
    assert_eq!(store.revision(), 11);
    store
}

fn everything(start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = (bytes("\0"), bytes("\0"));
    WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() }
}

fn response(revision: i64) -> WatchResponse {
    WatchResponse { header: header(revision), ..WatchResponse::default() }
}

fn progress(revision: i64) -> WatchResponse {
    WatchResponse { watch_id: -1, ..response(revision) }
}

/// The events in these revisions that a request asks for.
fn events(
    store: &Store,
    request: &WatchCreateRequest,
    revisions: RangeInclusive<i64>,
) -> Vec<Event> {
    let changes = revisions.flat_map(|revision| store.changes(revision));
    let asked = changes.filter(|change| asks_for(request, change.is_delete, &change.kv.key));
    let event = |change: &crate::model::Change| {
        let kind = if change.is_delete { EventType::Delete } else { EventType::Put };
        let previous = store.at(&change.kv.key, change.kv.mod_revision - 1);
        let prev_kv = previous.filter(|_| request.prev_kv).cloned();
        Event { r#type: kind.into(), kv: Some(change.kv.clone()), prev_kv }
    };
    asked.map(event).collect()
}

/// The responses of a correct member: one for each revision, and a progress response at the end.
fn responses(store: &Store, request: &WatchCreateRequest) -> Vec<WatchResponse> {
    let mut responses = vec![WatchResponse { created: true, ..response(NOW) }];
    let first = if request.start_revision == 0 { NOW + 1 } else { request.start_revision };
    for revision in first..=store.revision() {
        let events = events(store, request, revision..=revision);
        if !events.is_empty() {
            responses.push(WatchResponse { events, ..response(revision) });
        }
    }
    responses.push(progress(store.revision()));
    responses
}

/// The watchers of a series, with the responses of each.
fn series(runs: Vec<(WatchCreateRequest, Vec<WatchResponse>)>) -> Vec<Watcher> {
    let watchers = (1..).step_by(100).zip(runs).map(|(call, (request, responses))| {
        let heard = (call + 1..).zip(responses);
        let heard = heard
            .map(|(place, response)| ReceivedResponse { at: Moment::at_place(place), response });
        let (call, heard) = (Moment::at_place(call), heard.collect());
        Watcher { client: 1, member: 1, call, request, series: 1, heard }
    });
    watchers.collect()
}

/// The guarantees found broken in a series, whose client waited for the last revision. `compactions` are revisions with
/// the places of the calls.
fn found_in(
    store: &Store,
    compactions: &[(i64, u64)],
    runs: Vec<(WatchCreateRequest, Vec<WatchResponse>)>,
) -> Vec<Guarantee> {
    let compact = |(revision, call): &(i64, u64)| {
        op((*call, 0), Input::Compact { revision: *revision }, Output::Unknown)
    };
    let history = History {
        ops: compactions.iter().map(compact).collect(),
        watchers: series(runs),
        goals: [(1, store.revision())].into(),
        ..History::default()
    };
    check(&history, store).into_iter().map(|fault| fault.rule).collect()
}

/// The guarantees found broken in one watcher.
fn found(
    store: &Store,
    request: &WatchCreateRequest,
    responses: Vec<WatchResponse>,
) -> Vec<Guarantee> {
    found_in(store, &[], vec![(request.clone(), responses)])
}

/// The guarantees found broken after a change to a correct recording from revision 2 on.
fn found_after(
    adapt: impl Fn(&mut WatchCreateRequest),
    change: impl Fn(&mut Vec<WatchResponse>),
) -> Vec<Guarantee> {
    let store = store();
    let mut request = everything(2);
    adapt(&mut request);
    let mut responses = responses(&store, &request);
    assert_eq!(found(&store, &request, responses.clone()), [], "{request:?}");
    change(&mut responses);
    found(&store, &request, responses)
}

/// The index of the response with a revision's events, in a recording with one response for each revision.
fn place_of(responses: &[WatchResponse], revision: i64) -> usize {
    let tells = |response: &WatchResponse| {
        let kvs = response.events.iter().filter_map(|event| event.kv.as_ref());
        kvs.map(|kv| kv.mod_revision).any(|reported| reported == revision)
    };
    responses.iter().position(tells).expect("the revision is told")
}

fn event(responses: &mut [WatchResponse], revision: i64) -> &mut Event {
    let place = place_of(responses, revision);
    &mut responses[place].events[0]
}

#[test]
fn recordings_without_fault_pass() {
    let store = store();
    let plain = everything(0);
    let requests = [
        everything(0),
        everything(1),
        everything(5),
        WatchCreateRequest { prev_kv: true, fragment: true, ..everything(2) },
        WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..everything(2) },
        WatchCreateRequest { filters: vec![FilterType::Nodelete.into()], ..everything(2) },
        WatchCreateRequest { filters: vec![0, 1], ..everything(2) },
        WatchCreateRequest { key: "a".into(), range_end: "".into(), ..plain.clone() },
        WatchCreateRequest { key: "a".into(), range_end: "c".into(), ..everything(2) },
        WatchCreateRequest { key: "c".into(), range_end: "\0".into(), ..plain.clone() },
        WatchCreateRequest { key: "".into(), range_end: "".into(), ..plain },
    ];
    for request in requests {
        let responses = responses(&store, &request);
        assert_eq!(found(&store, &request, responses), [], "{request:?}");
    }
}

#[test]
fn ordered() {
    let change = |responses: &mut Vec<WatchResponse>| {
        let (one, other) = (place_of(responses, 6), place_of(responses, 7));
        responses.swap(one, other);
        responses[other].header = responses[one].header;
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Ordered]);
    // Events within a revision have the order of the transaction.
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 4);
        responses[place].events.swap(0, 1);
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Ordered]);
}

#[test]
fn unique() {
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 6);
        let again = responses[place].events[0].clone();
        responses[place].events.push(again);
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Unique]);
    // In another response.
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 6);
        responses.insert(place, responses[place].clone());
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Unique]);
}

/// Splits the response with revision 9 into two.
fn split(responses: &mut Vec<WatchResponse>, is_fragmented: bool) {
    let place = place_of(responses, 9);
    let mut rest = responses[place].clone();
    rest.events = responses[place].events.split_off(1);
    responses[place].fragment = is_fragmented;
    responses.insert(place + 1, rest);
}

#[test]
fn atomic() {
    assert_eq!(found_after(|_| (), |responses| split(responses, false)), [Guarantee::Atomic]);
    let fragment = |request: &mut WatchCreateRequest| request.fragment = true;
    assert_eq!(found_after(fragment, |responses| split(responses, false)), [Guarantee::Atomic]);
    assert_eq!(found_after(fragment, |responses| split(responses, true)), []);
    assert_eq!(found_after(|_| (), |responses| split(responses, true)), [Guarantee::WellFormed]);
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 4);
        responses[place].events.pop();
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Atomic]);
}

#[test]
fn reliable() {
    // Every missing revision is found, by one guarantee or another.
    for revision in 2..=11 {
        let change = |responses: &mut Vec<WatchResponse>| {
            responses.remove(place_of(responses, revision));
        };
        let found = found_after(|_| (), change);
        let expected = match revision {
            2 => Guarantee::Resumable,
            11 => Guarantee::Bookmarkable,
            _ => Guarantee::Reliable,
        };
        assert_eq!(found, [expected], "without {revision}");
    }
    let change = |responses: &mut Vec<WatchResponse>| {
        responses.pop();
        responses.remove(place_of(responses, 7));
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Reliable]);
    // The last responses are missing.
    let change = |responses: &mut Vec<WatchResponse>| responses.truncate(responses.len() - 2);
    assert_eq!(found_after(|_| (), change), [Guarantee::Reliable]);
}

#[test]
fn resumable() {
    let from_five = |request: &mut WatchCreateRequest| request.start_revision = 5;
    let change = |responses: &mut Vec<WatchResponse>| {
        responses.pop();
        responses.remove(place_of(responses, 5));
    };
    assert_eq!(found_after(from_five, change), [Guarantee::Resumable]);
    // An event before the start revision.
    let early = |request: &WatchCreateRequest, responses: &mut Vec<WatchResponse>| {
        let events = events(&store(), request, NOW..=NOW);
        responses.insert(1, WatchResponse { events, ..response(NOW) });
    };
    let change = |responses: &mut Vec<WatchResponse>| early(&everything(5), responses);
    assert_eq!(found_after(from_five, change), [Guarantee::Resumable]);
    // A watch from now on starts after the revision of the `created` response.
    let now = |request: &mut WatchCreateRequest| request.start_revision = 0;
    let change = |responses: &mut Vec<WatchResponse>| early(&everything(0), responses);
    assert_eq!(found_after(now, change), [Guarantee::Resumable]);
    let change = |responses: &mut Vec<WatchResponse>| {
        responses.pop();
        responses.remove(1);
    };
    assert_eq!(found_after(now, change), [Guarantee::Resumable]);
}

/// A series that got all events up to revision 6, and resumes from `start_revision` at another member.
fn resumed(store: &Store, start_revision: i64) -> Vec<(WatchCreateRequest, Vec<WatchResponse>)> {
    let mut first = responses(store, &everything(2));
    first.truncate(place_of(&first, 7));
    let second = everything(start_revision);
    let responses = responses(store, &second);
    vec![(everything(2), first), (second, responses)]
}

#[test]
fn resumable_over_a_disconnection() {
    let store = store();
    assert_eq!(found_in(&store, &[], resumed(&store, 7)), []);
    for start_revision in [6, 8] {
        let found = found_in(&store, &[], resumed(&store, start_revision));
        assert_eq!(found, [Guarantee::Resumable], "from {start_revision}");
    }
    // A watcher without any response changes nothing.
    let mut runs = resumed(&store, 7);
    runs.insert(1, (everything(7), Vec::new()));
    assert_eq!(found_in(&store, &[], runs), []);
    // The second watcher must repeat events that were lost with the connection.
    let mut runs = resumed(&store, 7);
    let (_, responses) = &mut runs[1];
    responses.remove(1);
    responses.pop();
    assert_eq!(found_in(&store, &[], runs), [Guarantee::Resumable]);
}

#[test]
fn bookmarkable() {
    // Progress before an event of an earlier or the same revision.
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 8);
        responses.insert(place, progress(8));
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Bookmarkable]);
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 8);
        responses.insert(place, progress(7));
    };
    assert_eq!(found_after(|_| (), change), []);
    // Progress that is older than the last event, or than earlier progress.
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 8);
        responses.insert(place, progress(6));
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Bookmarkable]);
    let change = |responses: &mut Vec<WatchResponse>| responses.push(progress(10));
    assert_eq!(found_after(|_| (), change), [Guarantee::Bookmarkable]);
    // Progress before the start revision.
    let future = |request: &mut WatchCreateRequest| request.start_revision = 9;
    let change = |responses: &mut Vec<WatchResponse>| responses.insert(1, progress(8));
    assert_eq!(found_after(future, change), [Guarantee::Bookmarkable]);
    // The revision in a header counts as progress too.
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 8);
        responses[place].header.as_mut().unwrap().revision = 7;
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::Bookmarkable]);
}

#[test]
fn previous_value() {
    let asked = |request: &mut WatchCreateRequest| request.prev_kv = true;
    let stale = |responses: &mut Vec<WatchResponse>| {
        event(responses, 10).prev_kv = event(responses, 9).prev_kv.clone();
    };
    assert_eq!(found_after(asked, stale), [Guarantee::PreviousValue]);
    let missing = |responses: &mut Vec<WatchResponse>| event(responses, 9).prev_kv = None;
    assert_eq!(found_after(asked, missing), [Guarantee::PreviousValue]);
    let wrong = |responses: &mut Vec<WatchResponse>| {
        event(responses, 5).prev_kv.as_mut().unwrap().value = "1".into();
    };
    assert_eq!(found_after(asked, wrong), [Guarantee::PreviousValue]);
    let not_asked = |responses: &mut Vec<WatchResponse>| {
        event(responses, 5).prev_kv = event(responses, 5).kv.clone();
    };
    assert_eq!(found_after(|_| (), not_asked), [Guarantee::PreviousValue]);
}

#[test]
fn previous_value_may_be_lacking_after_a_compaction_only() {
    let request = WatchCreateRequest { prev_kv: true, ..everything(2) };
    for (compacted, begun, expected) in [(9, 0, None), (8, 0, Some(())), (9, 100, Some(()))] {
        let store = store();
        let mut responses = responses(&store, &request);
        event(&mut responses, 9).prev_kv = None;
        let expected: Vec<Guarantee> =
            expected.map(|()| Guarantee::PreviousValue).into_iter().collect();
        let found = found_in(&store, &[(compacted, begun)], vec![(request.clone(), responses)]);
        assert_eq!(found, expected, "to {compacted} at {begun}");
    }
}

#[test]
fn is_create() {
    // A key that was deleted and created again has the create revision of its first life.
    let change = |responses: &mut Vec<WatchResponse>| {
        event(responses, 6).kv.as_mut().unwrap().create_revision = 2;
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::IsCreate]);
    let change = |responses: &mut Vec<WatchResponse>| {
        event(responses, 7).kv.as_mut().unwrap().version = 1;
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::IsCreate]);
    let change = |responses: &mut Vec<WatchResponse>| {
        event(responses, 5).kv.as_mut().unwrap().create_revision = 2;
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::IsCreate]);
}

#[test]
fn filtered() {
    let requests: [fn(&mut WatchCreateRequest); 2] = [
        |request| request.filters = vec![FilterType::Noput.into()],
        |request| (request.key, request.range_end) = ("a".into(), "b".into()),
    ];
    for adapt in requests {
        let change = |responses: &mut Vec<WatchResponse>| {
            let events = events(&store(), &everything(0), 8..=8);
            let place = place_of(responses, 9);
            responses.insert(place, WatchResponse { events, ..response(8) });
        };
        assert_eq!(found_after(adapt, change), [Guarantee::Filtered]);
    }
}

#[test]
fn an_event_that_never_happened_is_found() {
    let change = |responses: &mut Vec<WatchResponse>| {
        event(responses, 7).kv.as_mut().unwrap().value = "7".into();
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::True]);
    let change = |responses: &mut Vec<WatchResponse>| {
        let place = place_of(responses, 7);
        let mut invented = responses[place].events[0].clone();
        invented.kv.as_mut().unwrap().key = "x".into();
        responses[place].events.push(invented);
    };
    assert_eq!(found_after(|_| (), change), [Guarantee::True]);
}

/// Breaks a guarantee in the responses of a watcher.
type Change = fn(&mut Vec<WatchResponse>);

#[test]
fn responses_of_the_wrong_form_are_found() {
    let changes: [(Guarantee, Change); 5] = [
        (Guarantee::CreatedFirst, |responses| drop(responses.remove(0))),
        (Guarantee::CreatedFirst, |responses| responses.insert(1, responses[0].clone())),
        (Guarantee::WellFormed, |responses| responses[1].header = None),
        (Guarantee::WellFormed, |responses| responses[2].fragment = true),
        (Guarantee::RightlyCancelled, |responses| {
            responses.push(WatchResponse { canceled: true, ..response(11) });
        }),
    ];
    for (guarantee, change) in changes {
        assert_eq!(found_after(|_| (), change), [guarantee]);
    }
    let between_fragments = |responses: &mut Vec<WatchResponse>| {
        split(responses, true);
        responses.insert(place_of(responses, 9) + 1, progress(9));
    };
    let fragment = |request: &mut WatchCreateRequest| request.fragment = true;
    assert_eq!(found_after(fragment, between_fragments), [Guarantee::WellFormed]);
}

/// The guarantees found broken in a series that got all events up to revision `reported`, was cancelled by `cancellation`, and
/// resumes from `next`. A compaction is its revision with the place of the call.
fn found_after_compaction(
    (reported, next): (i64, i64),
    cancellation: WatchResponse,
    compaction: Option<(i64, u64)>,
) -> Vec<Guarantee> {
    let store = store();
    let mut first = responses(&store, &everything(2));
    first.truncate(place_of(&first, reported) + 1);
    first.push(cancellation);
    let second = everything(next);
    let responses = responses(&store, &second);
    let runs = vec![(everything(2), first), (second, responses)];
    found_in(&store, compaction.as_slice(), runs)
}

#[test]
fn a_watcher_is_cancelled_only_by_a_compaction_of_what_it_wants() {
    let canceled = WatchResponse { canceled: true, compact_revision: 8, ..response(0) };
    let found = |places, compaction| found_after_compaction(places, canceled.clone(), compaction);
    let wrong = [Guarantee::RightlyCancelled];
    assert_eq!(found((5, 8), None), wrong, "nothing was compacted");
    assert_eq!(found((5, 8), Some((7, 0))), wrong, "not that");
    assert_eq!(found((5, 8), Some((8, 1000))), wrong, "not yet");
    assert_eq!(found((5, 8), Some((8, 0))), []);
    assert_eq!(found((6, 8), Some((8, 0))), []);
    assert_eq!(found((7, 8), Some((8, 0))), wrong, "it wants 8, which is left");
    assert_eq!(found((5, 9), Some((8, 0))), [Guarantee::Resumable], "8 is left");
    let of_a_revision = WatchResponse { header: header(9), ..canceled.clone() };
    let found = found_after_compaction((5, 8), of_a_revision, Some((8, 0)));
    assert_eq!(found, [Guarantee::WellFormed]);
}
