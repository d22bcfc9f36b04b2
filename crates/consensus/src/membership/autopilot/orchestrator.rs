//! Reads the number of replicas from the system that runs the members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_policy::membership::scale_down::{Cause, Scale, ScaleError};
use parking_lot::Mutex;

use super::Pilot;
use crate::environment::{Environment, Runtime};

/// The time limit of one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

/// The number of requests before a bootstrap, and the pause after one that fails.
const ATTEMPTS_MAX: u32 = 5;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which each member checks that it can read the scale, so that the doctor warns before it is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The interval of that check after an error. A new pod may start before its permissions or its network are in place.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The system that starts and stops numbered members, such as a StatefulSet of Kubernetes.
pub trait Orchestrator: Send + Sync {
    /// Reads the requested scale, without a cache. The caller limits the time.
    fn scale(&self) -> BoxFuture<'_, Result<Scale, ScaleError>>;
}

/// An orchestrator, and its last answer.
pub(crate) struct ScaleReader {
    orchestrator: Box<dyn Orchestrator>,
    last: Mutex<Option<Answer>>,
    has_succeeded: AtomicBool,
}

#[derive(Clone)]
struct Answer {
    at: Duration,
    scale: Result<Scale, ScaleError>,
}

impl<E: Environment> Pilot<E> {
    /// Only the first call counts.
    pub(crate) fn set_orchestrator(self: &Arc<Self>, orchestrator: Box<dyn Orchestrator>) {
        let reader = ScaleReader {
            orchestrator,
            last: Mutex::default(),
            has_succeeded: AtomicBool::new(false),
        };
        if self.scale.set(reader).is_ok() {
            self.raft.spawn(self.clone().check_scale());
        }
    }

    /// The error of the last request, if it has failed.
    pub(crate) fn scale_error(&self) -> Option<String> {
        let answer = self.scale.get()?.last.lock().clone()?;
        answer.scale.err().map(|error| error.message)
    }

    /// True if any request since the start has succeeded.
    pub(super) fn has_read_scale(&self) -> bool {
        self.scale.get().is_some_and(|reader| reader.has_succeeded.load(Ordering::Relaxed))
    }

    /// The last answer if it is younger than `age_max`, or else a new one. None without an orchestrator.
    pub(super) async fn read_scale(&self, age_max: Duration) -> Option<Result<Scale, ScaleError>> {
        let reader = self.scale.get()?;
        let last = reader.last.lock().clone();
        if let Some(last) = last.filter(|last| self.raft.now().saturating_sub(last.at) < age_max) {
            return Some(last.scale);
        }
        let scale = ask::<E::Runtime>(&*reader.orchestrator).await;
        reader.has_succeeded.fetch_or(scale.is_ok(), Ordering::Relaxed);
        *reader.last.lock() = Some(Answer { at: self.raft.now(), scale: scale.clone() });
        Some(scale)
    }

    async fn check_scale(self: Arc<Self>) {
        loop {
            let age_max =
                if self.scale_error().is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL };
            if let Some(Err(error)) = self.read_scale(age_max).await
                && let Some(suppressed) = self.raft.may_warn("scale")
            {
                tracing::warn!(
                    error = error.message,
                    suppressed,
                    "autopilot: cannot read the replicas of the StatefulSet; do not lower them until this pod may get \
                     its StatefulSet"
                );
            }
            E::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The scale, or None if several requests in a row fail.
pub(crate) async fn ask_repeatedly<R: Runtime>(orchestrator: &dyn Orchestrator) -> Option<Scale> {
    for _ in 0..ATTEMPTS_MAX {
        if let Ok(scale) = ask::<R>(orchestrator).await {
            return Some(scale);
        }
        R::sleep(ATTEMPT_PAUSE).await;
    }
    None
}

/// Sends one request, with a time limit.
async fn ask<R: Runtime>(orchestrator: &dyn Orchestrator) -> Result<Scale, ScaleError> {
    R::timeout(REQUEST_TIME_MAX, orchestrator.scale()).await.unwrap_or_else(|_| {
        let message = format!("no answer within {REQUEST_TIME_MAX:?}");
        Err(ScaleError { message, cause: Cause::Unavailable })
    })
}
