//! The limits and results that a take-over and a hand-over have in common.

use std::time::Duration;

/// Time limit for the steps during which nobody takes writes. After it the old side resumes.
pub const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Time limit for the new side to get near enough to the old one for a pause.
pub const LAG_TIME_MAX: Duration = Duration::from_secs(60);
/// If a comparison before the pause took no longer than this, it is repeated during the pause.
pub(super) const COMPARISON_IN_PAUSE_MAX: Duration = Duration::from_millis(300);

/// The result of a step. The requests of one that is not done may still be applied, at any later time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StepResult {
    /// It has succeeded.
    Done,
    /// It has returned an error.
    Failed,
    /// It was cancelled at its time limit.
    TimedOut,
}

/// The reason why there is no further step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The new side takes writes.
    Switched,
    /// A step has failed, and there is nothing to undo.
    Aborted,
    /// A step in the pause has failed, and the old side takes writes again.
    RolledBack,
    /// A step has failed, and the old side may still refuse writes.
    StillStopped,
    /// The point of no return may have been passed.
    Undecided,
}
