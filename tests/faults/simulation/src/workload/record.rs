//! Records the requests and responses of clients, in the messages of the API, for the checkers.
//!
//! The recorder checks nothing, and leaves out only requests that certainly did nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kvorum_machine::CommandError;
use kvorum_proto::wire::{
    CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, Event, LeaseRevokeResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use kvorum_types::MemberId;
use kvorum_watch::Create;
use parking_lot::Mutex;

/// A request of a client.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientRequest {
    /// Set a key.
    Put(PutRequest),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest),
    /// A transaction.
    Txn(TxnRequest),
    /// Read keys.
    Range(RangeRequest),
    /// Compact the history before a revision.
    Compact(i64),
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

/// The response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientResponse {
    /// The response to a put.
    Put(PutResponse),
    /// The response to a deletion.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a read.
    Range(RangeResponse),
    /// The response to a compaction.
    Compacted(CompactionResponse),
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
    Revoked(LeaseRevokeResponse),
    /// The request was carried out and changed nothing.
    Rejected(CommandError),
    /// The outcome is unknown.
    Unknown,
}

impl ClientResponse {
    /// The revision in the response header.
    pub fn revision(&self) -> Option<i64> {
        let header: &Option<ResponseHeader> = match self {
            ClientResponse::Put(response) => &response.header,
            ClientResponse::DeleteRange(response) => &response.header,
            ClientResponse::Txn(response) => &response.header,
            ClientResponse::Range(response) => &response.header,
            ClientResponse::Compacted(response) => &response.header,
            ClientResponse::Revoked(response) => &response.header,
            ClientResponse::Granted { .. }
            | ClientResponse::Kept { .. }
            | ClientResponse::Left { .. }
            | ClientResponse::Rejected(_)
            | ClientResponse::Unknown => return None,
        };
        header.as_ref().map(|header| header.revision)
    }
}

/// The beginning of a request or a watcher.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Call {
    /// The time on the world's clock.
    pub at: u64,
    /// The event's number in the history; no two events share one.
    pub place: u64,
    /// The client's number.
    pub client: u64,
    /// The member that was asked.
    pub member: MemberId,
}

/// A request with its response.
#[derive(Clone, Debug)]
pub struct Recorded {
    /// The call.
    pub call: Call,
    /// The time and place of the response, or of the client's timeout.
    pub end: (u64, u64),
    /// The request.
    pub asked: ClientRequest,
    /// The response.
    pub answered: ClientResponse,
}

/// A watcher, from its creation to the end of its stream.
#[derive(Clone, Debug)]
pub struct Watched {
    /// The call that created it.
    pub call: Call,
    /// The creation request.
    pub create: Create,
    /// The series that this watcher continues; each watcher of a series starts where the previous one ended.
    pub series: u64,
    /// The responses to the watcher, in order.
    pub heard: Vec<ReceivedResponse>,
}

/// A response to a watcher.
#[derive(Clone, Debug)]
pub struct ReceivedResponse {
    /// The time of arrival.
    pub at: u64,
    /// The response's number in the history.
    pub place: u64,
    /// The header's revision.
    pub revision: i64,
    /// True if the response is for the whole stream.
    pub is_of_stream: bool,
    /// True if the response confirms the watcher's creation.
    pub created: bool,
    /// True if the response cancels the watcher.
    pub canceled: bool,
    /// The compaction revision, if the watcher was cancelled for a compaction; else 0.
    pub compact_revision: i64,
    /// True if more fragments of the same response follow.
    pub fragment: bool,
    /// The events.
    pub events: Vec<Event>,
}

/// An action of a client on a lock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Locked {
    /// The call.
    pub call: Call,
    /// The time and place of the response.
    pub end: (u64, u64),
    /// The name of the lock.
    pub name: String,
    /// The key that the owner owns in the lock's queue.
    pub key: bytes::Bytes,
    /// The create revision of that key, which is the fencing token.
    pub token: i64,
    /// The outcome.
    pub action: LockEvent,
}

