//! A client of the simulation: it chooses a member, sends requests, and classifies the responses.
//!
//! A request ends in one of three ways. It is *answered*; it was *refused*, and certainly changed nothing; or its
//! outcome is *unknown*: no answer came in time, the member is gone, or the member cannot tell. No request is sent
//! twice: a client that retries makes a new request with a new value.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use kvorum_consensus::ProposeError;
use kvorum_machine::{CommandError, RangeError, Reply, range, txn, validate};
use kvorum_mvcc::ReadError;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, TxnRequest,
    TxnResponse,
};
use kvorum_types::LeaseId;
use prost::Message;

use super::connection::{ClientWorld, MemberConnection};
use super::record::{Call, ClientRequest, ClientResponse, Recorder};
use crate::machine_id::MachineId;

/// The client's request timeout, which is longer than a member's own.
pub const PATIENCE: Duration = Duration::from_secs(9);

/// The pause before the next request if no member answers.
const PAUSE: Duration = Duration::from_millis(50);

/// One request in this many goes to another member than the one before.
const MOVES: u64 = 8;

/// The length of a long value at most, in bytes.
const LONG: u64 = 600;

/// The length of a very long value at most, in bytes: more than two pages of a disk.
const VERY_LONG: u64 = 9_000;

/// Etcd's limit on the operations of a transaction.
const TXN_OPS_MAX: usize = 128;

/// The reason why a request has no response.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failed {
    /// The request was carried out and rejected.
    Rejected(CommandError),
    /// The request was not carried out, and will not be.
    Refused,
    /// The request may have been carried out, or may still be.
    Unknown,
}

/// The result of a request.
pub type Answer<T> = Result<T, Failed>;

/// One client.
pub struct Client<S> {
    /// The world that the client lives in.
    pub world: S,
    /// The client's number in the history.
    pub number: u64,
    /// Records the client's requests and responses.
    pub recorder: Recorder,
    /// The newest revision that the client has seen.
    pub seen: i64,
    /// The client's request timeout.
    pub patience: Duration,
    /// The only member that the client uses, if set.
    fixed: Option<MachineId>,
    at: Option<MachineId>,
    made: u64,
}

impl<S: ClientWorld> Client<S> {
    /// A client that has not sent any request.
    pub fn new(world: S, number: u64, recorder: Recorder) -> Client<S> {
        let (fixed, at) = (None, None);
        Client { world, number, recorder, seen: 1, patience: PATIENCE, fixed, at, made: 0 }
    }

    /// A unique value, which is now and then long and seldom very long.
    pub fn value(&mut self) -> Bytes {
        self.made += 1;
        let padding = match self.world.random(32) {
            0..8 => self.world.random(LONG) as usize,
            8..10 => self.world.random(VERY_LONG) as usize,
            _ => 0,
        };
        format!("{}-{}{:.<padding$}", self.number, self.made, "").into()
    }

    /// True with a probability of one in `times`.
    pub fn once_in(&self, times: u64) -> bool {
        self.world.random(times) == 0
    }

