//! A small HTTP/1.1 client that shows what is sent: requests in chunks, responses line by line.

use std::time::Duration;

use kvorum_tests::Cluster;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A response that does not come by then is missing.
const TIME_MAX: Duration = Duration::from_secs(20);

/// A response whose head has arrived.
pub struct Response {
    pub status: u16,
    /// All headers, in small letters.
    pub head: String,
    socket: BufReader<TcpStream>,
}

/// A request whose body may continue.
pub struct Sending(TcpStream);

/// Host and port of a URL.
pub fn authority(url: &str) -> &str {
    url.split_once("://").expect("a URL").1
}

/// Sends a POST request to the first member, and returns status and JSON of the response.
pub async fn post(cluster: &Cluster, path: &str, body: &str) -> (u16, Value) {
    let mut response = begin(cluster, path, body).await;
    let text = response.text().await;
    let json = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    (response.status, json)
}

/// Sends a POST request to the first member, and returns when the head of the response has arrived.
pub async fn begin(cluster: &Cluster, path: &str, body: &str) -> Response {
    send(authority(&cluster.client_urls()[0]), "POST", path, "", body).await
}

/// Sends a whole request. `headers` are lines.
pub async fn send(
    authority: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Response {
    let length = format!("content-length: {}\r\n{headers}", body.len());
    let mut sending = Sending::begin(authority, method, path, &length).await;
    sending.0.write_all(body.as_bytes()).await.unwrap();
    sending.response().await
}

impl Sending {
    /// Sends a request up to its body.
    pub async fn begin(authority: &str, method: &str, path: &str, headers: &str) -> Sending {
        let mut socket = TcpStream::connect(authority).await.expect("the port is open");
        let has_host = headers.contains("host: ");
        let host = if has_host { String::new() } else { format!("host: {authority}\r\n") };
        let head = format!("{method} {path} HTTP/1.1\r\n{host}{headers}connection: close\r\n\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        Sending(socket)
    }

    /// Sends a chunk of a chunked body.
    pub async fn chunk(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.0.write_all(chunk.as_bytes()).await.unwrap();
    }

    /// Waits for the head of the response.
    pub async fn response(self) -> Response {
        let mut socket = BufReader::new(self.0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = timeout(TIME_MAX, socket.read_line(&mut head)).await.expect("a response");
            assert_ne!(read.unwrap(), 0, "the connection was closed: {head:?}");
        }
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Response { status: status.expect("a status"), head: head.to_ascii_lowercase(), socket }
    }
}

impl Response {
    /// The whole body.
    pub async fn text(&mut self) -> String {
        if !self.is_chunked() {
            let mut text = String::new();
            let read = timeout(TIME_MAX, self.socket.read_to_string(&mut text)).await;
            read.expect("the end of the response").unwrap();
            return text;
        }
        let mut text = String::new();
        while let Some(chunk) = self.next_chunk().await {
            text.push_str(&chunk);
        }
        text
    }

    /// The next line of a stream; `None` at its end.
    pub async fn line(&mut self) -> Option<Value> {
        assert!(self.is_chunked(), "{}", self.head);
        let mut line = String::new();
        while !line.ends_with('\n') {
            line.push_str(&self.next_chunk().await?);
        }
        Some(serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}")))
    }

    /// Sends more of a chunked request body.
    pub async fn send_chunk(&mut self, text: &str) {
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.socket.get_mut().write_all(chunk.as_bytes()).await.unwrap();
    }

    fn is_chunked(&self) -> bool {
        self.head.contains("transfer-encoding: chunked")
    }

    /// The next HTTP chunk; `None` at the end.
    pub async fn next_chunk(&mut self) -> Option<String> {
        let mut length = String::new();
        let read = timeout(TIME_MAX, self.socket.read_line(&mut length)).await;
        read.expect("more of the response").unwrap();
        let length = usize::from_str_radix(length.trim(), 16).expect("the length of a piece");
        let mut chunk = vec![0; length + 2];
        timeout(TIME_MAX, self.socket.read_exact(&mut chunk)).await.expect("a piece").unwrap();
        chunk.truncate(length);
        (length > 0).then(|| String::from_utf8(chunk).expect("JSON is text"))
    }
}