/// The outcome of an action on a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockEvent {
    /// The client holds the lock, as read at this revision.
    Held {
        /// The revision of that read.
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

/// The history of a run, in the order in which it was recorded.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Requests.
    pub requests: Vec<Recorded>,
    /// Watchers.
    pub watched: Vec<Watched>,
    /// The revisions up to which clients got all events in the end, by the series of their watchers.
    pub goals: BTreeMap<u64, i64>,
    /// Locks.
    pub locks: Vec<Locked>,
    /// Errors that were noticed during the run.
    pub recording_errors: Vec<String>,
    places: u64,
    compacted: i64,
}

/// Records the history. Clones write to the same one.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    history: Arc<Mutex<History>>,
    /// Called with the text of each recorded item.
    shown: Option<fn(&[u8])>,
}

impl Recorder {
    /// A recorder that passes the text of each recorded item to `to`.
    pub fn showing(to: fn(&[u8])) -> Recorder {
        Recorder { shown: Some(to), ..Recorder::default() }
    }

    fn show(&self, what: impl fmt::Debug) {
        if let Some(shown) = self.shown {
            shown(format!("{what:?}").as_bytes());
        }
    }

    /// Records that a request begins now.
    pub fn ask(&self, at: u64, (client, member): (u64, MemberId)) -> Call {
        Call { at, place: self.place(), client, member }
    }

    /// The next number in the history.
    pub fn place(&self) -> u64 {
        let mut history = self.history.lock();
        history.places += 1;
        history.places
    }

    /// Records a response.
    pub fn record_response(
        &self,
        call: Call,
        now: u64,
        asked: ClientRequest,
        answered: ClientResponse,
    ) {
        let end = (now, self.place());
        self.show((call, end, &asked, &answered));
        let mut history = self.history.lock();
        if let (ClientRequest::Compact(revision), ClientResponse::Compacted(_)) =
            (&asked, &answered)
        {
            history.compacted = history.compacted.max(*revision);
        }
        history.requests.push(Recorded { call, end, asked, answered });
    }

    /// Records that a request was carried out and changed nothing.
    pub fn rejected(&self, call: Call, now: u64, asked: ClientRequest, error: CommandError) {
        self.record_response(call, now, asked, ClientResponse::Rejected(error));
    }

    /// Records that a request got no response.
    pub fn unknown(&self, call: Call, now: u64, asked: ClientRequest) {
        self.record_response(call, now, asked, ClientResponse::Unknown);
    }

    /// Records a new watcher and returns its number for [`Recorder::heard`].
    pub fn watch(&self, call: Call, create: Create, series: u64) -> usize {
        self.show((call, &create, series));
        let watched = &mut self.history.lock().watched;
        watched.push(Watched { call, create, series, heard: Vec::new() });
        watched.len() - 1
    }

    /// Records a response to a watcher.
    pub fn heard(&self, watcher: usize, mut heard: ReceivedResponse) {
        heard.place = self.place();
        // As text, events take a large part of a run's time.
        let events = std::mem::take(&mut heard.events);
        self.show((watcher, &heard));
        if let Some(shown) = self.shown {
            events.iter().for_each(|event| shown(event.encoded()));
        }
        heard.events = events;
        self.history.lock().watched[watcher].heard.push(heard);
    }

    /// Records that a client got all events up to a revision, by its own account.
    pub fn reached(&self, series: u64, revision: i64) {
        self.history.lock().goals.insert(series, revision);
    }

    /// Records an action on a lock.
    pub fn lock(&self, locked: Locked) {
        self.show(&locked);
        self.history.lock().locks.push(locked);
    }

    /// Records an error that was noticed during the run.
    pub fn record_error(&self, what: String) {
        self.history.lock().recording_errors.push(what);
    }

    /// The newest revision of an answered compaction; 0 before the first.
    pub fn compacted(&self) -> i64 {
        self.history.lock().compacted
    }

    /// Takes the history. Later items go to a new one.
    pub fn take(&self) -> History {
        std::mem::take(&mut *self.history.lock())
    }

    /// The number of recorded requests.
    pub fn request_count(&self) -> usize {
        self.history.lock().requests.len()
    }
}
