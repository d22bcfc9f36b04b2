//! The history of a run: requests and responses of its clients, in the messages of the API.
//!
//! Every event of a history has a [`Moment`]: the time on the run's one clock, and the event's place in the order of
//! all events. Checkers of order use places alone; the lease checker uses the clock as well.
//!
//! A request ends in one of three ways. It was *answered*; it was *rejected*, so it was carried out and changed
//! nothing; or its outcome is *unknown*, so it may take effect at any time after its call, or never. Requests that
//! certainly were not carried out are left out of a history.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::response_op::Response;
use kvorum_proto::api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchResponse,
};
use prost::Message;

/// The time and the place of an event. Moments are ordered by place.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Moment {
    /// Nanoseconds on the run's clock.
    pub at: u64,
    /// The event's number in the history; no two events share one.
    pub place: u64,
}

impl Ord for Moment {
    fn cmp(&self, other: &Moment) -> Ordering {
        self.place.cmp(&other.place)
    }
}

impl PartialOrd for Moment {
    fn partial_cmp(&self, other: &Moment) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Moment {
    /// A moment for a history without a clock: the place serves as the time.
    pub fn at_place(place: u64) -> Moment {
        Moment { at: place, place }
    }
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Set a key.
    Put(PutRequest),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest),
    /// A transaction.
    Txn(TxnRequest),
    /// Read keys.
    Range(RangeRequest),
    /// Compact the history before a revision.
    Compact {
        /// The compaction revision.
        revision: i64,
    },
    /// Grant a lease.
    Grant {
        /// The lease id.
        id: i64,
        /// The requested TTL in seconds.
        ttl: i64,
    },
    /// Keep a lease alive.
    KeepAlive {
        /// The lease id.
        id: i64,
    },
    /// Ask for the remaining TTL of a lease.
    TimeToLive {
        /// The lease id.
        id: i64,
    },
    /// Revoke a lease.
    Revoke {
        /// The lease id.
        id: i64,
    },
}

/// The reason for which a request was rejected and changed nothing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refusal {
    /// The request named a revision below the compaction revision. For a compaction: one not above it.
    Compacted,
    /// The request named a revision above the current one.
    FutureRevision,
    /// The request set `ignore_value` or `ignore_lease` for a key that does not exist.
    KeyNotFound,
    /// The lease does not exist.
    LeaseNotFound,
    /// The id of the grant belongs to an existing lease.
    LeaseExists,
    /// Any other error. No checker restricts when it may occur.
    Other(String),
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// The response to a put.
    Put(PutResponse),
    /// The response to a deletion.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a read.
    Range(RangeResponse),
    /// The response to a compaction.
    Compacted {
        /// The current revision, from the header.
        revision: i64,
    },
    /// The response to a grant.
    Granted {
        /// The granted TTL in seconds.
        ttl: i64,
    },
    /// The response to a keep-alive.
    Kept {
        /// The new TTL in seconds; 0 if the lease does not exist.
        ttl: i64,
    },
    /// The response to a question for the remaining TTL.
    Left {
        /// The remaining TTL in seconds; -1 if the lease does not exist.
        ttl: i64,
    },
    /// The response to a revocation.
    Revoked {
        /// The current revision, after the lease's keys were deleted.
        revision: i64,
    },
    /// The request was carried out and changed nothing.
    Rejected(Refusal),
    /// The outcome is unknown.
    Unknown,
}

impl Output {
    /// The revision in the response header.
    pub fn revision(&self) -> Option<i64> {
        let of = |header: &Option<ResponseHeader>| header.as_ref().map(|header| header.revision);
        match self {
            Output::Put(response) => of(&response.header),
            Output::DeleteRange(response) => of(&response.header),
            Output::Txn(response) => of(&response.header),
            Output::Range(response) => of(&response.header),
            Output::Compacted { revision } | Output::Revoked { revision } => Some(*revision),
            Output::Granted { .. }
            | Output::Kept { .. }
            | Output::Left { .. }
            | Output::Rejected(_)
            | Output::Unknown => None,
        }
    }
}

