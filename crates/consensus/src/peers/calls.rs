//! Requests to a peer and their replies, multiplexed over one connection.
//!
//! The connection is opened by the first request, and again after it broke. If no reply comes, the error says whether
//! the request can have reached the peer. Only a request that certainly did not may be repeated by a caller that must
//! not send it twice.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::dialer::Dialer;
use super::messages::codec;
use crate::environment::{Channel, PipeRx, PipeTx, RepeatLimit, Runtime, Transport, spawn};

/// Size of a connection's send queue. Callers wait while it is full.
const REQUESTS_MAX: usize = 64;

/// Reasons why a request has no reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The peer has certainly not received the request.
    #[error("request not sent: {0}")]
    NotSent(Arc<io::Error>),
    /// The connection broke after the request may have been sent.
    #[error("no reply: the connection was lost")]
    Lost,
}

/// A client for one channel of one peer.
pub(crate) struct Calls<T: Transport> {
    dialer: Arc<Dialer<T>>,
    to: MemberId,
    channel: Channel,
    connection: tokio::sync::Mutex<Option<Connection>>,
    /// Number of connections opened so far.
    connection_count: AtomicU64,
}

/// The send queue of an open connection, which is closed when the last clone is dropped.
type Connection = mpsc::Sender<Request>;

struct Request {
    body: Body,
    reply: oneshot::Sender<Result<Body, CallError>>,
}

/// Requests on one connection that wait for a reply.
#[derive(Default)]
struct PendingReplies {
    by_id: BTreeMap<u64, oneshot::Sender<Result<Body, CallError>>>,
    /// The connection is closed: no more replies come.
    closed: bool,
}

type SharedReplies = Arc<Mutex<PendingReplies>>;

impl<T: Transport> Calls<T> {
    pub(crate) fn new(dialer: Arc<Dialer<T>>, to: MemberId, channel: Channel) -> Calls<T> {
        let connection = tokio::sync::Mutex::new(None);
        Calls { dialer, to, channel, connection, connection_count: AtomicU64::new(0) }
    }

    /// Number of connections opened so far, including the current one.
    pub(crate) fn connection_count(&self) -> u64 {
        self.connection_count.load(Ordering::Acquire)
    }

    /// Sends a request and waits for its reply. There is no timeout here: the caller drops the future to give up.
    pub(crate) async fn call<R: Runtime>(&self, body: Body) -> Result<Body, CallError> {
        if !self.dialer.versions.understands(self.to, &body) {
            return Err(not_sent(io::ErrorKind::Unsupported));
        }
        let (reply, replied) = oneshot::channel();
        let connection = self.connection::<R>().await?;
        let request = Request { body, reply };
        if let Err(unsent) = connection.send(request).await {
            // The connection broke since its last use. The request was not sent, so it is safe to retry on a new
            // connection.
            let connection = self.reconnect::<R>().await?;
            if connection.send(unsent.0).await.is_err() {
                return Err(not_sent(io::ErrorKind::ConnectionReset));
            }
        }
        // A sender that was dropped without a reply had left the queue, so the request may have been sent.
        replied.await.unwrap_or(Err(CallError::Lost))
    }

    async fn connection<R: Runtime>(&self) -> Result<Connection, CallError> {
        let mut slot = self.connection.lock().await;
        match &*slot {
            Some(connection) if !connection.is_closed() => Ok(connection.clone()),
            Some(_) | None => Ok(slot.insert(self.connect::<R>().await?).clone()),
        }
    }

    async fn reconnect<R: Runtime>(&self) -> Result<Connection, CallError> {
        let mut slot = self.connection.lock().await;
        let connection = self.connect::<R>().await?;
        Ok(slot.insert(connection).clone())
    }

    async fn connect<R: Runtime>(&self) -> Result<Connection, CallError> {
        let connected = self.dialer.connect::<R>(self.to, self.channel).await;
        let (tx, rx) = connected.map_err(|error| CallError::NotSent(Arc::new(error)))?;
        self.connection_count.fetch_add(1, Ordering::AcqRel);
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let pending = SharedReplies::default();
        let (ended_tx, ended_rx) = oneshot::channel();
        // The two tasks end together. Then the queue is closed, and the next request opens a new connection.
        spawn::<R>(send_requests::<R>(tx, queue, pending.clone(), ended_rx));
        let from = self.to;
        let warnings = self.dialer.greeter.warnings.clone();
        spawn::<R>(async move {
            receive_replies(from, rx, &pending, &warnings).await;
            drop(ended_tx);
        });
        Ok(requests)
    }

    /// Closes the connection once its last request is answered.
    pub(crate) async fn close(&self) {
        *self.connection.lock().await = None;
    }
}

fn not_sent(kind: io::ErrorKind) -> CallError {
    CallError::NotSent(Arc::new(io::Error::from(kind)))
}

async fn send_requests<R: Runtime>(
    mut tx: impl PipeTx,
    mut queue: mpsc::Receiver<Request>,
    pending: SharedReplies,
    ended: oneshot::Receiver<()>,
) {
    let sending = async {
        let mut id = 0;
        while let Some(Request { body, reply }) = queue.recv().await {
            // The caller has cancelled while the request was queued.
            if reply.is_closed() {
                continue;
            }
            id += 1;
            // Registered before sending, because the reply can arrive before `send` returns.
            if !wait_for_reply(&pending, id, reply) {
                break;
            }
            if tx.send(&[codec::encode(id, body)]).await.is_err() {
                break;
            }
        }
    };
    let ended = async { drop(ended.await) };
    R::select2(Box::pin(sending), Box::pin(ended)).await;
    // Requests that are still queued were certainly not sent. Those that wait for a reply may have been.
    queue.close();
    while let Ok(request) = queue.try_recv() {
        let _ = request.reply.send(Err(not_sent(io::ErrorKind::ConnectionReset)));
    }
    fail_pending(&pending);
}

/// Registers a request that waits for a reply. False if the connection is closed.
fn wait_for_reply(
    pending: &SharedReplies,
    id: u64,
    reply: oneshot::Sender<Result<Body, CallError>>,
) -> bool {
    let mut pending = pending.lock();
    if pending.closed {
        let _ = reply.send(Err(not_sent(io::ErrorKind::ConnectionReset)));
        return false;
    }
    // Drop the entries of callers that have given up.
    pending.by_id.retain(|_, reply| !reply.is_closed());
    pending.by_id.insert(id, reply);
    true
}

async fn receive_replies(
    from: MemberId,
    mut rx: impl PipeRx,
    pending: &SharedReplies,
    warnings: &RepeatLimit,
) {
    while let Ok(Some(message)) = rx.receive().await {
        match codec::decode(message) {
            Ok((id, body)) => {
                let reply = pending.lock().by_id.remove(&id);
                if let Some(reply) = reply {
                    let _ = reply.send(Ok(body));
                }
            }
            Err(error) => {
                if let Some(suppressed) = warnings.pass(&format!("reply of {from}: {error}")) {
                    tracing::warn!(
                        peer = %from,
                        %error,
                        suppressed,
                        "closing a connection: cannot decode a reply; check that the members run compatible versions"
                    );
                }
                break;
            }
        }
    }
    fail_pending(pending);
}

fn fail_pending(pending: &SharedReplies) {
    let mut pending = pending.lock();
    pending.closed = true;
    for reply in std::mem::take(&mut pending.by_id).into_values() {
        let _ = reply.send(Err(CallError::Lost));
    }
}
