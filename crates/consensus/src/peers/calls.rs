//! Requests to a peer and their replies, multiplexed over one connection.
//!
//! The connection is opened for the first request, and again after it broke. A task of its own opens it, so a caller that
//! stops waiting does not abort the attempt: connecting to a distant peer takes longer than most callers wait.
//!
//! A connection can stall while its peer is reachable. After a partition of 6 s, for example, TCP may wait 5 s more before it
//! retransmits, and a new connection works at once. So a caller can **retire** an unresponsive connection: later requests open a new
//! one, and the requests that were sent already can still get their replies.
//!
//! If no reply comes, the error says whether the request can have reached the peer. Only a request that certainly did not
//! may be repeated by a caller that must not send it twice.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::dialer::Dialer;
use super::messages::codec;
use crate::environment::{Channel, Clock, PipeRx, PipeTx, RepeatLimit, Runtime, Transport, spawn};

/// Size of a connection's send queue. Callers wait while it is full.
const REQUESTS_MAX: usize = 64;

/// Reasons why a request has no reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The peer has certainly not received the request.
    #[error("request not sent: {0}")]
    NotSent(Arc<io::Error>),
    /// The request may have been sent. The connection broke, or the reply did not come in time.
    #[error("no reply: the connection was lost, or the peer is too slow")]
    Lost,
}

/// A client for one channel of one peer.
pub(crate) struct Calls<T: Transport> {
    target: Arc<Target<T>>,
    connection: Mutex<Option<Connection>>,
    /// The connections that take no more requests, and on which callers still waited at the last check.
    retired: Mutex<Vec<Connection>>,
}

/// The peer and the channel, as the task of a connection needs them.
struct Target<T: Transport> {
    dialer: Arc<Dialer<T>>,
    to: MemberId,
    channel: Channel,
    /// Number of connections opened so far.
    connection_count: AtomicU64,
}

/// A connection that is open, or being opened.
struct Connection {
    /// The send queue. An open connection is closed when the last clone is dropped.
    queue: mpsc::Sender<Request>,
    pending: SharedReplies,
    /// Dropping this aborts the attempt to connect.
    _keep_open: oneshot::Sender<()>,
}

struct Request {
    body: Body,
    reply: oneshot::Sender<Result<Body, CallError>>,
    /// Dropped once the request is sent, or has failed.
    unsent: Option<oneshot::Sender<()>>,
}

type Reply = oneshot::Receiver<Result<Body, CallError>>;

/// Requests on one connection that wait for a reply.
#[derive(Default)]
struct PendingReplies {
    by_id: BTreeMap<u64, oneshot::Sender<Result<Body, CallError>>>,
    /// The connection is closed: no more replies come.
    closed: bool,
    /// The time of the first request since the last reply. None if no request was sent since.
    idle_since: Option<Duration>,
}

impl PendingReplies {
    fn has_waiting_caller(&self) -> bool {
        self.by_id.values().any(|reply| !reply.is_closed())
    }
}

type SharedReplies = Arc<Mutex<PendingReplies>>;

impl<T: Transport> Calls<T> {
    pub(crate) fn new(dialer: Arc<Dialer<T>>, to: MemberId, channel: Channel) -> Calls<T> {
        let target = Target { dialer, to, channel, connection_count: AtomicU64::new(0) };
        Calls { target: Arc::new(target), connection: Mutex::new(None), retired: Mutex::default() }
    }

    /// Number of connections opened so far, including the current one.
    pub(crate) fn connection_count(&self) -> u64 {
        self.target.connection_count.load(Ordering::Acquire)
    }

    /// Sends a request and waits for its reply. There is no timeout here: the caller drops the future to cancel the call.
    pub(crate) async fn call<R: Runtime>(&self, body: Body) -> Result<Body, CallError> {
        let reply = self.enqueue::<R>(body, None).await?;
        // A sender that was dropped without a reply had left the queue, so the request may have been sent.
        reply.await.unwrap_or(Err(CallError::Lost))
    }

    /// Like [`Calls::call`], with a time limit that begins when the request is sent. Until then the transport limits the
    /// time, by the progress of connecting and of the requests before this one.
    pub(crate) async fn call_within<R: Runtime>(
        &self,
        body: Body,
        time_limit: Duration,
    ) -> Result<Body, CallError> {
        let (unsent, sent) = oneshot::channel();
        let reply = self.enqueue::<R>(body, Some(unsent)).await?;
        drop(sent.await);
        let reply = R::timeout(time_limit, reply).await;
        reply.ok().and_then(Result::ok).unwrap_or(Err(CallError::Lost))
    }

    /// Begins to open the connection, so that the first request need not wait for that.
    pub(crate) fn open<R: Runtime>(&self) {
        drop(self.queue::<R>());
    }

    /// True if the connection is open, and no reply has arrived on it since a request was sent.
    pub(crate) fn is_unresponsive(&self) -> bool {
        let connection = self.connection.lock();
        connection.as_ref().is_some_and(|it| it.pending.lock().idle_since.is_some())
    }

