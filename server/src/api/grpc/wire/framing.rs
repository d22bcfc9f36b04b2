//! The framing of request messages: each has a prefix of five bytes, with a compression flag and a length.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Body;

use super::gzip::{self, GRPC_ENCODING};
use super::prefix::{COMPRESSED, PREFIX_BYTES};
use crate::api::errors::{CallError, MessageError};
use crate::limits::memory::Account;

/// Time limit for a message to arrive.
pub(crate) const RECEIVE_TIME_MAX: Duration = Duration::from_secs(60);

/// The body of a request, which its call may hold for as long as it runs.
pub(crate) trait CallBody: Body<Data = Bytes> + Send + Unpin + 'static {}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> CallBody for B {}

/// The next non-empty data of the stream. `None`: the stream has ended.
pub(crate) fn poll_data(
    body: &mut (impl Body<Data = Bytes> + Unpin),
    account: &Account,
    cx: &mut Context<'_>,
) -> Poll<Result<Option<Bytes>, CallError>> {
    while !body.is_end_stream() {
        match ready!(Pin::new(&mut *body).poll_frame(cx)) {
            None => break,
            Some(Err(_)) => return Poll::Ready(Err(broken_off(account))),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) if !data.is_empty() => return Poll::Ready(Ok(Some(data))),
                _ => {}
            },
        }
    }
    Poll::Ready(Ok(None))
}

/// The error of a request whose body has broken off: its data was refused, or nobody is left to see the error.
pub(crate) fn broken_off(account: &Account) -> CallError {
    account.last_refusal().map_or(MessageError::ConnectionFailed.into(), CallError::from)
}

/// Settings for checking the prefix of a message.
pub(crate) struct Prefix<'a> {
    pub(crate) headers: &'a HeaderMap,
    pub(crate) bytes_max: usize,
}

impl Prefix<'_> {
    /// The announced end of the message at the start of `received`; `None` while the prefix is incomplete.
    pub(crate) fn announced_end(&self, received: &[u8]) -> Result<Option<usize>, CallError> {
        let Some(([mark, length @ ..], _)) = received.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        match *mark {
            0 => {}
            COMPRESSED if gzip::is_used(self.headers) => {}
            COMPRESSED => return Err(self.compressed()),
            other => return Err(MessageError::UnknownFormat(other).into()),
        }
        let bytes = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if bytes > self.bytes_max {
            let bytes_max = self.bytes_max;
            return Err(MessageError::ReceivedTooLarge { bytes, bytes_max }.into());
        }
        Ok(Some(PREFIX_BYTES.saturating_add(bytes)))
    }

    /// The message in a complete frame, decompressed if necessary.
    pub(crate) fn message_of(&self, framed: &Bytes) -> Result<Bytes, CallError> {
        let message = framed.slice(PREFIX_BYTES..);
        match framed.first() {
            Some(&COMPRESSED) => Ok(gzip::inflate(&message, self.bytes_max)?),
            _ => Ok(message),
        }
    }

    fn compressed(&self) -> CallError {
        let name = self.headers.get(GRPC_ENCODING).and_then(|name| name.to_str().ok());
        match name {
            None | Some("identity") => MessageError::CompressedUnnamed.into(),
            Some(name) => MessageError::Compressed(name.to_owned()).into(),
        }
    }
}
