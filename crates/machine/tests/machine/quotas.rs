//! Quotas by prefix.

use std::ops::ControlFlow;

use kvorum_machine::quota::{Excess, Limits, Resource, STEP_ITEMS};
use kvorum_machine::{CommandError, Outcome, Reply};
use kvorum_mvcc::Read;
use kvorum_proto::entry::quota_change::Change;
use kvorum_proto::entry::{CommandKind, QuotaChange};
use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{RequestOp, TxnRequest};
use kvorum_random::Random;
use kvorum_types::{KeyRange, Usage};
use prost::Message;

use crate::fixture::{Fixture, bytes, commands, delete, put, transfer};

const NO_LIMITS: Limits = Limits { key_count: None, live_bytes: None, history_bytes: None };

fn change(fixture: &mut Fixture, change: Change) -> Outcome {
    let request = QuotaChange { change: Some(change) }.encode_to_vec();
    fixture.command(CommandKind::Quota, request.into())
}

fn set(fixture: &mut Fixture, prefix: &str, limits: Limits) {
    assert_eq!(change(fixture, Change::Set(limits.to_proto(bytes(prefix)))), Ok(Reply::Quota));
}

fn excess(outcome: Outcome) -> Excess {
    match outcome {
        Err(CommandError::QuotaExceeded(excess)) => *excess,
        other => panic!("{other:?}"),
    }
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// Asserts that the machine has counted what the store holds, by the errors for one more key.
fn assert_counted(fixture: &mut Fixture, prefix: &str) {
    let mut usage = Usage::default();
    fixture.view().visit_usage(&KeyRange::prefix(bytes(prefix)), |key| {
        usage += key.usage();
        ControlFlow::Continue(())
    });
    let wide = Limits { history_bytes: Some(u64::MAX), ..NO_LIMITS };
    for limits in [
        Limits { key_count: Some(0), ..wide },
        Limits { live_bytes: Some(0), ..wide },
        Limits { history_bytes: Some(0), ..wide },
    ] {
        set(fixture, prefix, limits);
        let excess = excess(fixture.put(&format!("{prefix}new"), "v"));
        assert_eq!(excess.used, excess.resource.of(&usage), "{excess}");
    }
    set(fixture, prefix, wide);
}

#[test]
fn a_write_beyond_a_limit_fails_as_a_whole_and_one_that_shrinks_passes() {
    let mut fixture = Fixture::new();
    fixture.put("a/1", "1234567").unwrap();
    set(&mut fixture, "a/", Limits { live_bytes: Some(20), ..NO_LIMITS });
    fixture.put("a/2", "1234567").unwrap();
    let text = "quota of prefix \"a/\" exceeded: the limit is 20 bytes, 20 are in use, this write would make it 23";
    assert_eq!(fixture.put("a/3", "").unwrap_err().to_string(), text);

    let (revision, lease) = (fixture.view().revision(), 7);
    fixture.grant(lease, 60).unwrap();
    excess(fixture.put_leased("a/3", "", lease));
    excess(fixture.txn(&txn([put("b", "1"), put("a/3", "")].map(Request::RequestPut))));
    assert_eq!((fixture.view().revision(), fixture.keys_of(lease)), (revision, Some(vec![])));

    let swap =
        [Request::RequestPut(put("a/3", "")), Request::RequestDeleteRange(delete("a/1", ""))];
    fixture.txn(&txn(swap)).unwrap();
    set(&mut fixture, "a/", Limits { live_bytes: Some(1), key_count: Some(1), ..NO_LIMITS });
    fixture.put("a/2", "123").unwrap();
    fixture.put("a0", "beside the prefix").unwrap();
    assert_eq!(excess(fixture.put("a/4", "")).resource, Resource::Keys);
    assert_eq!(change(&mut fixture, Change::Delete(bytes("a/"))), Ok(Reply::Quota));
    assert_eq!(change(&mut fixture, Change::Delete(bytes("a/"))), Err(CommandError::QuotaNotFound));
    fixture.put("a/4", "").unwrap();
    let long = Change::Set(NO_LIMITS.to_proto(vec![0; 1025].into()));
    assert_eq!(change(&mut fixture, long), Err(CommandError::TooManyQuotas));
}

#[test]
fn a_compaction_frees_history_and_deletions_pass_without_one() {
    let mut fixture = Fixture::new();
    set(&mut fixture, "a", Limits { history_bytes: Some(30), ..NO_LIMITS });
    fixture.grant(7, 60).unwrap();
    fixture.put("a1", "12345678").unwrap();
    fixture.put("a1", "12345678").unwrap();
    fixture.put_leased("a2", "12345678", 7).unwrap();
    assert_eq!(excess(fixture.put("a1", "")).needed, 32);
    fixture.delete("a1", "").unwrap();
    fixture.revoke(7).unwrap();
    fixture.compact(2).unwrap();
    assert_eq!(excess(fixture.put("a1", "12345")).used, 24);
    fixture.put("a1", "1234").unwrap();
}

#[test]
fn nested_counts_follow_writes_compactions_starts_and_snapshots() {
    const PREFIXES: [&str; 5] = ["", "a", "a/b", "a/b/c", "b"];
    let (mut fixture, mut random) = (Fixture::new(), Random::new(1));
    fixture.put("first", "1").unwrap();
    for step in 0..1500 {
        let folder = ["a", "a/b", "a/b/c", "a/c", "b", "c"][random.below(6) as usize];
        let key = format!("{folder}{}", random.below(5));
        match random.below(40) {
            0 => drop(fixture.compact(fixture.view().revision() - random.below(9) as i64)),
            1 => drop(fixture.checkpoint().unwrap()),
            2 => fixture = fixture.restart().unwrap(),
            3 => fixture.maintain(),
            4..10 => drop(fixture.delete(&key, &format!("{folder}4")).unwrap()),
            10..13 => assert_counted(&mut fixture, PREFIXES[step % PREFIXES.len()]),
            _ => drop(fixture.put(&key, &"v".repeat(random.below(200) as usize)).unwrap()),
        }
    }
    let (info, mut other) = (fixture.checkpoint().unwrap(), Fixture::new());
    let checkpoint = transfer(&fixture.checkpoints, &info, &other.checkpoints, 4096).unwrap();
    other.machine.install(checkpoint).unwrap();
    other.log = fixture.log.clone();
    assert_eq!(other.machine.reader().quotas().iter().len(), PREFIXES.len());
    PREFIXES.iter().for_each(|prefix| assert_counted(&mut other, prefix));
}

#[test]
fn a_count_that_is_prepared_between_writes_and_compactions_is_exact() {
    let (mut fixture, key_count) = (Fixture::new(), 2 * STEP_ITEMS);
    let key = |number: u64| format!("a/{number:06}");
    let puts = (0..key_count).map(|it| put(&key(it), "value").encode_to_vec().into());
    fixture.apply(commands(puts.map(|put| (CommandKind::Put, put))));
    let quota = Limits { history_bytes: Some(0), ..NO_LIMITS }.to_proto(bytes("a/"));
    for step in 1..4 {
        assert_eq!(change(&mut fixture, Change::Prepare(quota.clone())), Ok(Reply::Quota));
        for number in (0..key_count).step_by(1000) {
            fixture.put(&key(number), "a longer value").unwrap();
            fixture.delete(&key(number + step), "").unwrap();
        }
        fixture.compact(step as i64 * 5000).unwrap();
    }
    assert!(fixture.machine.reader().quotas().is_empty());
    assert_counted(&mut fixture, "a/");
}
