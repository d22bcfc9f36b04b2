//! Calls over a WebSocket.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kvorum_tests::{Cluster, eventually};
use serde_json::{Value, json};
use tokio::task::block_in_place;
use tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tungstenite::protocol::frame::{Frame, FrameSocket};
use tungstenite::protocol::{Role, WebSocket};
use tungstenite::{Bytes, Message};

use super::http::authority;

/// A message that does not come by then is missing.
const TIME_MAX: Duration = Duration::from_secs(20);

const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

/// The key of the example in RFC 6455, and the version.
const KEY: &str = "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n";

/// A client's WebSocket to the first member.
pub struct Client {
    /// The head of the response to the handshake.
    pub head: String,
    socket: WebSocket<TcpStream>,
}

impl Client {
    /// Opens a WebSocket. `headers` are lines.
    pub fn open(cluster: &Cluster, path: &str, headers: &str) -> Client {
        Client::shake_hands(cluster, path, &format!("{KEY}{headers}"))
    }

    fn shake_hands(cluster: &Cluster, path: &str, headers: &str) -> Client {
        let mut stream = TcpStream::connect(authority(&cluster.client_urls()[0])).unwrap();
        stream.set_read_timeout(Some(TIME_MAX)).unwrap();
        let upgrade = "upgrade: WebSocket\r\nconnection: keep-alive, Upgrade\r\n";
        write!(stream, "GET {path} HTTP/1.1\r\nhost: a\r\n{upgrade}{headers}\r\n").unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let mut byte = [0];
            block_in_place(|| stream.read_exact(&mut byte)).unwrap();
            head.push(byte[0].into());
        }
        Client { head, socket: WebSocket::from_raw_socket(stream, Role::Client, None) }
    }

    /// Sends a request, and returns the next response.
    pub fn ask(&mut self, request: &str) -> Value {
        self.socket.send(Message::text(request)).unwrap();
        self.json()
    }

    fn next(&mut self) -> Message {
        block_in_place(|| self.socket.read()).unwrap()
    }

    fn json(&mut self) -> Value {
        let Message::Text(text) = self.next() else { panic!("a response is text") };
        serde_json::from_str(&text).unwrap()
    }

    fn close_code(&mut self) -> Option<CloseCode> {
        let Message::Close(frame) = self.next() else { panic!("the WebSocket is closed") };
        frame.map(|frame| frame.code)
    }
}

async fn wait_for_watchers(cluster: &Cluster, expected: u64) {
    let count = || cluster.server(0).watch_stats().watchers;
    let is_there = async || if count() == expected { Ok(()) } else { Err(count()) };
    eventually("the number of watchers", is_there).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_takes_messages_and_pings_until_its_client_closes() {
    let cluster = Cluster::of(1).start().await;
    let mut client = Client::open(&cluster, "/v3/watch", "");
    assert!(client.head.starts_with("HTTP/1.1 101 "), "{}", client.head);
    assert!(client.head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{}", client.head);
    assert_eq!(client.ask(WATCH)["result"]["created"], true);
    cluster.endpoint(0).put("a", "1").await.unwrap();
    assert_eq!(client.json()["result"]["events"][0]["kv"]["value"], "MQ==");

    // A ping between the fragments of a request.
    let (first, rest) = WATCH.split_at(9);
    for message in [
        Message::Frame(Frame::message(first, OpCode::Data(Data::Text), false)),
        Message::Ping("ping".into()),
        Message::Frame(Frame::message(rest, OpCode::Data(Data::Continue), true)),
    ] {
        client.socket.send(message).unwrap();
    }
    assert_eq!(client.next(), Message::Pong("ping".into()));
    assert_eq!(client.json()["result"]["watch_id"], "1");

    wait_for_watchers(&cluster, 2).await;
    client.socket.close(None).unwrap();
    assert_eq!(client.close_code(), None);
    wait_for_watchers(&cluster, 0).await;
}

/// Some clients cannot join fragments.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_is_one_frame() {
    let cluster = Cluster::of(1).start().await;
    let mut client = Client::open(&cluster, "/v3/watch", "");
    client.ask(WATCH);
    cluster.endpoint(0).put("a", "x".repeat(900_000)).await.unwrap();
    let mut frames = FrameSocket::new(client.socket.into_inner());
    let frame = block_in_place(|| frames.read(None)).unwrap().unwrap();
    let event: Value = serde_json::from_slice(frame.payload()).unwrap();
    assert_eq!(event["result"]["events"][0]["kv"]["value"].as_str().unwrap().len(), 1_200_000);
    drop(frames);
    wait_for_watchers(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_calls_are_answered_and_closed() {
    let cluster = Cluster::of(1).start().await;
    let value = "eHh4".repeat(100_000);
    let put = json!({"key": "YQ==", "value": value}).to_string();
    for (path, request, field, expected) in [
        ("/v3/kv/put", put.as_str(), "/header/revision", json!("2")),
        ("/v3/kv/range", r#"{"key":"YQ=="}"#, "/kvs/0/value", json!(value)),
        ("/v3/watch", "{,", "/error/code", json!(3)),
        ("/v3/nothing", "{}", "/code", json!(5)),
    ] {
        let mut client = Client::open(&cluster, path, "");
        assert_eq!(client.ask(request).pointer(field), Some(&expected), "{path}");
        assert_eq!(client.close_code(), Some(CloseCode::Normal), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_handshakes_and_frames_are_refused() {
    let cluster = Cluster::of(1).start().await;
    let foreign = format!("{KEY}origin: http://other.example\r\n");
    for (headers, status) in [(&*foreign, 403), (&KEY.replace("13", "8"), 400), ("", 400)] {
        let head = Client::shake_hands(&cluster, "/v3/watch", headers).head;
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
    }
    let frames: [(&'static [u8], _); 3] = [
        (b"\x81\xff\0\0\0\x01\0\0\0\0\0\0\0\0", CloseCode::Size),
        (b"\x81\x02{}", CloseCode::Protocol),
        (b"\x81\x81\0\0\0\0\xff", CloseCode::Invalid),
    ];
    for (frame, code) in frames {
        let mut client = Client::open(&cluster, "/v3/watch", "");
        client.socket.get_mut().write_all(frame).unwrap();
        assert_eq!(client.close_code(), Some(code), "{:?}", Bytes::from_static(frame));
    }
}
