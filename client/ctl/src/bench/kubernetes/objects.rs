//! The keys, values and transactions with which an API server writes nodes' leases and pods.
//!
//! Every change compares the object's mod revision with the one that the writer knows. If another one is found, the
//! answer has the object as it is, and the writer tries again with that.
//!
//! A value begins like that of an API server, and then has the time at which the change was due, so that its event can be
//! measured. The rest are random bytes.
//!
//! ```text
//!  | "k8s\0" | nanoseconds since the start of the program, u64 LE | random bytes |
//! ```

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_client::api::etcdserverpb::response_op::Response;
use kvorum_client::api::etcdserverpb::{TxnRequest, TxnResponse};
use kvorum_client::txn;
use prost::{DecodeError, Message};

use crate::bench::keys::Values;

/// The beginning of each value.
const MAGIC: [u8; 4] = *b"k8s\0";
/// Length of the part of a value that is not random.
pub const STAMP_BYTES: usize = MAGIC.len() + size_of::<u64>();

/// Number of namespaces that the pods are in.
const NAMESPACES: u64 = 100;

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    RenewLease,
    CreatePod,
    BindPod,
    UpdatePod,
    DeletePod,
}

impl Change {
    /// Every kind.
    pub const ALL: [Change; 5] = [
        Change::RenewLease,
        Change::CreatePod,
        Change::BindPod,
        Change::UpdatePod,
        Change::DeletePod,
    ];

    /// The life of a pod: created, bound to a node, starting, running, ending, deleted.
    pub const POD_LIFE: [Change; 6] = [
        Change::CreatePod,
        Change::BindPod,
        Change::UpdatePod,
        Change::UpdatePod,
        Change::UpdatePod,
        Change::DeletePod,
    ];

    /// The name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Change::RenewLease => "renew-lease",
            Change::CreatePod => "create-pod",
            Change::BindPod => "bind-pod",
            Change::UpdatePod => "update-pod",
            Change::DeletePod => "delete-pod",
        }
    }
}

/// Creates keys and values.
pub struct Objects {
    leases: String,
    pods: String,
    /// The time from which values count.
    epoch: Instant,
    lease_values: RefCell<Values>,
    pod_values: RefCell<Values>,
}

impl Objects {
    /// Creates objects of these sizes. All keys begin with `prefix`.
    pub fn new(prefix: &str, lease_bytes: usize, pod_bytes: usize, seed: u64) -> Objects {
        Objects {
            leases: format!("{prefix}leases/kube-node-lease/"),
            pods: format!("{prefix}pods/"),
            epoch: Instant::now(),
            lease_values: RefCell::new(Values::new(lease_bytes, seed)),
            pod_values: RefCell::new(Values::new(pod_bytes, !seed)),
        }
    }

    /// The prefix of the nodes' leases.
    pub fn lease_prefix(&self) -> &str {
        &self.leases
    }

    /// The prefix of all pods.
    pub fn pod_prefix(&self) -> &str {
        &self.pods
    }

    /// The key of a node's lease.
    pub fn lease_key(&self, node: u64) -> Bytes {
        format!("{}node-{node}", self.leases).into()
    }

    /// The key of a pod.
    pub fn pod_key(&self, number: u64) -> Bytes {
        format!("{}namespace-{}/pod-{number}", self.pods, number % NAMESPACES).into()
    }

    /// Creates the value for a change that is due at `due`. It is empty if the object is deleted.
    pub fn value(&self, change: Change, due: Instant) -> Bytes {
        let values = match change {
            Change::RenewLease => &self.lease_values,
            Change::CreatePod | Change::BindPod | Change::UpdatePod => &self.pod_values,
            Change::DeletePod => return Bytes::new(),
        };
        let random = values.borrow_mut().next();
        let nanos = due.saturating_duration_since(self.epoch).as_nanos();
        let mut value = BytesMut::with_capacity(random.len());
        value.put_slice(&MAGIC);
        value.put_u64_le(u64::try_from(nanos).unwrap_or(u64::MAX));
        value.put_slice(random.get(STAMP_BYTES..).unwrap_or_default());
        value.freeze()
    }

    /// Returns when the change that wrote this value was due; `None` if another program wrote it.
    pub fn due(&self, value: &[u8]) -> Option<Instant> {
        let nanos = value.strip_prefix(&MAGIC)?.first_chunk()?;
        self.epoch.checked_add(Duration::from_nanos(u64::from_le_bytes(*nanos)))
    }
}

