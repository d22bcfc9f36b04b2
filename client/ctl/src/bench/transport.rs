//! gRPC calls with minimal overhead: frames go directly to h2, and answers are counted but not decoded.

use std::future::poll_fn;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Uri, header};
use kvorum_client::{Client, Error, JoinedWrites};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tonic::{Code, Status};

use super::work::{Call, Method};

/// Flow-control window of a connection: large enough that a server never waits for this program to read.
const CONNECTION_WINDOW_BYTES: u32 = 64 * 1024 * 1024;
/// Flow-control window of a single answer.
const STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// Length of the header of a gRPC message: the compression flag, and the length of the message.
const HEAD_BYTES: usize = 5;

/// One connection. If it breaks, the next one goes to the next endpoint, so that a lost member does not stop its
/// clients.
pub struct Channel {
    client: Client,
    targets: Vec<Target>,
    token: Option<HeaderValue>,
    state: Mutex<State>,
}

struct State {
    /// The connection in use and its target.
    sender: Option<(SendRequest<Bytes>, usize)>,
    /// Number of connections opened so far, which identifies the current one.
    generation: u64,
    /// The target to connect to next.
    next: usize,
}

/// An endpoint, prepared for requests.
struct Target {
    /// The endpoint as it was given.
    endpoint: String,
    authority: String,
    /// The URI of each method, in the order of `METHODS`.
    uris: Vec<Uri>,
}

const METHODS: [Method; 7] = [
    Method::Put,
    Method::Txn,
    Method::Range,
    Method::RangeStream,
    Method::Watch,
    Method::Grant,
    Method::KeepAlive,
];

/// A client's handle to a channel's connection.
pub struct Sender {
    sender: SendRequest<Bytes>,
    generation: u64,
    target: usize,
}

impl Channel {
    /// Creates a channel that starts with the endpoint at index `first`, modulo their number.
    pub fn new(client: &Client, endpoints: &[String], first: usize) -> Result<Channel, String> {
        let targets = endpoints
            .iter()
            .map(|endpoint| Target::parse(endpoint))
            .collect::<Result<Vec<_>, _>>()?;
        let token = client
            .token()
            .map(|token| HeaderValue::try_from(token).map_err(|error| error.to_string()));
        let next = first % targets.len().max(1);
        let state = State { sender: None, generation: 0, next };
        Ok(Channel {
            client: client.clone(),
            targets,
            token: token.transpose()?,
            state: Mutex::new(state),
        })
    }

    /// Returns the channel's connection, and opens it if there is none.
    pub async fn sender(&self) -> Result<Sender, String> {
        let mut state = self.state.lock().await;
        if let Some((sender, target)) = &state.sender {
            let sender = sender.clone();
            let target = *target;
            return Ok(Sender { sender, generation: state.generation, target });
        }
        let target = state.next;
        state.next = (state.next + 1) % self.targets.len();
        state.generation += 1;
        let sender = self.targets[target].connect(&self.client).await?;
        state.sender = Some((sender.clone(), target));
        Ok(Sender { sender, generation: state.generation, target })
    }

    /// Drops the connection of `sender` if the error has broken it, and it was not replaced yet. Returns the error's text.
    pub async fn failed(&self, sender: &Sender, error: &CallError) -> String {
        if error.is_broken() {
            let mut state = self.state.lock().await;
            if state.generation == sender.generation {
                state.sender = None;
            }
        }
        error.to_string()
    }

    /// Sends a request and reads the whole answer. Returns its size in bytes.
    pub async fn call(&self, sender: &mut Sender, call: Call) -> Result<u64, CallError> {
        let mut bytes = 0;
        self.exchange(sender, call, |chunk| bytes += chunk.len() as u64).await?;
        Ok(bytes)
    }

    /// Sends a request and returns the message that answers it.
    pub async fn ask(&self, sender: &mut Sender, call: Call) -> Result<Bytes, CallError> {
        let mut received = BytesMut::new();
        self.exchange(sender, call, |chunk| received.extend_from_slice(&chunk)).await?;
        let message = next_message(&mut received);
        message.ok_or_else(|| CallError::Refused("the answer has no message".into()))
    }

    /// Sends a request and passes each part of the answer to `take`.
    async fn exchange(
        &self,
        sender: &mut Sender,
        call: Call,
        mut take: impl FnMut(Bytes),
    ) -> Result<(), CallError> {
        let (mut body, answer) = self.open(sender, call.method).await?;
        body.send_data(call.frame, true)?;
        let (head, mut body) = answer.await?.into_parts();
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            take(chunk);
        }
        let trailers = body.trailers().await?;
        let status = trailers
            .as_ref()
            .and_then(Status::from_header_map)
            .or_else(|| Status::from_header_map(&head.headers));
        match status {
            Some(status) if status.code() == Code::Ok => Ok(()),
            Some(status) => Err(CallError::Refused(Error::from(status).to_string())),
            None => {
                Err(CallError::Refused(format!("HTTP status {} and no gRPC status", head.status)))
            }
        }
    }

    /// Starts a bidirectional stream.
    pub async fn open(
        &self,
        sender: &mut Sender,
        method: Method,
    ) -> Result<(SendStream<Bytes>, ResponseFuture), CallError> {
        poll_fn(|cx| sender.sender.poll_ready(cx)).await?;
        let request = self.request(sender.target, method);
        let (answer, body) = sender.sender.send_request(request, false)?;
        Ok((body, answer))
    }

    fn request(&self, target: usize, method: Method) -> Request<()> {
        let index = METHODS.iter().position(|known| *known == method).expect("all are listed");
        let mut request = Request::new(());
        *request.method_mut() = http::Method::POST;
        *request.version_mut() = http::Version::HTTP_2;
        *request.uri_mut() = self.targets[target].uris[index].clone();
        let headers: &mut HeaderMap = request.headers_mut();
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        if let Some(token) = &self.token {
            headers.insert("token", token.clone());
        }
        request
    }
}

