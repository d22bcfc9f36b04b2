//! Benchmark clients that renew leases. Each has a stream of its own, like etcd's clients.

use std::time::Instant;

use bytes::Bytes;
use h2::SendStream;
use kvorum_client::api::etcdserverpb::LeaseKeepAliveResponse;
use prost::Message;
use tokio::time::timeout;

use super::client::Client;
use super::transport::{CallError, Messages, Sender};
use super::work::{Call, Method};

/// A client that sends a keep-alive on its stream, waits for the answer, and repeats.
pub struct Renewer {
    client: Client,
    stream: Option<Stream>,
}

/// A stream of keep-alives.
struct Stream {
    sender: Sender,
    requests: SendStream<Bytes>,
    answers: Messages,
}

impl Renewer {
    pub fn of(client: Client) -> Renewer {
        Renewer { client, stream: None }
    }

    pub async fn run(mut self) {
        while let Some(begun) = self.client.throttle.next().await {
            let Some(stream) = self.opened().await else { continue };
            self.stream = self.renew(stream, begun).await;
        }
    }

    /// Returns the open stream, or opens one. A failure to do so counts as a failed operation.
    async fn opened(&mut self) -> Option<Stream> {
        if self.stream.is_some() {
            return self.stream.take();
        }
        let mut sender = self.client.connected(None).await?;
        match self.client.channel.open(&mut sender, Method::KeepAlive).await {
            Ok((requests, answer)) => {
                Some(Stream { sender, requests, answers: Messages::of(answer) })
            }
            Err(error) => {
                self.failed(&sender, error).await;
                None
            }
        }
    }

    /// Renews one lease. Returns the stream if it can be used again.
    async fn renew(&mut self, mut stream: Stream, begun: Instant) -> Option<Stream> {
        let call = self.client.work.borrow_mut().next();
        let name = call.method.name();
        let answer = timeout(self.client.timeout, stream.ask(call)).await;
        let now = Instant::now();
        match answer {
            Ok(Ok((_, answer))) if answer.ttl <= 0 => {
                self.client.recorder.borrow_mut().failure("lease not found".into());
                Some(stream)
            }
            Ok(Ok((bytes, _))) => {
                self.client.recorder.borrow_mut().success(name, now - begun, bytes, now);
                Some(stream)
            }
            Ok(Err(error)) => {
                self.failed(&stream.sender, error).await;
                None
            }
            Err(_) => {
                // Drop the stream: a late answer would be taken for the answer to the next request.
                self.client.recorder.borrow_mut().failure("context deadline exceeded".into());
                None
            }
        }
    }

    async fn failed(&self, sender: &Sender, error: CallError) {
        let text = self.client.channel.failed(sender, &error).await;
        self.client.recorder.borrow_mut().failure(text);
    }
}

impl Stream {
    /// Sends a request and waits for its answer. Also returns the size of the answer in bytes.
    async fn ask(&mut self, call: Call) -> Result<(u64, LeaseKeepAliveResponse), CallError> {
        self.requests.send_data(call.frame, false)?;
        let message = self.answers.next().await?;
        let bytes = message.len() as u64;
        let answer = LeaseKeepAliveResponse::decode(message)?;
        Ok((bytes, answer))
    }
}
