//! A socket on which h2 sends short requests together.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Wraps the socket of an h2 connection.
///
/// h2 asks once whether its socket takes vectored writes. If so, it ends a write at each message of 256 bytes or more,
/// instead of copying it; otherwise at 1 KiB. So the first answer here is no, and requests of up to 1 KiB share a write.
/// Later answers are the socket's, so that a longer request is still one write.
#[derive(Debug)]
pub struct JoinedWrites<S> {
    socket: S,
    was_asked: AtomicBool,
}

impl<S> JoinedWrites<S> {
    /// Wraps a socket before the handshake of HTTP/2.
    pub fn new(socket: S) -> JoinedWrites<S> {
        JoinedWrites { socket, was_asked: AtomicBool::new(false) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for JoinedWrites<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for JoinedWrites<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.was_asked.swap(true, Ordering::Relaxed) && self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
