//! A fake server whose answers come from the test.

pub mod streams;
pub mod tls;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::{BufMut, Bytes, BytesMut};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use prost::Message;
use tokio::net::{TcpListener, TcpSocket};
use tonic::Status;

/// A request as it arrived.
#[derive(Clone, Debug)]
pub struct Asked {
    /// For example `/etcdserverpb.KV/Put`.
    pub path: String,
    pub headers: HeaderMap,
    /// The encoded message.
    pub message: Bytes,
}

/// The messages of the response, or an error status.
pub type Answer = Result<Vec<Bytes>, Status>;

/// A server on its own port. It runs until the test's runtime ends.
pub struct Server {
    pub address: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Server {
    /// Starts a server that answers with `answer`, which gets the request and the number of requests before it.
    pub async fn start(answer: impl Fn(&Asked, usize) -> Answer + Send + Sync + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let asked: Arc<Mutex<Vec<Asked>>> = Arc::default();
        let (answer, log) = (Arc::new(answer), asked.clone());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (answer, log) = (answer.clone(), log.clone());
                tokio::spawn(async move {
                    let mut connection = h2::server::handshake(socket).await.unwrap();
                    while let Some(Ok((request, respond))) = connection.accept().await {
                        let (answer, log) = (answer.clone(), log.clone());
                        tokio::spawn(async move { serve(request, respond, &*answer, &log).await });
                    }
                });
            }
        });
        Server { address, asked }
    }

    /// The address as an endpoint for the client.
    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// The paths of all requests, in order.
    pub fn paths(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|asked| asked.path.clone()).collect()
    }
}

/// An endpoint that refuses connections. Its port stays reserved as long as the socket is kept.
pub fn closed_endpoint() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address.to_string())
}

async fn serve(
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    answer: &(dyn Fn(&Asked, usize) -> Answer + Send + Sync),
    log: &Mutex<Vec<Asked>>,
) {
    let (head, mut body) = request.into_parts();
    let mut message = BytesMut::new();
    while let Some(chunk) = body.data().await {
        let Ok(chunk) = chunk else { return };
        body.flow_control().release_capacity(chunk.len()).unwrap();
        message.extend_from_slice(&chunk);
    }
    let message = message.freeze().split_off(5);
    let asked = Asked { path: head.uri.path().to_string(), headers: head.headers, message };
    let before = {
        let mut log = log.lock().unwrap();
        log.push(asked.clone());
        log.len() - 1
    };
    send(respond, answer(&asked, before));
}

fn send(mut respond: SendResponse<Bytes>, answer: Answer) {
    let head = Response::builder().header("content-type", "application/grpc");
    let mut head = head.body(()).unwrap();
    let messages = match answer {
        Ok(messages) => messages,
        Err(status) => {
            // As servers do, with nothing but a head.
            status.add_header(head.headers_mut()).unwrap();
            respond.send_response(head, true).unwrap();
            return;
        }
    };
    let mut body = respond.send_response(head, false).unwrap();
    for message in messages {
        let mut frame = BytesMut::with_capacity(5 + message.len());
        frame.put_u8(0);
        frame.put_u32(u32::try_from(message.len()).unwrap());
        frame.put_slice(&message);
        body.send_data(frame.freeze(), false).unwrap();
    }
    let mut trailers = HeaderMap::new();
    Status::ok("").add_header(&mut trailers).unwrap();
    body.send_trailers(trailers).unwrap();
}

/// An answer with one message.
pub fn one(message: &impl Message) -> Answer {
    Ok(vec![message.encode_to_vec().into()])
}