    /// Retires the connection if no reply at all has arrived for `idle_time_max` after a request.
    pub(crate) fn retire_if_unresponsive(&self, idle_time_max: Duration) {
        let now = self.target.dialer.handshaker.clock.now();
        let unresponsive = self.connection.lock().take_if(|connection| {
            connection.pending.lock().idle_since.is_some_and(|since| now >= since + idle_time_max)
        });
        let mut retired = self.retired.lock();
        retired.extend(unresponsive);
        retired.retain(|connection| connection.pending.lock().has_waiting_caller());
    }

    /// Closes the connection once its last request is sent, or aborts the attempt to open it.
    pub(crate) fn close(&self) {
        *self.connection.lock() = None;
        self.retired.lock().clear();
    }

    async fn enqueue<R: Runtime>(
        &self,
        body: Body,
        unsent: Option<oneshot::Sender<()>>,
    ) -> Result<Reply, CallError> {
        let (reply, replied) = oneshot::channel();
        let queued = self.queue::<R>().send(Request { body, reply, unsent }).await;
        queued.map_err(|_| not_sent(io::ErrorKind::ConnectionReset))?;
        Ok(replied)
    }

    /// The send queue of the connection. Begins to open a new connection if the last one is closed.
    fn queue<R: Runtime>(&self) -> mpsc::Sender<Request> {
        let mut slot = self.connection.lock();
        slot.take_if(|connection| connection.queue.is_closed());
        let connection = slot.get_or_insert_with(|| {
            let (queue, requests) = mpsc::channel(REQUESTS_MAX);
            let (keep_open, dropped) = oneshot::channel();
            let pending = SharedReplies::default();
            spawn::<R>(self.target.clone().run_connection::<R>(requests, pending.clone(), dropped));
            Connection { queue, pending, _keep_open: keep_open }
        });
        connection.queue.clone()
    }
}

impl<T: Transport> Target<T> {
    /// Opens a connection, and sends the queued requests until it is closed.
    async fn run_connection<R: Runtime>(
        self: Arc<Self>,
        mut queue: mpsc::Receiver<Request>,
        pending: SharedReplies,
        dropped: oneshot::Receiver<()>,
    ) {
        let connecting = Box::pin(self.dialer.connect::<R>(self.to, self.channel));
        let (tx, rx) = match R::select2(dropped, connecting).await {
            Select2::First(_) => {
                return fail_queued(queue, io::ErrorKind::ConnectionAborted.into());
            }
            Select2::Second(Err(error)) => return fail_queued(queue, error),
            Select2::Second(Ok(pipe)) => pipe,
        };
        self.connection_count.fetch_add(1, Ordering::AcqRel);
        let clock = self.dialer.handshaker.clock.clone();
        let (ended_tx, ended): (oneshot::Sender<()>, _) = oneshot::channel();
        let receiving = pending.clone();
        spawn::<R>(async move {
            receive_replies(self.to, rx, &receiving, &self.dialer.handshaker.warnings).await;
            drop(ended_tx);
        });
        // Sending ends with receiving. Then the queue is closed, and the next request opens a new connection.
        R::select2(pin!(send_requests(tx, &mut queue, &pending, &clock)), ended).await;
        fail_queued(queue, io::ErrorKind::ConnectionReset.into());
        fail_pending(&pending);
    }
}

fn not_sent(kind: io::ErrorKind) -> CallError {
    CallError::NotSent(Arc::new(io::Error::from(kind)))
}

async fn send_requests(
    mut tx: impl PipeTx,
    queue: &mut mpsc::Receiver<Request>,
    pending: &SharedReplies,
    clock: &Clock,
) {
    let mut id = 0;
    while let Some(Request { body, reply, unsent }) = queue.recv().await {
        // The caller has cancelled while the request was queued.
        if reply.is_closed() {
            continue;
        }
        id += 1;
        // Registered before sending, because the reply can arrive before `send` returns.
        if !wait_for_reply(pending, id, reply, clock.now()) {
            break;
        }
        if tx.send(&[codec::encode(id, body)]).await.is_err() {
            break;
        }
        drop(unsent);
    }
}

/// Closes a send queue. The requests in it were certainly not sent.
fn fail_queued(mut queue: mpsc::Receiver<Request>, error: io::Error) {
    let error = Arc::new(error);
    queue.close();
    while let Ok(request) = queue.try_recv() {
        let _ = request.reply.send(Err(CallError::NotSent(error.clone())));
    }
}

/// Registers a request that waits for a reply. False if the connection is closed.
fn wait_for_reply(
    pending: &SharedReplies,
    id: u64,
    reply: oneshot::Sender<Result<Body, CallError>>,
    now: Duration,
) -> bool {
    let mut pending = pending.lock();
    if pending.closed {
        let _ = reply.send(Err(not_sent(io::ErrorKind::ConnectionReset)));
        return false;
    }
    // Drop the entries of callers that have cancelled.
    pending.by_id.retain(|_, reply| !reply.is_closed());
    pending.by_id.insert(id, reply);
    pending.idle_since.get_or_insert(now);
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
                let mut pending = pending.lock();
                pending.idle_since = None;
                if let Some(reply) = pending.by_id.remove(&id) {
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