    /// A random element of `all`.
    pub fn one_of<'a, T>(&self, all: &'a [T]) -> &'a T {
        &all[self.world.random(all.len() as u64) as usize]
    }

    /// Sleeps for up to `max`.
    pub async fn rest(&self, max: Duration) {
        let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
        self.world.sleep(Duration::from_nanos(self.world.random(nanos.max(1)))).await;
    }

    /// Chooses another member for the next request.
    pub fn move_on(&mut self) {
        self.at = None;
    }

    /// Sends all further requests to this member.
    pub fn stay_at(&mut self, id: MachineId) {
        self.fixed = Some(id);
    }

    /// The connection to the member that the client uses now. None if that member does not run; a short pause has
    /// passed then.
    pub async fn connection(&mut self) -> Option<MemberConnection> {
        if let Some(id) = self.fixed {
            if self.world.machines().contains(&id) {
                return self.world.connection(id);
            }
            // That member was removed for good.
            self.fixed = None;
        }
        let moves = self.once_in(MOVES);
        let id = match self.at {
            Some(id) if !moves => id,
            _ => {
                let members = self.world.machines();
                if members.is_empty() {
                    self.world.sleep(PAUSE).await;
                    return None;
                }
                *self.one_of(&members)
            }
        };
        self.at = Some(id);
        let connection = self.world.connection(id);
        if connection.is_none() {
            self.move_on();
            self.rest(PAUSE).await;
        }
        connection
    }

    /// Waits for a call until the member stops or the client's timeout. None means that the outcome is unknown.
    pub async fn within<T>(
        &self,
        connection: &MemberConnection,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut closed = connection.closed.clone();
        let closed = pin!(async move {
            // An error means that the sender is gone, which also says that the member has stopped.
            let _ = closed.wait_for(|is_closed| *is_closed).await;
        });
        let ended = select(closed, self.world.sleep(self.patience));
        match select(pin!(call), ended).await {
            Either::Left((answer, _)) => Some(answer),
            Either::Right(_) => None,
        }
    }

    /// Sets a key.
    pub async fn put(&mut self, request: PutRequest) -> Answer<PutResponse> {
        if validate::put(&request).is_err() {
            return Err(Failed::Refused);
        }
        let encoded = request.encode_to_vec();
        match self.propose(CommandKind::Put, encoded, ClientRequest::Put(request)).await? {
            ClientResponse::Put(response) => Ok(response),
            other => panic!("unexpected response to a put: {other:?}"),
        }
    }

    /// Sets a key through the given member.
    pub async fn put_at(&mut self, member: MachineId, request: PutRequest) -> Answer<PutResponse> {
        self.fixed = Some(member);
        let put = self.put(request).await;
        self.fixed = None;
        put
    }

    /// Reads keys through the given member.
    pub async fn range_at(
        &mut self,
        member: MachineId,
        request: RangeRequest,
    ) -> Answer<RangeResponse> {
        self.fixed = Some(member);
        let read = self.range(request).await;
        self.fixed = None;
        read
    }

    /// Deletes keys.
    pub async fn delete(&mut self, request: DeleteRangeRequest) -> Answer<DeleteRangeResponse> {
        if validate::delete_range(&request).is_err() {
            return Err(Failed::Refused);
        }
        let encoded = request.encode_to_vec();
        let asked = ClientRequest::DeleteRange(request);
        match self.propose(CommandKind::DeleteRange, encoded, asked).await? {
            ClientResponse::DeleteRange(response) => Ok(response),
            other => panic!("unexpected response to a deletion: {other:?}"),
        }
    }

    /// Runs a transaction.
    pub async fn txn(&mut self, request: TxnRequest) -> Answer<TxnResponse> {
        if validate::txn(&request, TXN_OPS_MAX).is_err() {
            return Err(Failed::Refused);
        }
        if txn::is_read_only(&request) {
            return self.read_only(request).await;
        }
        let encoded = request.encode_to_vec();
        match self.propose(CommandKind::Txn, encoded, ClientRequest::Txn(request)).await? {
            ClientResponse::Txn(response) => Ok(response),
            other => panic!("unexpected response to a transaction: {other:?}"),
        }
    }

    /// Compacts the history before a revision.
    pub async fn compact(&mut self, revision: i64) -> Answer<()> {
        let request = CompactionRequest { revision, physical: false };
        let encoded = request.encode_to_vec();
        self.propose(CommandKind::Compaction, encoded, ClientRequest::Compact(revision))
            .await
            .map(drop)
    }

    /// Grants a lease with a random id. Returns the id and the TTL in seconds.
    pub async fn grant(&mut self, ttl: i64) -> Answer<(LeaseId, i64)> {
        let id = i64::try_from(self.world.random(i64::MAX as u64)).unwrap_or(0).max(1);
        let request = LeaseGrantRequest { id, ttl };
        let asked = ClientRequest::Grant { id, ttl };
        match self.propose(CommandKind::LeaseGrant, request.encode_to_vec(), asked).await? {
            ClientResponse::Granted { ttl } => Ok((LeaseId(id), ttl)),
            other => panic!("unexpected response to a grant: {other:?}"),
        }
    }

    /// Revokes a lease.
    pub async fn revoke(&mut self, id: LeaseId) -> Answer<()> {
        let encoded = LeaseRevokeRequest { id: id.0 }.encode_to_vec();
        self.propose(CommandKind::LeaseRevoke, encoded, ClientRequest::Revoke { id: id.0 })
            .await
            .map(drop)
    }

    /// Keeps a lease alive. Returns the TTL in seconds, 0 if the lease does not exist.
    pub async fn keep_alive(&mut self, id: LeaseId) -> Answer<i64> {
        let connection = self.connection().await.ok_or(Failed::Refused)?;
        let asked = self.recorder.ask(self.world.now(), (self.number, connection.id));
        let kept = self.within(&connection, connection.served.keep_alive(id)).await;
        let now = self.world.now();
        match kept {
            Some(Ok(ttl)) => {
                self.recorder.record_response(
                    asked,
                    now,
                    ClientRequest::KeepAlive { id: id.0 },
                    ClientResponse::Kept { ttl },
                );
                Ok(ttl)
            }
            _ => {
                self.recorder.unknown(asked, now, ClientRequest::KeepAlive { id: id.0 });
                self.move_on();
                Err(Failed::Unknown)
            }
        }
    }

    /// The remaining TTL of a lease in seconds; -1 if the lease does not exist.
    pub async fn time_to_live(&mut self, id: LeaseId) -> Answer<i64> {
        let connection = self.connection().await.ok_or(Failed::Refused)?;
        let asked = self.recorder.ask(self.world.now(), (self.number, connection.id));
        let found = self.within(&connection, connection.served.time_to_live(id)).await;
        let Some(Ok(found)) = found else {
            self.move_on();
            return Err(Failed::Refused);
        };
        let ttl = found.unwrap_or(-1);
        let now = self.world.now();
        let answered = ClientResponse::Left { ttl };
        self.recorder.record_response(asked, now, ClientRequest::TimeToLive { id: id.0 }, answered);
        Ok(ttl)
    }

    /// Reads keys.
    pub async fn range(&mut self, request: RangeRequest) -> Answer<RangeResponse> {
        if validate::range(&request).is_err() {
            return Err(Failed::Refused);
        }
        let is_local = request.serializable;
        let read = |connection: &MemberConnection| {
            range::range(&connection.reader.store().view(), &request)
        };
        let (call, now, read) = self.read(is_local, read).await?;
        let asked = ClientRequest::Range(request);
        let response = match read {
            Ok(response) => response,
            Err(error) => return Err(self.read_failed((call, now), asked, error)),
        };
        self.see(response.header.map(|header| header.revision));
        self.recorder.record_response(call, now, asked, ClientResponse::Range(response.clone()));
        Ok(response)
    }

    async fn read_only(&mut self, request: TxnRequest) -> Answer<TxnResponse> {
        let is_local = txn::is_serializable(&request);
        let read = |connection: &MemberConnection| {
            txn::read_only(&connection.reader.store().view(), &request)
        };
        let (call, now, read) = self.read(is_local, read).await?;
        let asked = ClientRequest::Txn(request);
        let response = match read {
            Ok(response) => response,
            Err(error) => return Err(self.read_failed((call, now), asked, error)),
        };
        self.see(response.header.map(|header| header.revision));
        self.recorder.record_response(call, now, asked, ClientResponse::Txn(response.clone()));
        Ok(response)
    }

    /// Reads a member's state once it has caught up, and after a read barrier unless the read `is_local`.
    async fn read<T>(
        &mut self,
        is_local: bool,
        read: impl FnOnce(&MemberConnection) -> T,
    ) -> Answer<(Call, u64, T)> {
        let connection = self.connection().await.ok_or(Failed::Refused)?;
        let asked = self.recorder.ask(self.world.now(), (self.number, connection.id));
        let admitted =
            if is_local { connection.served.caught_up() } else { connection.served.read_barrier() };
        if !matches!(self.within(&connection, admitted).await, Some(Ok(()))) {
            self.move_on();
            return Err(Failed::Refused);
        }
        let found = read(&connection);
        Ok((asked, self.world.now(), found))
    }

    fn read_failed(
        &self,
        (call, now): (Call, u64),
        asked: ClientRequest,
        error: RangeError,
    ) -> Failed {
        let rejected = match error {
            RangeError::Compacted => CommandError::Compacted,
            RangeError::FutureRevision => CommandError::FutureRevision,
            // The world reports corruption that no fault has caused.
            RangeError::Invalid(_) | RangeError::Store(ReadError::Corrupt { .. }) => {
                return Failed::Refused;
            }
            RangeError::Store(error) => {
                // The server would stop the member for this error.
                self.recorder.record_error(format!("a view could not be read: {error}"));
                return Failed::Refused;
            }
        };
        self.recorder.rejected(call, now, asked, rejected.clone());
        Failed::Rejected(rejected)
    }

    async fn propose(
        &mut self,
        kind: CommandKind,
        encoded: Vec<u8>,
        request: ClientRequest,
    ) -> Answer<ClientResponse> {
        let connection = self.connection().await.ok_or(Failed::Refused)?;
        let asked = self.recorder.ask(self.world.now(), (self.number, connection.id));
        let proposed =
            self.within(&connection, connection.served.propose(kind, encoded.into())).await;
        let now = self.world.now();
        let answered = match proposed {
            Some(Ok(reply)) => to_response(reply),
            Some(Err(error)) => {
                let failed = failed(&error);
                match failed {
                    Failed::Unknown => self.recorder.unknown(asked, now, request),
                    Failed::Rejected(ref error) => {
                        self.recorder.rejected(asked, now, request, error.clone())
                    }
                    Failed::Refused => {}
                }
                self.move_on();
                return Err(failed);
            }
            None => {
                self.recorder.unknown(asked, now, request);
                self.move_on();
                return Err(Failed::Unknown);
            }
        };
        self.see(answered.revision());
        self.recorder.record_response(asked, now, request, answered.clone());
        Ok(answered)
    }

    fn see(&mut self, revision: Option<i64>) {
        self.seen = self.seen.max(revision.unwrap_or(0));
    }
}

