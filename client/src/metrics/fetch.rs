//! Requests for the page `/metrics` of an endpoint.
//!
//! A plain endpoint is asked with HTTP/1.1. On a TLS endpoint, the client's socket has agreed on HTTP/2.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use http::header::{ACCEPT, HOST};
use http::{Request, StatusCode};
use kvorum_types::without_scheme;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::page::Page;
use crate::{Client, http1};

/// Time limit for a page.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Size limit of a page. Those of members have less than 1 MiB.
const PAGE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Reads the metrics of an endpoint. `client` has the certificates.
pub async fn fetch(client: &Client, endpoint: &str) -> Result<Page, String> {
    let authority = authority(endpoint);
    let read = async {
        let secure = client.open_secure_socket(endpoint).await;
        match secure.map_err(|error| error.to_string())? {
            Some(socket) => over_http2(socket, authority).await,
            None => over_http1(authority).await,
        }
    };
    let text = timeout(TIME_MAX, read).await.map_err(|_| "no answer in time".to_owned())??;
    Ok(Page::parse(&String::from_utf8_lossy(&text)))
}

/// Host and port of an endpoint.
fn authority(endpoint: &str) -> &str {
    without_scheme(endpoint).trim_end_matches('/')
}

async fn over_http1(authority: &str) -> Result<Bytes, String> {
    let socket = TcpStream::connect(authority).await.map_err(|error| error.to_string())?;
    let request = Request::get("/metrics").header(HOST, authority).header(ACCEPT, "text/plain");
    let response = http1::send(socket, request, PAGE_BYTES_MAX).await;
    let (head, page) = response.map_err(|error| error.to_string())?.into_parts();
    if head.status == StatusCode::OK { Ok(page) } else { Err(refused(head.status)) }
}

async fn over_http2<S>(socket: S, authority: &str) -> Result<Bytes, String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let to_text = |error: h2::Error| error.to_string();
    let (sender, connection) = h2::client::handshake(socket).await.map_err(to_text)?;
    let request = Request::get(format!("https://{authority}/metrics")).body(());
    let request = request.map_err(|error| error.to_string())?;
    let read = async {
        let mut sender = sender.ready().await.map_err(to_text)?;
        let (answer, _) = sender.send_request(request, true).map_err(to_text)?;
        let (head, mut body) = answer.await.map_err(to_text)?.into_parts();
        let mut page = BytesMut::new();
        while let Some(chunk) = body.data().await {
            let chunk = chunk.map_err(to_text)?;
            body.flow_control().release_capacity(chunk.len()).map_err(to_text)?;
            page.put(chunk);
            check_size(page.len())?;
        }
        if head.status == StatusCode::OK { Ok(page.freeze()) } else { Err(refused(head.status)) }
    };
    tokio::select! {
        page = read => page,
        ended = connection => Err(ended.err().map_or("the connection was closed".into(), to_text)),
    }
}

fn check_size(bytes: usize) -> Result<(), String> {
    match bytes {
        0..=PAGE_BYTES_MAX => Ok(()),
        _ => Err(format!("the page has more than {PAGE_BYTES_MAX} bytes")),
    }
}

fn refused(status: StatusCode) -> String {
    format!("/metrics was answered with {status}")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Config;

    #[test]
    fn an_endpoint_has_a_host_and_a_port_with_or_without_a_scheme() {
        for endpoint in ["a:1", "http://a:1", "https://a:1/"] {
            assert_eq!(authority(endpoint), "a:1");
        }
    }

    /// Asks a server that answers with these bytes.
    async fn answered(answer: &'static [u8]) -> Result<Page, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let serving = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = BytesMut::new();
            while !request.ends_with(b"\r\n\r\n") {
                socket.read_buf(&mut request).await.unwrap();
            }
            assert!(request.starts_with(b"GET /metrics HTTP/1.1\r\n"));
            socket.write_all(answer).await.unwrap();
        };
        let client = Client::new(Config::new([endpoint.clone()])).unwrap();
        tokio::join!(fetch(&client, &endpoint), serving).0
    }

    #[tokio::test]
    async fn a_page_is_read_and_anything_else_is_an_error() {
        let page = answered(b"HTTP/1.0 200 OK\r\na: b\r\n\r\nfound 3\n").await.unwrap();
        assert_eq!(page.sum("found", &[]), Some(3.0));
        let refused = answered(b"HTTP/1.1 404 Not Found\r\n\r\nfound 3\n").await.unwrap_err();
        assert_eq!(refused, "/metrics was answered with 404 Not Found");
        assert!(answered(b"\0\0\0").await.is_err());
        assert!(answered(b"").await.is_err());
    }
}
