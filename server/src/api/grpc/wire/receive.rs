//! Receives the only request message of a call.
//!
//! A short message that arrives in a single frame, as nearly all do, is taken from that frame. [`Requests`] joins and
//! charges the others. The bytes proposed to the log later are the very bytes the client sent.

use std::future::poll_fn;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::HeaderMap;
use http_body::Body;
use tokio::time::timeout;

use super::framing::{Prefix, RECEIVE_TIME_MAX, poll_data};
use super::prefix::{COMPRESSED, PREFIX_BYTES};
use super::requests::Requests;
use crate::api::errors::{CallError, MessageError};
use crate::limits::memory::{Account, COVERED_BYTES};

/// Time limit for the end of a stream after its only message. Clients send both together, but for a few that end their
/// side once they have the response; etcd answers these too.
const END_TIME_MAX: Duration = Duration::from_millis(10);

/// Receives the only message of a call, of at most `bytes_max` bytes, and the end of the stream if it comes at once.
pub(crate) async fn message(
    body: impl Body<Data = Bytes> + Unpin,
    headers: &HeaderMap,
    bytes_max: usize,
    account: &Account,
) -> Result<Bytes, CallError> {
    let prefix = Prefix { headers, bytes_max };
    within(RECEIVE_TIME_MAX, receive(body, &prefix, account)).await
}

/// Aborts `receiving` after `time_max`.
async fn within(
    time_max: Duration,
    receiving: impl Future<Output = Result<Bytes, CallError>>,
) -> Result<Bytes, CallError> {
    timeout(time_max, receiving).await.unwrap_or(Err(CallError::DeadlineExceeded))
}

async fn receive(
    mut body: impl Body<Data = Bytes> + Unpin,
    prefix: &Prefix<'_>,
    account: &Account,
) -> Result<Bytes, CallError> {
    let first = poll_fn(|cx| poll_data(&mut body, account, cx)).await?;
    let mut first = first.ok_or(MessageError::Missing)?;
    let is_short = first.len() <= COVERED_BYTES && first.first() != Some(&COMPRESSED);
    let message = if is_short && prefix.announced_end(&first)? == Some(first.len()) {
        first.advance(PREFIX_BYTES);
        first
    } else {
        // Boxed, because it would make every call's task larger.
        Box::pin(join(first, &mut body, prefix, account)).await?
    };
    if !body.is_end_stream() {
        let next = poll_fn(|cx| poll_data(&mut body, account, cx));
        // Boxed for the same reason.
        if Box::pin(timeout(END_TIME_MAX, next)).await.unwrap_or(Ok(None))?.is_some() {
            return Err(MessageError::Second.into());
        }
    }
    Ok(message)
}

