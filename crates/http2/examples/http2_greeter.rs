//! Answers every request with a greeting once the request has ended. Prints its address, and serves until it is killed.
//!
//! `tests/etcd/compat/h2spec` runs against this. A member would not do: it answers an unknown path at once, and h2spec takes
//! for granted that a request is still open when its next frame arrives.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame};
use kvorum_http2::{PREFACE, RequestBody, Service, Settings, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const SETTINGS: Settings = Settings {
    streams_max: Some(100),
    handshake_time_max: Duration::from_secs(10),
    client_ping_interval_min: Duration::from_secs(5),
    pings: None,
};

struct Greeter;

/// A body of one chunk.
struct Greeting(Option<Bytes>);

impl Service for Greeter {
    type Body = Greeting;
    type Future = Pin<Box<dyn Future<Output = Response<Greeting>> + Send>>;

    fn call(&self, request: Request<RequestBody>) -> Self::Future {
        let mut body = request.into_body();
        Box::pin(async move {
            while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {}
            Response::new(Greeting(Some(Bytes::from_static(b"hello, world\n"))))
        })
    }

    fn note_panic(&self) {}
}

impl Body for Greeting {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|text| Ok(Frame::data(text))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}

async fn greet(mut socket: TcpStream) {
    let mut preface = [0; PREFACE.len()];
    if socket.read_exact(&mut preface).await.is_ok() && preface == *PREFACE {
        drop(serve(socket, Greeter, SETTINGS, pending()).await);
    } else if socket.shutdown().await.is_ok() {
        // Unread bytes would turn the close into a reset.
        drop(tokio::io::copy(&mut socket, &mut tokio::io::sink()).await);
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        tokio::spawn(greet(socket));
    }
}