/// Encodes a change of an object whose mod revision must be `revision`, or 0 if there must be none.
pub fn transaction(change: Change, key: &Bytes, value: Bytes, revision: i64) -> TxnRequest {
    let key = || key.clone();
    let compared = txn::when(txn::key(key()).is_at_revision(revision));
    let changed = match change {
        Change::DeletePod => compared.then(txn::delete(key())),
        _ => compared.then(txn::put(key(), value)),
    };
    match change {
        // An API server does not ask for the object that is in the place of a new one.
        Change::CreatePod => changed,
        _ => changed.otherwise(txn::get(key())),
    }
    .into()
}

/// The answer to a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The object was changed at this revision.
    Changed(i64),
    /// The object has another mod revision, which is 0 if the answer has no object.
    Conflict(i64),
}

impl Answer {
    /// Reads the answer to a transaction.
    pub fn decode(message: Bytes) -> Result<Answer, DecodeError> {
        let answer = TxnResponse::decode(message)?;
        if answer.succeeded {
            return Ok(Answer::Changed(answer.header.unwrap_or_default().revision));
        }
        let found = answer.responses.iter().find_map(|response| match &response.response {
            Some(Response::ResponseRange(range)) => range.kvs.first(),
            _ => None,
        });
        Ok(Answer::Conflict(found.map_or(0, |kv| kv.mod_revision)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use kvorum_client::api::etcdserverpb::compare::{CompareTarget, TargetUnion};
    use kvorum_client::api::etcdserverpb::request_op::Request;
    use kvorum_client::api::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp};
    use kvorum_client::api::mvccpb::KeyValue;

    use super::*;

    fn objects() -> Objects {
        Objects::new("/registry/", 12, 100, 1)
    }

    #[test]
    fn keys_are_those_of_an_api_server() {
        let objects = objects();
        assert_eq!(objects.lease_key(7), "/registry/leases/kube-node-lease/node-7");
        assert_eq!(objects.pod_key(1234), "/registry/pods/namespace-34/pod-1234");
        assert!(objects.lease_key(7).starts_with(objects.lease_prefix().as_bytes()));
        assert!(objects.pod_key(7).starts_with(objects.pod_prefix().as_bytes()));
    }

    #[test]
    fn a_value_has_its_size_and_tells_when_it_was_due() {
        let objects = objects();
        let due = Instant::now() + Duration::from_micros(1_234);
        for (change, bytes) in [(Change::RenewLease, 12), (Change::BindPod, 100)] {
            let value = objects.value(change, due);
            assert_eq!((value.len(), objects.due(&value)), (bytes, Some(due)));
        }
        assert_eq!(objects.due(b"k8s\0short"), None);
        assert_eq!(objects.due(b"other value that is long enough"), None);
    }

    #[test]
    fn every_change_compares_the_revision() {
        let key = Bytes::from("k");
        for change in Change::ALL {
            let request = transaction(change, &key, Bytes::from("v"), 9);
            assert_eq!(request.compare[0].target_union, Some(TargetUnion::ModRevision(9)));
            assert_eq!(request.compare[0].target, i32::from(CompareTarget::Mod));
            let is_delete =
                matches!(request.success[0].request, Some(Request::RequestDeleteRange(_)));
            assert_eq!(is_delete, change == Change::DeletePod);
            assert_eq!(request.failure.is_empty(), change == Change::CreatePod);
        }
    }

    #[test]
    fn answers_have_the_revision_to_compare_next() {
        let header = Some(ResponseHeader { revision: 12, ..Default::default() });
        let decode = |answer: TxnResponse| Answer::decode(answer.encode_to_vec().into()).unwrap();
        let changed = TxnResponse { header, succeeded: true, ..Default::default() };
        assert_eq!(decode(changed.clone()), Answer::Changed(12));
        let kv = KeyValue { mod_revision: 5, ..Default::default() };
        let range = RangeResponse { kvs: vec![kv], ..Default::default() };
        let responses = vec![ResponseOp { response: Some(Response::ResponseRange(range)) }];
        let refused = TxnResponse { succeeded: false, responses, ..changed.clone() };
        assert_eq!(decode(refused), Answer::Conflict(5));
        assert_eq!(decode(TxnResponse { succeeded: false, ..changed }), Answer::Conflict(0));
    }
}
