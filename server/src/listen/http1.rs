//! Serves an HTTP/1.1 connection. A panic that the service does not catch ends the connection's task.

use std::convert::Infallible;
use std::io::Cursor;
use std::pin::pin;

use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt;
use tracing::debug;

use super::HTTP1_IDLE_TIME_MAX;
use super::request::{Answer, Incoming};
use crate::socket::Socket;

/// Serves a connection from which `first_bytes` have been read. After `closing` it finishes the open request.
pub(super) async fn serve<S: Answer>(
    socket: Socket,
    first_bytes: Vec<u8>,
    service: S,
    closing: impl Future<Output = ()>,
) {
    let (reader, writer) = tokio::io::split(socket);
    let socket = TokioIo::new(tokio::io::join(Cursor::new(first_bytes).chain(reader), writer));
    let service = &service;
    let answer = service_fn(|request: http::Request<_>| async move {
        Ok::<_, Infallible>(service.answer(request.map(Incoming::Http1)).await)
    });
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HTTP1_IDLE_TIME_MAX);
    let mut connection = pin!(builder.serve_connection(socket, answer));
    let ended = tokio::select! {
        // A request that has arrived is begun before the connection is shut down.
        biased;
        ended = &mut connection => ended,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        debug!(%error, "client connection ended");
    }
}