/// Classifies an error by what it says about the outcome of the request.
fn failed(error: &ProposeError) -> Failed {
    match error {
        ProposeError::TooManyRequests
        | ProposeError::NoSpace
        | ProposeError::NoMemory
        | ProposeError::MemberTooOld { .. }
        | ProposeError::MemberUnresponsive { .. }
        | ProposeError::LeaderChanged
        | ProposeError::NotLeader => Failed::Refused,
        // The checkers' model has no quotas and no users. They notice if such a request has changed anything.
        ProposeError::Command(CommandError::QuotaExceeded(_) | CommandError::Auth(_)) => {
            Failed::Refused
        }
        ProposeError::Command(error) => Failed::Rejected(error.clone()),
        ProposeError::Timeout
        | ProposeError::TimeoutLeaderFailed
        | ProposeError::TimeoutConnectionLost
        | ProposeError::Stopped => Failed::Unknown,
    }
}

fn to_response(reply: Reply) -> ClientResponse {
    match reply {
        Reply::Put(response) => ClientResponse::Put(response),
        Reply::DeleteRange(response) => ClientResponse::DeleteRange(response),
        Reply::Txn(response) => ClientResponse::Txn(response),
        Reply::Compaction(response) => ClientResponse::Compacted(response),
        Reply::LeaseGrant(response) => ClientResponse::Granted { ttl: response.ttl },
        Reply::LeaseRevoke { response, .. } => ClientResponse::Revoked(response),
        other => panic!("unexpected reply: {other:?}"),
    }
}