/// Receives the message that begins with `first`.
async fn join(
    first: Bytes,
    body: &mut (impl Body<Data = Bytes> + Unpin),
    prefix: &Prefix<'_>,
    account: &Account,
) -> Result<Bytes, CallError> {
    let mut requests = Requests::new(body, prefix.headers, prefix.bytes_max, account).after(first);
    let message = poll_fn(|cx| requests.poll_next(cx)).await?.ok_or(MessageError::Missing)?;
    if requests.has_rest() { Err(MessageError::Second.into()) } else { Ok(message) }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http::HeaderValue;
    use http_body::Frame;

    use super::*;
    use crate::api::grpc::wire::gzip::GRPC_ENCODING;

    /// A stream of the given frames.
    struct Frames(VecDeque<Bytes>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|data| Ok(Frame::data(data))))
        }
    }

    fn framed(message: &[u8]) -> Bytes {
        let length = u32::try_from(message.len()).unwrap();
        [&[0], length.to_be_bytes().as_slice(), message].concat().into()
    }

    async fn take(frames: impl IntoIterator<Item = Bytes>) -> Result<Bytes, CallError> {
        let account = Account::default();
        let taken =
            message(Frames(frames.into_iter().collect()), &HeaderMap::new(), 100, &account).await;
        assert_eq!(account.held_bytes(), 0);
        taken
    }

    #[tokio::test]
    async fn a_message_in_one_frame_is_taken_without_a_copy() {
        let frame = framed(b"message");
        let address = frame[PREFIX_BYTES..].as_ptr();
        let taken = take([frame]).await.unwrap();
        assert_eq!(taken.as_ref(), b"message");
        assert_eq!(taken.as_ptr(), address);
    }

    #[tokio::test]
    async fn a_message_cut_anywhere_is_put_together() {
        let whole = framed(&[7; 100]);
        for cut in 0..=whole.len() {
            for second in [cut, (cut + whole.len()) / 2, whole.len()] {
                let parts = [whole.slice(..cut), whole.slice(cut..second), whole.slice(second..)];
                assert_eq!(take(parts).await.unwrap().as_ref(), [7; 100], "{cut} {second}");
            }
        }
        assert_eq!(take([framed(b"")]).await.unwrap().as_ref(), b"");
    }

    #[tokio::test]
    async fn invalid_messages_are_refused_with_the_reason() {
        let whole = framed(b"message");
        for cut in 1..whole.len() {
            assert_eq!(take([whole.slice(..cut)]).await, Err(MessageError::UnexpectedEnd.into()));
        }
        assert_eq!(take([]).await, Err(MessageError::Missing.into()));
        assert_eq!(take([whole.clone(), whole.clone()]).await, Err(MessageError::Second.into()));
        let both: Bytes = [whole.as_ref(), whole.as_ref()].concat().into();
        assert_eq!(take([both]).await, Err(MessageError::Second.into()));
        let too_large = MessageError::ReceivedTooLarge { bytes: 101, bytes_max: 100 };
        assert_eq!(take([framed(&[0; 101])]).await, Err(too_large.clone().into()));
        // The announced length is enough to refuse it.
        assert_eq!(take([framed(&[0; 101]).slice(..5)]).await, Err(too_large.into()));
        let marked = Bytes::from_static(&[2, 0, 0, 0, 0]);
        assert_eq!(take([marked]).await, Err(MessageError::UnknownFormat(2).into()));
    }

    #[tokio::test]
    async fn a_compressed_message_is_refused_by_the_name_of_its_compression() {
        let compressed = || Frames([Bytes::from_static(&[1, 0, 0, 0, 0])].into());
        let account = Account::default();
        let mut headers = HeaderMap::new();
        let refused = message(compressed(), &headers, 100, &account).await;
        assert_eq!(refused, Err(MessageError::CompressedUnnamed.into()));
        headers.insert(GRPC_ENCODING, HeaderValue::from_static("zstd"));
        let refused = message(compressed(), &headers, 100, &account).await;
        assert_eq!(refused, Err(MessageError::Compressed("zstd".to_owned()).into()));
    }

    /// A stream of the given frames that never ends.
    struct Open(VecDeque<Bytes>);

    impl Body for Open {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            let next = self.0.pop_front();
            next.map_or(Poll::Pending, |data| Poll::Ready(Some(Ok(Frame::data(data)))))
        }
    }

    #[tokio::test]
    async fn a_message_that_never_ends_times_out() {
        let (headers, account) = (HeaderMap::new(), Account::default());
        let prefix = Prefix { headers: &headers, bytes_max: 100 };
        let idle = Open(VecDeque::new());
        let refused = within(Duration::ZERO, receive(idle, &prefix, &account)).await;
        assert_eq!(refused, Err(CallError::DeadlineExceeded));
    }

    #[tokio::test]
    async fn a_whole_message_is_taken_from_a_stream_that_stays_open() {
        let (headers, account, whole) = (HeaderMap::new(), Account::default(), framed(b"message"));
        for cut in [whole.len(), 3] {
            let frames = [whole.slice(..cut), whole.slice(cut..)];
            let taken = message(Open(frames.into()), &headers, 100, &account).await;
            assert_eq!(taken.unwrap().as_ref(), b"message");
        }
        let twice = Open([whole.clone(), whole].into());
        let refused = message(twice, &headers, 100, &account).await;
        assert_eq!(refused, Err(MessageError::Second.into()));
    }
}
