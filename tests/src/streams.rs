//! Watch and keep-alive streams to one member, on which a test sends each request and reads each response itself. They
//! never reconnect.

use std::time::Duration;

use futures_util::stream;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_testkit::hooks::WAIT_MAX;
use pb::lease_client::LeaseClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Limit of requests queued for sending.
const WATCH_REQUESTS_MAX: usize = 64;

/// Limit of requests queued for sending.
const KEEP_ALIVE_REQUESTS_MAX: usize = 4096;

/// A watch stream. Dropping it cancels the call.
#[derive(Debug)]
pub struct Watching {
    /// `None` after a half-close.
    requests: Option<mpsc::Sender<pb::WatchRequest>>,
    responses: Responses,
}

#[derive(Debug)]
enum Responses {
    /// The call has not returned yet: some servers send nothing before their first response.
    Opening(JoinHandle<Result<Streaming<pb::WatchResponse>, Status>>),
    Open(Box<Streaming<pb::WatchResponse>>),
}

impl Watching {
    /// Opens a stream. `adapt` may add metadata or a deadline to the call.
    pub(crate) fn open(channel: Channel, adapt: impl FnOnce(&mut Request<()>)) -> Watching {
        let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
        let (requests, sent) = mpsc::channel(WATCH_REQUESTS_MAX);
        let sent = stream::unfold(sent, |mut sent| async move {
            let request = sent.recv().await?;
            Some((request, sent))
        });
        let mut call = Request::new(());
        adapt(&mut call);
        let call = call.map(|()| sent);
        let opening = tokio::spawn(async move { Ok(client.watch(call).await?.into_inner()) });
        Watching { requests: Some(requests), responses: Responses::Opening(opening) }
    }

    /// Sends any request. If the stream has ended, only reading from it reports that.
    pub async fn send(&self, union: Option<RequestUnion>) {
        let requests = self.requests.as_ref().expect("the client has more to ask");
        let _ = requests.send(pb::WatchRequest { request_union: union }).await;
    }

    /// Requests a new watcher.
    pub async fn create(&self, request: pb::WatchCreateRequest) {
        self.send(Some(RequestUnion::CreateRequest(request))).await;
    }

    /// Cancels a watcher.
    pub async fn cancel(&self, watch_id: i64) {
        self.send(Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))).await;
    }

    /// Requests the progress of the stream's watchers.
    pub async fn request_progress(&self) {
        self.send(Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))).await;
    }

    /// Ends the requests (HTTP/2's half-close). Responses continue.
    pub fn half_close(&mut self) {
        self.requests = None;
    }

    /// Returns the next response; `None` if the stream has ended without an error. Panics if neither happens in time.
    pub async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        let next = timeout(WAIT_MAX, async {
            let responses = self.opened().await?;
            responses.message().await
        });
        next.await.expect("a response, or the end of the stream")
    }

    /// Returns the next response. Panics if the stream ends instead.
    pub async fn response(&mut self) -> pb::WatchResponse {
        self.next().await.expect("a response, not an error").expect("a response, not the end")
    }

    /// Reads to the end of the stream. Returns the error it ended with, if any.
    pub async fn end(&mut self) -> Option<Status> {
        loop {
            match self.next().await {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(status) => return Some(status),
            }
        }
    }

    /// Returns the next response, or `None` if there is none within `time`.
    pub async fn within(&mut self, time: Duration) -> Option<pb::WatchResponse> {
        timeout(time, self.response()).await.ok()
    }

    async fn opened(&mut self) -> Result<&mut Streaming<pb::WatchResponse>, Status> {
        if let Responses::Opening(opening) = &mut self.responses {
            let opened = opening.await.expect("opening a stream does not panic")?;
            self.responses = Responses::Open(Box::new(opened));
        }
        match &mut self.responses {
            Responses::Open(responses) => Ok(responses),
            Responses::Opening(_) => unreachable!("the stream has just been opened"),
        }
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        if let Responses::Opening(opening) = &self.responses {
            opening.abort();
        }
    }
}

/// A keep-alive stream. Dropping it cancels the call.
#[derive(Debug)]
pub struct KeepingAlive {
    /// `None` after a half-close.
    requests: Option<mpsc::Sender<pb::LeaseKeepAliveRequest>>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
}

impl KeepingAlive {
    /// Opens a stream and sends its first request, since some servers answer nothing before it. `adapt` may add
    /// metadata or a deadline to the call.
    pub(crate) async fn open(
        channel: Channel,
        first: i64,
        adapt: impl FnOnce(&mut Request<()>),
    ) -> Result<KeepingAlive, Status> {
        let (requests, sent) = mpsc::channel(KEEP_ALIVE_REQUESTS_MAX);
        let sent = stream::unfold(sent, |mut sent| async move {
            let request = sent.recv().await?;
            Some((request, sent))
        });
        let mut call = Request::new(());
        adapt(&mut call);
        let _ = requests.send(pb::LeaseKeepAliveRequest { id: first }).await;
        let opening =
            async { LeaseClient::new(channel).lease_keep_alive(call.map(|()| sent)).await };
        let opened = timeout(WAIT_MAX, opening).await.expect("a stream, or an error")?;
        Ok(KeepingAlive { requests: Some(requests), responses: opened.into_inner() })
    }

    /// Sends a request. If the stream has ended, only reading from it reports that.
    pub async fn send(&self, id: i64) {
        let requests = self.requests.as_ref().expect("the client has more to ask");
        let _ = requests.send(pb::LeaseKeepAliveRequest { id }).await;
    }

    /// Ends the requests (HTTP/2's half-close).
    pub fn half_close(&mut self) {
        self.requests = None;
    }

    /// Returns the next answer; `None` if the stream has ended without an error. Panics if neither happens in time.
    pub async fn next(&mut self) -> Result<Option<pb::LeaseKeepAliveResponse>, Status> {
        let next = timeout(WAIT_MAX, self.responses.message());
        next.await.expect("an answer, or the end of the stream")
    }

    /// Returns the next answer. Panics if the stream ends instead.
    pub async fn response(&mut self) -> pb::LeaseKeepAliveResponse {
        self.next().await.expect("an answer, not an error").expect("an answer, not the end")
    }
}
