//! One HTTP/1.1 request on a connection of its own.

use std::io;

use bytes::Bytes;
use futures_util::future::join;
use http::{Request, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request without a body, and reads the whole response. The caller limits the time.
pub async fn send(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    request: http::request::Builder,
    body_bytes_max: usize,
) -> io::Result<Response<Bytes>> {
    let request: Request<String> = request.body(String::new()).map_err(io::Error::other)?;
    let (mut sender, connection) =
        handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    let requesting = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        match Limited::new(body, body_bytes_max).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(io::Error::other(format!("the response exceeds {body_bytes_max} bytes")))
            }
            Err(error) => Err(io::Error::other(error)),
        }
    };
    // The connection ends when the sender is dropped, and passes its errors to the request.
    join(requesting, connection).await.0
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Asks a server that sends five bytes in two chunks, and keeps the connection open.
    async fn ask(body_bytes_max: usize) -> io::Result<Response<Bytes>> {
        let (near, mut far) = duplex(1024);
        let answering = async {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(far.read_buf(&mut request).await.unwrap() > 0);
            }
            let answer = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n3\r\ncde\r\n0\r\n\r\n";
            far.write_all(answer).await.unwrap();
        };
        join(send(near, Request::get("/"), body_bytes_max), answering).await.0
    }

    #[tokio::test]
    async fn a_body_is_read_up_to_its_limit() {
        assert_eq!(ask(5).await.unwrap().body(), "abcde");
        assert_eq!(ask(4).await.unwrap_err().to_string(), "the response exceeds 4 bytes");
    }
}
