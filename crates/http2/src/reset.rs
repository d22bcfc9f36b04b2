//! A handle with which a handler resets its own stream later.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Handle that resets one stream. It works even while the client does not read, when the response is not polled.
#[derive(Clone, Default)]
pub struct StreamReset(Arc<Switch>);

#[derive(Default)]
struct Switch {
    is_reset: AtomicBool,
    stream: Mutex<Option<Waker>>,
}

thread_local! {
    /// The handle of the request that this thread is polling, once its handler has asked for it.
    static ASKED: Cell<Option<StreamReset>> = const { Cell::new(None) };
}

impl StreamReset {
    /// The handle for the request whose handler is being polled. Outside such a handler it has no effect.
    pub fn of_this_request() -> StreamReset {
        let reset = ASKED.take().unwrap_or_default();
        ASKED.set(Some(reset.clone()));
        reset
    }

    /// Resets the stream, if it has not ended.
    pub fn reset(&self) {
        self.0.is_reset.store(true, Ordering::Release);
        let stream = self.0.stream.lock().take();
        if let Some(stream) = stream {
            stream.wake();
        }
    }

    pub(crate) fn is_reset(&self) -> bool {
        self.0.is_reset.load(Ordering::Acquire)
    }

    /// Runs `poll`, which polls a handler. `handle` is that of its stream, and is set if the handler asks for one.
    pub(crate) fn around<T>(
        handle: &mut Option<StreamReset>,
        stream: &Waker,
        poll: impl FnOnce() -> T,
    ) -> T {
        let is_new = handle.is_none();
        ASKED.set(handle.take());
        let polled = poll();
        *handle = ASKED.take();
        if is_new && let Some(handle) = handle {
            *handle.0.stream.lock() = Some(stream.clone());
            if handle.is_reset() {
                stream.wake_by_ref();
            }
        }
        polled
    }
}