/// Removes a complete message from the bytes received on a stream, if there is one.
pub fn next_message(received: &mut BytesMut) -> Option<Bytes> {
    let mut head = received.get(..HEAD_BYTES)?;
    head.advance(1);
    let bytes = usize::try_from(head.get_u32()).ok()?;
    if received.len() - HEAD_BYTES < bytes {
        return None;
    }
    received.advance(HEAD_BYTES);
    Some(received.split_to(bytes).freeze())
}

impl Target {
    fn parse(endpoint: &str) -> Result<Target, String> {
        let authority = endpoint.strip_prefix("http://").or(endpoint.strip_prefix("https://"));
        let authority = authority.unwrap_or(endpoint).trim_end_matches('/');
        if authority.contains("://") || authority.is_empty() {
            return Err(format!("bench cannot use the endpoint {endpoint:?}"));
        }
        let uri = |method: &Method| {
            format!("http://{authority}{}", method.path())
                .parse()
                .map_err(|error| format!("bad endpoint {endpoint:?}: {error}"))
        };
        let uris = METHODS.iter().map(uri).collect::<Result<Vec<Uri>, String>>()?;
        Ok(Target { endpoint: endpoint.into(), authority: authority.into(), uris })
    }

    async fn connect(&self, client: &Client) -> Result<SendRequest<Bytes>, String> {
        let failed = |error: &dyn std::fmt::Display| {
            format!("cannot connect to {}: {error}", self.authority)
        };
        let secure = client.open_secure_socket(&self.endpoint).await;
        if let Some(socket) = secure.map_err(|error| failed(&error))? {
            return begin(socket).await.map_err(|error| failed(&error));
        }
        let socket = TcpStream::connect(&self.authority).await.map_err(|error| failed(&error))?;
        socket.set_nodelay(true).map_err(|error| failed(&error))?;
        begin(socket).await.map_err(|error| failed(&error))
    }
}

/// Begins HTTP/2 on a socket.
async fn begin<S>(socket: S) -> Result<SendRequest<Bytes>, h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let (sender, connection) = Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .enable_push(false)
        .handshake::<_, Bytes>(JoinedWrites::new(socket))
        .await?;
    // This ends with an error when the connection breaks. The calls on the connection report that error too.
    tokio::task::spawn_local(async move { drop(connection.await) });
    Ok(sender)
}

/// The reason why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The server answered with an error.
    #[error("{0}")]
    Refused(String),
    /// The connection broke.
    #[error("connection: {0}")]
    Broken(#[from] h2::Error),
    /// The answer cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
}

impl CallError {
    /// True if the connection cannot be used any more.
    pub fn is_broken(&self) -> bool {
        matches!(self, CallError::Broken(_))
    }
}

/// The receiving half of a stream.
pub struct Messages {
    answers: Answers,
    /// Received bytes that are not decoded yet.
    received: BytesMut,
}

/// The answer to a stream. A server may begin it only with the first message.
enum Answers {
    Opening(ResponseFuture),
    Open(RecvStream),
}

impl Messages {
    /// Reads the messages of a stream that was just opened.
    pub fn of(answer: ResponseFuture) -> Messages {
        Messages { answers: Answers::Opening(answer), received: BytesMut::new() }
    }

    /// Waits for the next message. The end of the stream is an error.
    pub async fn next(&mut self) -> Result<Bytes, CallError> {
        loop {
            if let Some(message) = next_message(&mut self.received) {
                return Ok(message);
            }
            let body = match &mut self.answers {
                Answers::Open(body) => body,
                Answers::Opening(answer) => {
                    let (head, body) = answer.await?.into_parts();
                    if let Some(status) = Status::from_header_map(&head.headers) {
                        return Err(CallError::Refused(Error::from(status).to_string()));
                    }
                    self.answers = Answers::Open(body);
                    continue;
                }
            };
            match body.data().await {
                Some(chunk) => {
                    let chunk = chunk?;
                    body.flow_control().release_capacity(chunk.len())?;
                    self.received.extend_from_slice(&chunk);
                }
                None => {
                    let trailers = body.trailers().await?;
                    let status = trailers.as_ref().and_then(Status::from_header_map);
                    let error = status.map_or("the stream ended".into(), |status| {
                        Error::from(status).to_string()
                    });
                    return Err(CallError::Refused(error));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::next_message;

    #[test]
    fn messages_are_cut_out_of_whatever_arrives() {
        let bytes = b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c";
        let mut received = BytesMut::new();
        let mut messages = Vec::new();
        for byte in bytes {
            received.extend_from_slice(&[*byte]);
            messages.extend(next_message(&mut received));
        }
        assert_eq!(messages, ["ab", "", "c"]);
        assert!(received.is_empty());
    }
}
