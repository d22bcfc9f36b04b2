//! Holes of etcd: requests that a release answers although the user lacks the permission.
//!
//! A hole explains a difference only if the first server refuses the request for its sender, and the second does not.

use kvorum_proto::api::etcdserverpb::TxnRequest;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use tonic::Code;

use crate::admin::Admin;
use crate::case::{Call, Case};
use crate::keys::Keys;
use crate::leases::Leases;
use crate::rules::Rules;
use crate::server::Answer;

/// A known hole.
pub struct Hole {
    /// The name of its advisory.
    pub name: &'static str,
    /// True for requests that go through it.
    is_met_by: fn(&Call) -> bool,
}

/// Holes of etcd 3.5.1. Later releases of 3.5, and 3.7.4, have closed them.
const HOLES_OF_3_5_1: [Hole; 5] = [
    Hole {
        name: "CVE-2026-33413: members, alarms, leases and compactions need no permission",
        is_met_by: needs_no_permission,
    },
    Hole {
        name: "CVE-2023-32082: LeaseTimeToLive tells names of keys",
        is_met_by: |call| matches!(call, Call::Leases(Leases::LeaseTimeToLive { keys: true, .. })),
    },
    Hole {
        name: "CVE-2026-33343: transactions within transactions are not checked",
        is_met_by: |call| has_operation(call, |request| matches!(request, Request::RequestTxn(_))),
    },
    Hole {
        name: "CVE-2026-44283: puts in transactions return previous values, and take any lease",
        is_met_by: |call| {
            has_operation(call, |request| match request {
                Request::RequestPut(put) => put.prev_kv || put.lease != 0,
                _ => false,
            })
        },
    },
    Hole {
        name: "GHSA-xg4h-6gfc-h4m8: a watch from a key on needs a permission for that key alone",
        is_met_by: |call| matches!(call, Call::Keys(Keys::Watch(watch)) if watch.range_end == "\0"),
    },
];

/// The holes of a release of etcd.
pub fn of(version: &str) -> &'static [Hole] {
    if version == "3.5.1" { &HOLES_OF_3_5_1 } else { &[] }
}

/// True for a difference that kvorum means, and that `tests/etcd/compat/differences.md` has:
///
/// - It tells everybody that authentication is on, also with an invalid token.
/// - It answers only users, also a transaction that names no key.
pub fn is_meant(case: &Case, ours: &Answer, theirs: &Answer) -> bool {
    let is_unknown =
        |answer: &Answer| answer.as_ref().is_err_and(|refusal| refusal.is_about_the_user());
    match &case.call {
        Call::Rules(Rules::AuthStatus) => ours.is_ok() && is_unknown(theirs),
        Call::Keys(Keys::Txn(txn)) => names_no_key(txn) && is_unknown(ours) && theirs.is_ok(),
        _ => false,
    }
}

fn names_no_key(txn: &TxnRequest) -> bool {
    let mut open = vec![txn];
    while let Some(txn) = open.pop() {
        if !txn.compare.is_empty() {
            return false;
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.request {
                Some(Request::RequestTxn(nested)) => open.push(nested),
                Some(_) => return false,
                None => {}
            }
        }
    }
    true
}

impl Hole {
    /// True if the hole is why the second server allows what the first refuses.
    pub fn explains(&self, case: &Case, ours: &Answer, theirs: &Answer) -> bool {
        is_refused(ours) && !is_refused(theirs) && (self.is_met_by)(&case.call)
    }
}

/// True if the sender of the request lacks a permission or is nobody.
fn is_refused(answer: &Answer) -> bool {
    match answer {
        Err(refusal) => refusal.code == Code::PermissionDenied || refusal.is_about_the_user(),
        // A watch is refused in an answer.
        Ok(text) => text.contains("cancel_reason: \"rpc error"),
    }
}

fn needs_no_permission(call: &Call) -> bool {
    match call {
        Call::Keys(call) => matches!(call, Keys::Compact(_)),
        Call::Leases(call) => !matches!(call, Leases::LeaseTimeToLive { keys: true, .. }),
        Call::Admin(call) => matches!(call, Admin::MemberList | Admin::Alarm(_)),
        Call::Rules(_) => false,
    }
}

/// True for a transaction with such an operation in one of its branches.
fn has_operation(call: &Call, is_meant: fn(&Request) -> bool) -> bool {
    let Call::Keys(Keys::Txn(txn)) = call else { return false };
    let mut requests = txn.success.iter().chain(&txn.failure).flat_map(|one| &one.request);
    requests.any(is_meant)
}
