//! Stops a member, either on request or because of a fatal error.
//!
//! Any thread may report a fatal error. From then on nothing is acknowledged: waiting requests fail at once, on that
//! thread, and Raft and the connections end as soon as they notice. A fatal error may also come up while the
//! member is stopping, in the last sync: it is reported in the same way.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::errors::FatalError;
use super::runtime::Runtime;

type OnStop = Box<dyn Fn() + Send + Sync>;

/// The stop signal of a member, and its fatal error.
///
/// - Once stopped, always stopped. Only the first fatal error is reported, whether it stopped the member or came later.
pub(crate) struct Stop {
    /// The member, as its log lines name it.
    member: MemberId,
    stopped: watch::Sender<bool>,
    /// True once the workers have nothing more to do.
    workers_stopped: AtomicBool,
    fatal: watch::Sender<Option<FatalError>>,
    /// Callbacks that fail all waiting requests at once when the member stops.
    on_stop: Mutex<Vec<OnStop>>,
    /// True for an error that the member's next start handles and logs.
    pub(crate) is_cured: fn(&FatalError) -> bool,
}

impl Stop {
    pub(crate) fn new(member: MemberId) -> Stop {
        Stop {
            member,
            stopped: watch::Sender::new(false),
            workers_stopped: AtomicBool::new(false),
            fatal: watch::Sender::new(None),
            on_stop: Mutex::default(),
            is_cured: |_| false,
        }
    }

    /// Calls `on_stop` when the member stops, or at once if it has stopped. It must not block.
    pub(crate) fn on_stop(&self, on_stop: impl Fn() + Send + Sync + 'static) {
        let mut callbacks = self.on_stop.lock();
        if self.is_stopped() {
            on_stop();
        }
        callbacks.push(Box::new(on_stop));
    }

    /// Stops the member because of a fatal error, or reports the error if the member is already stopping.
    ///
    /// This is the one place that logs such an error. A removal is none: an operator asked for it.
    pub(crate) fn fail(&self, error: FatalError) {
        let is_first = self.fatal.send_if_modified(|fatal| {
            let is_first = fatal.is_none();
            if is_first {
                *fatal = Some(error.clone());
            }
            is_first
        });
        let member = self.member;
        // Later errors follow from the first one.
        let is_expected = matches!(error, FatalError::Removed) || (self.is_cured)(&error);
        match (is_first && !is_expected, self.is_stopped()) {
            (true, true) => {
                tracing::error!(
                    %member,
                    %error,
                    "fatal error while the member stopped: check the cause before a restart"
                );
            }
            (true, false) => {
                tracing::error!(
                    %member,
                    %error,
                    "fatal error: stopping this member; check the cause before a restart"
                );
            }
            (false, _) => {}
        }
        if !self.is_stopped() {
            self.stop();
        }
    }

    /// Stops the member.
    pub(crate) fn stop(&self) {
        let on_stop = self.on_stop.lock();
        self.stopped.send_replace(true);
        for on_stop in on_stop.iter() {
            on_stop();
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Waits until the member stops.
    pub(crate) async fn stopped(&self) {
        let mut stopped = self.stopped.subscribe();
        // The sender is `self`, which outlives this.
        drop(stopped.wait_for(|stopped| *stopped).await);
    }

    /// Runs `work`, and drops it if the member stops first.
    pub(crate) fn or_stopped<R: Runtime, A>(
        &self,
        work: impl Future<Output = A> + Send,
    ) -> impl Future<Output = Option<A>> + Send {
        R::select2(Box::pin(self.stopped()), Box::pin(work)).map(|first| match first {
            Select2::First(()) => None,
            Select2::Second(output) => Some(output),
        })
    }

    /// The fatal error; none while the member runs, or if it was asked to stop and no error has come up so far.
    pub(crate) fn fatal(&self) -> Option<FatalError> {
        self.fatal.borrow().clone()
    }

    /// Waits for a fatal error, and until all waiting requests have failed.
    pub(crate) async fn wait_for_fatal(&self) -> FatalError {
        self.stopped().await;
        // `stop` holds this lock while it fails the waiting requests.
        drop(self.on_stop.lock());
        let mut fatal = self.fatal.subscribe();
        let error = fatal.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        error.expect("the sender is `self`, which outlives the wait")
    }

    /// Lets the workers end, because Raft is gone.
    pub(crate) fn stop_workers(&self) {
        self.workers_stopped.store(true, Ordering::Release);
    }

    pub(crate) fn are_workers_stopped(&self) -> bool {
        self.workers_stopped.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_callback_that_comes_after_the_stop_is_called() {
        static IS_CALLED: AtomicBool = AtomicBool::new(false);
        let stop = Stop::new(MemberId(1));
        stop.stop();
        stop.on_stop(|| IS_CALLED.store(true, Ordering::Relaxed));
        assert!(IS_CALLED.load(Ordering::Relaxed));
    }
}
