//! Tells the protocol of a connection from its first bytes.

use std::io;

use kvorum_http2::PREFACE;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The beginning of a connection.
pub(super) enum Opening {
    /// The preface of HTTP/2, and nothing after it.
    Http2,
    /// These bytes, which differ from the preface.
    Other(Vec<u8>),
}

impl Opening {
    /// Reads until the protocol is known.
    pub(super) async fn read(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Opening> {
        let mut socket = socket.take(PREFACE.len() as u64);
        let mut bytes = Vec::with_capacity(PREFACE.len());
        while bytes != PREFACE {
            if socket.read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !PREFACE.starts_with(&bytes) {
                return Ok(Opening::Other(bytes));
            }
        }
        Ok(Opening::Http2)
    }
}
