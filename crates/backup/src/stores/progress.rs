//! Time limits on the progress of a request and of its response.
//!
//! A request makes progress when the connection pulls a frame of its body. Socket buffers take megabytes at once, and
//! nothing shows how they drain. So the limit grows with the bytes that may still wait in them.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use object_store::client::{HttpError, HttpErrorKind, HttpRequestBody};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::errors::transport_error;

/// The size of the frames of a request body.
const FRAME_BYTES: usize = 32 << 10;

/// The bytes that may wait in socket buffers. It is Linux' default limit of a send buffer.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;

/// The rate of the slowest link for which those bytes are waited.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// The progress of one request, shared with its body.
#[derive(Clone)]
pub(super) struct Progress {
    stall_time_max: Duration,
    pulled: Arc<Mutex<Pulled>>,
}

struct Pulled {
    bytes: u64,
    /// The time of the last frame, or of the start.
    at: Instant,
}

impl Progress {
    pub(super) fn new(stall_time_max: Duration) -> Progress {
        let pulled = Pulled { bytes: 0, at: Instant::now() };
        Progress { stall_time_max, pulled: Arc::new(Mutex::new(pulled)) }
    }

    /// Wraps a request body, so that each frame that is pulled counts as progress.
    pub(super) fn track(&self, body: HttpRequestBody) -> reqwest::Body {
        // Only objects are large. Other bodies stay whole, so that they can follow a redirect.
        if let Some(bytes) = body.as_bytes() {
            return bytes.clone().into();
        }
        reqwest::Body::wrap(RequestBody { inner: body, rest: Bytes::new(), progress: self.clone() })
    }

    /// Waits for the head of the response, as long as the request makes progress.
    pub(super) async fn limit<T>(&self, response: impl Future<Output = T>) -> Result<T, HttpError> {
        let mut response = pin!(response);
        loop {
            let idle = self.pulled.lock().at.elapsed();
            let Some(left) = self.idle_time_max().checked_sub(idle) else {
                return Err(stalled(idle));
            };
            if let Ok(response) = timeout(left, &mut response).await {
                return Ok(response);
            }
        }
    }

    fn idle_time_max(&self) -> Duration {
        let buffered = self.pulled.lock().bytes.min(BUFFERED_BYTES_MAX);
        self.stall_time_max.saturating_add(Duration::from_secs(buffered / BYTES_PER_SECOND_MIN))
    }

    fn record(&self, bytes: usize) {
        let mut pulled = self.pulled.lock();
        pulled.bytes += bytes as u64;
        pulled.at = Instant::now();
    }
}

struct RequestBody {
    inner: HttpRequestBody,
    /// The bytes of the inner body's last frame that have not been pulled.
    rest: Bytes,
    progress: Progress,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while self.rest.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_frame(context)) {
                Some(Ok(frame)) => self.rest = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        let length = self.rest.len().min(FRAME_BYTES);
        self.progress.record(length);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.inner.size_hint().lower() + self.rest.len() as u64)
    }
}

/// A response body that fails if its next frame takes too long.
pub(super) struct ResponseBody {
    inner: reqwest::Body,
    stall_time_max: Duration,
    /// None while no frame is awaited.
    timer: Option<Pin<Box<Sleep>>>,
}

impl ResponseBody {
    pub(super) fn new(inner: reqwest::Body, stall_time_max: Duration) -> ResponseBody {
        ResponseBody { inner, stall_time_max, timer: None }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) {
            self.timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(transport_error)));
        }
        let limit = self.stall_time_max;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Some(Err(stalled(limit))))
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

fn stalled(idle: Duration) -> HttpError {
    let text = format!("timed out: no byte has moved for {} s", idle.as_secs());
    HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, text))
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};

    use object_store::PutPayload;

    use super::*;
    use crate::stores::Executor;

    #[test]
    fn the_limit_grows_with_the_bytes_that_may_be_buffered() {
        let progress = Progress::new(Duration::from_secs(30));
        let mut body = progress.track(PutPayload::from(vec![0; 8 << 20]).into());
        assert_eq!(body.size_hint().exact(), Some(8 << 20));
        let executor = Executor::new().unwrap();
        let mut pull = || {
            let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context));
            executor.block_on(frame).unwrap().is_some()
        };
        assert_eq!(progress.idle_time_max().as_secs(), 30);
        assert!(pull());
        assert_eq!(progress.idle_time_max().as_secs(), 31);
        while pull() {}
        assert_eq!(progress.pulled.lock().bytes, 8 << 20);
        assert_eq!(progress.idle_time_max().as_secs(), 30 + 128);
    }

    #[test]
    fn a_request_and_a_response_without_progress_time_out() {
        let executor = Executor::new().unwrap();
        let limit = Duration::from_millis(1);
        let request = executor.block_on(Progress::new(limit).limit(pending::<()>())).unwrap();
        assert_eq!(request.unwrap_err().kind(), HttpErrorKind::Timeout);

        let frames = futures_util::stream::pending::<io::Result<Bytes>>();
        let mut body = ResponseBody::new(reqwest::Body::wrap_stream(frames), limit);
        let frame = executor.block_on(poll_fn(|context| Pin::new(&mut body).poll_frame(context)));
        assert_eq!(frame.unwrap().unwrap().unwrap_err().kind(), HttpErrorKind::Timeout);
    }
}
