//! The clock and the errors of an attempt to take over or to hand over.

use std::time::{Duration, Instant};

use kvorum_policy::migration::StepResult;
use tokio::time::timeout;

use super::error::{MigrateError, Result};

/// Runs the steps of one attempt.
pub(super) struct Steps {
    begun: Instant,
    /// The first error. Later ones come from the steps that undo the attempt.
    error: Option<MigrateError>,
}

impl Steps {
    pub(super) fn begin() -> Steps {
        Steps { begun: Instant::now(), error: None }
    }

    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Runs a step, and cancels it at its time limit. `too_slow` makes the error for that, if it is one.
    pub(super) async fn run(
        &mut self,
        step: impl Future<Output = Result<()>>,
        limit: Duration,
        too_slow: impl FnOnce() -> Option<MigrateError>,
    ) -> StepResult {
        let (result, error) = match timeout(limit, step).await {
            Ok(Ok(())) => return StepResult::Done,
            Ok(Err(error)) => (StepResult::Failed, Some(error)),
            Err(_) => (StepResult::TimedOut, too_slow()),
        };
        self.error = self.error.take().or(error);
        result
    }

    /// The reason why the attempt has failed.
    pub(super) fn into_error(self) -> MigrateError {
        self.error.expect("an attempt fails only after a step has")
    }
}
