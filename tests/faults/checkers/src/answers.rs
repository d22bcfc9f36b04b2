//! Checks that every response belongs to its own request.
//!
//! A member matches the outcome of a log entry to the request that waits for it. If it confuses two, the response may still
//! fit some order of all requests. These rules need no order, and name the two requests that were confused.

use std::collections::BTreeMap;

use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::response_op::Response;
use kvorum_proto::api::etcdserverpb::{PutRequest, PutResponse, TxnRequest, TxnResponse};
use kvorum_proto::api::mvccpb::KeyValue;

use crate::fault::Fault;
use crate::history::{History, Input, Op, Output};

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A response has the kind and the parts that its request asks for.
    OwnShape,
    /// The revision in the response to a put is that of this put, and of no other write.
    OwnRevision,
}

/// Checks all responses. Reports the first fault of each rule.
pub fn check(history: &History) -> Vec<Fault<Rule>> {
    let misfit = history.ops.iter().find(|op| !fits(&op.input, &op.output));
    let what = "the response is that of another request";
    let misfit = misfit.map(|op| Fault::new(Rule::OwnShape, what).between([op]));
    misfit.into_iter().chain(foreign_revision(history)).collect()
}

fn fits(input: &Input, output: &Output) -> bool {
    match (input, output) {
        (Input::Put(request), Output::Put(response)) => put_fits(request, response),
        (Input::Txn(request), Output::Txn(response)) => txn_fits(request, response),
        (_, Output::Unknown | Output::Rejected(_))
        | (Input::DeleteRange(_), Output::DeleteRange(_))
        | (Input::Range(_), Output::Range(_))
        | (Input::Compact { .. }, Output::Compacted { .. })
        | (Input::Grant { .. }, Output::Granted { .. })
        | (Input::KeepAlive { .. }, Output::Kept { .. })
        | (Input::TimeToLive { .. }, Output::Left { .. })
        | (Input::Revoke { .. }, Output::Revoked { .. }) => true,
        _ => false,
    }
}

fn put_fits(request: &PutRequest, response: &PutResponse) -> bool {
    response.prev_kv.as_ref().is_none_or(|previous| request.prev_kv && previous.key == request.key)
}

fn txn_fits(request: &TxnRequest, response: &TxnResponse) -> bool {
    let branch = if response.succeeded { &request.success } else { &request.failure };
    let mut pairs = branch.iter().zip(&response.responses);
    branch.len() == response.responses.len()
        && pairs.all(|(asked, answered)| match (&asked.request, &answered.response) {
            (Some(Request::RequestPut(asked)), Some(Response::ResponsePut(answered))) => {
                put_fits(asked, answered)
            }
            (Some(Request::RequestTxn(asked)), Some(Response::ResponseTxn(answered))) => {
                txn_fits(asked, answered)
            }
            (Some(Request::RequestRange(_)), Some(Response::ResponseRange(_)))
            | (Some(Request::RequestDeleteRange(_)), Some(Response::ResponseDeleteRange(_)))
            | (None, _) => true,
            _ => false,
        })
}

/// Finds a put whose revision another put was told too, or at which a watcher saw another change.
fn foreign_revision(history: &History) -> Option<Fault<Rule>> {
    let mut puts: BTreeMap<i64, (&PutRequest, &Op)> = BTreeMap::new();
    for op in &history.ops {
        let (Input::Put(request), Some(revision)) = (&op.input, op.output.revision()) else {
            continue;
        };
        if let Some((_, other)) = puts.insert(revision, (request, op)) {
            let what = format!("two puts were told revision {revision}");
            return Some(Fault::new(Rule::OwnRevision, what).between([other, op]));
        }
    }
    let heard = history.watchers.iter().flat_map(|watcher| &watcher.heard);
    let mut changes =
        heard.flat_map(|heard| &heard.response.events).filter_map(|it| it.kv.as_ref());
    changes.find_map(|change| {
        let (_, op) = puts.get(&change.mod_revision).filter(|(put, _)| !has_made(put, change))?;
        let (key, revision) = (change.key.escape_ascii(), change.mod_revision);
        let what = format!("revision {revision} is another change of {key}");
        Some(Fault::new(Rule::OwnRevision, what).between([op]))
    })
}

fn has_made(put: &PutRequest, change: &KeyValue) -> bool {
    put.key == change.key && (put.ignore_value || put.value == change.value)
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::etcdserverpb::{RequestOp, ResponseOp};

    use super::*;
    use crate::sample::{delete, history, kv, lost_put, op, put, put_request, told_that_a_is_gone};

    fn rules(history: &History) -> Vec<Rule> {
        check(history).into_iter().map(|fault| fault.rule).collect()
    }

    /// A transaction that puts a key if it succeeds, with a response that has this many puts.
    fn txn(succeeded: bool, puts: usize) -> Op {
        let asked = RequestOp { request: Some(Request::RequestPut(put_request("a", "1"))) };
        let answered = ResponseOp { response: Some(Response::ResponsePut(PutResponse::default())) };
        let request = TxnRequest { success: vec![asked], ..TxnRequest::default() };
        let response = TxnResponse { succeeded, responses: vec![answered; puts], header: None };
        op((1, 2), Input::Txn(request), Output::Txn(response))
    }

    #[test]
    fn responses_to_their_own_requests_are_good() {
        let ops = [put((1, 2), "a", "1", 2), lost_put(3, "a", "2"), delete((4, 5), "a", 1, 3)];
        let history = History { watchers: told_that_a_is_gone(3), ..history(ops) };
        assert_eq!(rules(&history), []);
        assert_eq!(rules(&self::history([txn(true, 1), txn(false, 0)])), []);
    }

    #[test]
    fn a_response_of_another_kind_or_shape_is_refused() {
        let put = put((1, 2), "a", "1", 2);
        let of_a_delete = Op { output: delete((1, 2), "a", 1, 2).output, ..put.clone() };
        let previous = PutResponse { header: None, prev_kv: Some(kv("b", "1", (2, 2, 1))) };
        let with_previous = Op { output: Output::Put(previous), ..put };
        for op in [of_a_delete, with_previous, txn(true, 2), txn(false, 1)] {
            assert_eq!(rules(&history([op])), [Rule::OwnShape]);
        }
    }

    #[test]
    fn a_put_with_the_revision_of_another_write_is_refused() {
        let both = history([put((1, 4), "a", "1", 2), put((2, 3), "b", "2", 2)]);
        assert_eq!(rules(&both), [Rule::OwnRevision]);
        let watched =
            History { watchers: told_that_a_is_gone(2), ..history([put((1, 2), "b", "1", 2)]) };
        assert_eq!(rules(&watched), [Rule::OwnRevision]);
    }
}
