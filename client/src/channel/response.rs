//! Responses.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream};
use hyper::body::Frame;
use tonic::Status;

use super::keep_alive::OpenCall;
use super::request::Upload;
use super::status::broken;

/// The body of a response. The call ends when this is dropped.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    stream: RecvStream,
    /// True when only the trailers are left, or nothing.
    has_all_data: bool,
    _upload: Option<Upload>,
    _call: OpenCall,
}

impl ResponseBody {
    pub(super) fn new(stream: RecvStream, upload: Option<Upload>, call: OpenCall) -> ResponseBody {
        ResponseBody { stream, has_all_data: false, _upload: upload, _call: call }
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.has_all_data {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    // Only fails after the stream has ended, when there is nothing to make space for.
                    let _ = self.stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Some(Err(error)) if is_early_end(&error) => return Poll::Ready(None),
                Some(Err(error)) => return Poll::Ready(Some(Err(broken(error)))),
                None => self.has_all_data = true,
            }
        }
        let trailers = ready!(self.stream.poll_trailers(cx)).map_err(broken);
        Poll::Ready(trailers.transpose().map(|trailers| trailers.map(Frame::trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

/// True for a server that ends a call without an error and needs no more of the request.
fn is_early_end(error: &h2::Error) -> bool {
    error.is_reset()
        && error.is_remote()
        && matches!(error.reason(), Some(Reason::NO_ERROR | Reason::CANCEL))
}
