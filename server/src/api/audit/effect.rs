//! The effect of a write on the keys: the revision that it made, the branches that ran, and the number of deleted keys.
//!
//! The revision in a response's header does not show that effect. A delete that finds no key, and a transaction whose branch
//! only reads, get the revision that the write before them has made.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_machine::Reply;
use kvorum_proto::wire::response_op::Response;
use kvorum_proto::wire::{ResponseHeader, TxnResponse};
use parking_lot::Mutex;
use prost::Message;

/// The effect of an applied write. It holds no values.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct Effect {
    /// The revision that the write made. `None` if it changed no key.
    pub(super) revision: Option<i64>,
    /// `None` if no delete ran.
    pub(super) deleted_count: Option<i64>,
    /// The branches of a transaction that ran. The first one is that of the outermost transaction.
    pub(super) branches: Vec<Branch>,
}

/// The branch of a transaction that ran.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Branch {
    pub(super) succeeded: bool,
    /// The result of each of its operations, in the order of the request.
    pub(super) operations: Vec<Operation>,
}

/// The result of an operation in a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Operation {
    Read,
    Put,
    Delete {
        deleted_count: i64,
    },
    /// A nested transaction, with the index of its branch in [`Effect::branches`].
    Txn {
        branch: usize,
    },
}

/// A write that was applied, as far as its reply describes it.
pub(super) enum Applied {
    Known(Effect),
    /// The reply to a lease revoke does not list the deleted keys. `revoke.rs` looks them up in the store.
    LeaseRevoke {
        /// The revision in the response's header. `None` if the lease is known to have had no keys.
        revision: Option<i64>,
    },
}

/// Hands the replies of a request's writes to its line. Does nothing without an audit log.
///
/// A lock or an election may write several times for one request. The first write that changes a key counts.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Option<Arc<Mutex<Option<Applied>>>>);

impl Recorder {
    pub(super) fn enabled() -> Recorder {
        Recorder(Some(Arc::default()))
    }

    /// Records the reply to a command. It need not have its values yet.
    pub(crate) fn record(&self, reply: &Reply) {
        self.record_with(|| match reply {
            Reply::Put(put) => {
                let revision = Some(revision_of(put.header));
                Some(Applied::Known(Effect { revision, ..Effect::default() }))
            }
            Reply::DeleteRange(delete) => Some(Applied::Known(Effect {
                revision: (delete.deleted > 0).then(|| revision_of(delete.header)),
                deleted_count: Some(delete.deleted),
                branches: Vec::new(),
            })),
            Reply::Txn(txn) => Some(Applied::Known(Effect::of_txn(txn))),
            Reply::LeaseRevoke { response, was_empty } => Some(Applied::LeaseRevoke {
                revision: (!was_empty).then(|| revision_of(response.header)),
            }),
            _ => None,
        });
    }

    /// Records the response to a transaction.
    pub(crate) fn record_txn(&self, response: &TxnResponse) {
        self.record_with(|| Some(Applied::Known(Effect::of_txn(response))));
    }

    fn record_with(&self, applied: impl FnOnce() -> Option<Applied>) {
        let Some(slot) = &self.0 else { return };
        let mut slot = slot.lock();
        if !matches!(*slot, Some(Applied::Known(Effect { revision: Some(_), .. }))) {
            *slot = applied();
        }
    }

    pub(super) fn take(&self) -> Option<Applied> {
        self.0.as_ref()?.lock().take()
    }
}

impl Effect {
    fn of_txn(response: &TxnResponse) -> Effect {
        // The client chooses how deep transactions nest, so this does not recurse.
        let mut txns = vec![response];
        let mut branches = Vec::new();
        let mut has_put = false;
        let mut deleted_count = None;
        while let Some(&txn) = txns.get(branches.len()) {
            let results = txn.responses.iter().map(|operation| match &operation.response {
                Some(Response::ResponseRange(_)) | None => Operation::Read,
                Some(Response::ResponsePut(_)) => {
                    has_put = true;
                    Operation::Put
                }
                Some(Response::ResponseDeleteRange(delete)) => {
                    *deleted_count.get_or_insert(0) += delete.deleted;
                    Operation::Delete { deleted_count: delete.deleted }
                }
                Some(Response::ResponseTxn(nested)) => {
                    txns.push(nested);
                    Operation::Txn { branch: txns.len() - 1 }
                }
            });
            branches.push(Branch { succeeded: txn.succeeded, operations: results.collect() });
        }
        let has_changed = has_put || deleted_count.is_some_and(|count| count > 0);
        let revision = has_changed.then(|| revision_of(response.header));
        Effect { revision, deleted_count, branches }
    }
}

/// Decodes the response of an etcd to a request of `method`. `None` unless the method writes keys.
pub(super) fn decode_reply(method: &str, response: &Bytes) -> Option<Reply> {
    let response = response.clone();
    let reply = match method {
        "/etcdserverpb.KV/Put" => Message::decode(response).map(Reply::Put),
        "/etcdserverpb.KV/DeleteRange" => Message::decode(response).map(Reply::DeleteRange),
        "/etcdserverpb.KV/Txn" => Message::decode(response).map(Reply::Txn),
        "/etcdserverpb.Lease/LeaseRevoke" => Message::decode(response)
            .map(|response| Reply::LeaseRevoke { response, was_empty: false }),
        _ => return None,
    };
    reply.ok()
}

fn revision_of(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