impl Output {
    /// The response without its headers, those of nested responses included.
    pub(crate) fn bare(&self) -> Output {
        let mut bare = self.clone();
        match &mut bare {
            Output::Put(response) => response.header = None,
            Output::DeleteRange(response) => response.header = None,
            Output::Range(response) => response.header = None,
            Output::Txn(response) => strip(response),
            Output::Compacted { revision } | Output::Revoked { revision } => *revision = 0,
            Output::Granted { .. }
            | Output::Kept { .. }
            | Output::Left { .. }
            | Output::Rejected(_)
            | Output::Unknown => {}
        }
        bare
    }
}

fn strip(response: &mut TxnResponse) {
    let mut waiting = vec![response];
    while let Some(response) = waiting.pop() {
        response.header = None;
        for op in response.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match op {
                Response::ResponsePut(put) => put.header = None,
                Response::ResponseDeleteRange(deleted) => deleted.header = None,
                Response::ResponseRange(found) => found.header = None,
                Response::ResponseTxn(inner) => waiting.push(inner),
            }
        }
    }
}

/// A request with its response.
#[derive(Clone, Debug, PartialEq)]
pub struct Op {
    /// The client's number.
    pub client: u64,
    /// The member that was asked: its id, or any other number that tells it from the other members.
    pub member: u64,
    /// The time of the call.
    pub call: Moment,
    /// The time of the response. None if the outcome is unknown, whenever the client gave up.
    pub end: Option<Moment>,
    /// The request.
    pub input: Input,
    /// The response.
    pub output: Output,
}

/// A watcher, from its creation to the end of its stream.
#[derive(Clone, Debug, PartialEq)]
pub struct Watcher {
    /// The client's number.
    pub client: u64,
    /// The id of the member that serves the watcher.
    pub member: u64,
    /// The time of the creation request.
    pub call: Moment,
    /// The creation request.
    pub request: WatchCreateRequest,
    /// The series that this watcher continues: watchers of one client with the same range and filters, each starting
    /// where the previous one ended.
    pub series: u64,
    /// The responses to the watcher, in order.
    pub heard: Vec<ReceivedResponse>,
}

/// A response to a watcher. A response for the whole stream (`watch_id` -1) is recorded at each watcher of the stream.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedResponse {
    /// The time of arrival.
    pub at: Moment,
    /// The response.
    pub response: WatchResponse,
}

/// An event in the life of a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockEvent {
    /// The client was told that it holds the lock, as of this revision.
    Held {
        /// The revision in that response.
        revision: i64,
    },
    /// The owner wrote with its fencing token.
    Wrote {
        /// The revision of the write.
        revision: i64,
    },
    /// A write of the owner was refused because its key was gone.
    Fenced {
        /// The revision in the refusing response.
        revision: i64,
    },
    /// The client released the lock.
    Released,
}

/// An action of a client on a lock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LockAction {
    /// The client's number.
    pub client: u64,
    /// The time of the call.
    pub call: Moment,
    /// The time of the response.
    pub end: Moment,
    /// The name of the lock.
    pub name: String,
    /// The key that the owner owns in the lock's queue.
    pub key: Bytes,
    /// The create revision of that key, which is the fencing token.
    pub token: i64,
    /// The outcome.
    pub action: LockEvent,
}

/// A member's clock jumped ahead. Checkers do not need to know which member's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClockJump {
    /// The time of the jump on the run's clock.
    pub at: u64,
    /// The size of the jump in nanoseconds.
    pub by: u64,
}

/// Everything the clients of a run requested and received.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Requests, in any order.
    pub ops: Vec<Op>,
    /// Watchers, in any order.
    pub watchers: Vec<Watcher>,
    /// Actions on locks, in any order.
    pub locks: Vec<LockAction>,
    /// Clock jumps of members, in any order.
    pub leaps: Vec<ClockJump>,
    /// The revisions up to which clients waited for all events, by the series of their watchers.
    pub goals: BTreeMap<u64, i64>,
}

/// Converts a message of `kvorum_proto::wire` into the plain type that encodes to the same bytes.
///
/// # Panics
///
/// Panics if the two do not encode alike.
pub fn plain<P: Message + Default>(message: &impl Message) -> P {
    P::decode(message.encode_to_vec().as_slice()).expect("the two encode to the same bytes")
}
