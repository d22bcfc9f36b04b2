//! The subscriber that gets a member's log events.
//!
//! `tracing` has one default subscriber for each thread, and one for the process. A member has threads of its own, so
//! its events can go to a subscriber of their own.

use std::cell::RefCell;

use tokio::runtime;
use tracing::Dispatch;
use tracing::dispatcher::{DefaultGuard, set_default};

thread_local! {
    /// Keeps the subscriber of a runtime's thread in place.
    static GUARD: RefCell<Option<DefaultGuard>> = const { RefCell::new(None) };
}

/// The subscriber for the events of one member. Without one they go to the subscriber of the process, if it has any.
#[derive(Clone, Default)]
pub(crate) struct Logs(Option<Dispatch>);

impl Logs {
    pub(crate) fn to(subscriber: Dispatch) -> Logs {
        Logs(Some(subscriber))
    }

    /// Sends the events of the current thread to the subscriber, until the guard is dropped.
    #[must_use]
    pub(crate) fn on_thread(&self) -> Option<DefaultGuard> {
        self.0.as_ref().map(set_default)
    }

    /// Sends the events of all threads that a runtime starts to the subscriber.
    pub(crate) fn on_runtime<'a>(
        &self,
        runtime: &'a mut runtime::Builder,
    ) -> &'a mut runtime::Builder {
        if self.0.is_none() {
            return runtime;
        }
        let logs = self.clone();
        runtime
            .on_thread_start(move || GUARD.set(logs.on_thread()))
            .on_thread_stop(|| GUARD.set(None))
    }
}
