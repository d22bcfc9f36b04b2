//! Reads the number of replicas from the system that runs the members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_policy::membership::scale_down::{Scale, ScaleError};
use parking_lot::Mutex;

use super::Pilot;
use crate::environment::Environment;

/// The time limit of one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

/// The interval at which each member checks that it can read the scale, so that the doctor warns before it is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The same after an error. A new pod may start before its permissions or its network are in place.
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
}

#[derive(Clone)]
struct Answer {
    at: Duration,
    scale: Result<Scale, ScaleError>,
}

impl<E: Environment> Pilot<E> {
    /// Only the first call counts.
    pub(crate) fn set_orchestrator(self: &Arc<Self>, orchestrator: Box<dyn Orchestrator>) {
        if self.scale.set(ScaleReader { orchestrator, last: Mutex::default() }).is_ok() {
            self.raft.spawn(self.clone().check_scale());
        }
    }

    /// The error of the last request, if it has failed.
    pub(crate) fn scale_error(&self) -> Option<String> {
        let answer = self.scale.get()?.last.lock().clone()?;
        answer.scale.err().map(|error| error.message)
    }

    /// The last answer if it is younger than `age_max`, or else a new one. None without an orchestrator.
    pub(super) async fn read_scale(&self, age_max: Duration) -> Option<Result<Scale, ScaleError>> {
        let reader = self.scale.get()?;
        let last = reader.last.lock().clone();
        if let Some(last) = last.filter(|last| self.raft.now().saturating_sub(last.at) < age_max) {
            return Some(last.scale);
        }
        let answered = E::timeout(REQUEST_TIME_MAX, reader.orchestrator.scale()).await;
        let scale = answered.unwrap_or_else(|_| {
            let message = format!("no answer within {REQUEST_TIME_MAX:?}");
            Err(ScaleError { message, is_refusal: false })
        });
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
                     statefulsets/scale"
                );
            }
            E::sleep(RETRY_INTERVAL).await;
        }
    }
}
