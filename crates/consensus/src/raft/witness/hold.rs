//! A leader's permission to acknowledge entries and to confirm reads for the witness.

use std::time::Duration;

use kvorum_types::{MemberId, Position};
use kvorum_witness::WitnessId;
use tokio::sync::watch;

/// One leadership with one witness. A hold counts for no other.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Tenure {
    pub(crate) witness: WitnessId,
    pub(crate) term: u64,
}

/// The progress of a hold.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Phase {
    /// There is no hold, or a write has failed.
    #[default]
    Idle,
    /// The first write for a hold is in flight.
    Acquiring,
    /// That write has succeeded in this run, and no release has begun since.
    Acknowledging,
    /// Acknowledgements have stopped, and the record is yet to be written.
    Releasing,
}

/// The hold of this member.
#[derive(Default)]
pub(crate) struct Hold(watch::Sender<State>);

#[derive(Default)]
struct State {
    tenure: Tenure,
    phase: Phase,
    acknowledged: Position,
    release_deadline: Duration,
    /// True once this member shuts down.
    is_stopping: bool,
    /// The term, the target and the time of the last transfer of the leadership.
    transfer: Option<(u64, MemberId, Duration)>,
}

impl State {
    fn is(&self, tenure: Tenure, phase: Phase) -> bool {
        self.tenure == tenure && self.phase == phase
    }
}

impl Hold {
    pub(crate) fn set(&self, tenure: Tenure, phase: Phase) {
        self.0.send_modify(|state| *state = State { tenure, phase, ..*state });
    }

    pub(crate) fn phase(&self) -> Phase {
        self.0.borrow().phase
    }

    pub(crate) fn is(&self, tenure: Tenure, phase: Phase) -> bool {
        self.0.borrow().is(tenure, phase)
    }

    /// Asks for a release until `deadline`, even if clients then wait for a follower.
    pub(crate) fn request_release(&self, deadline: Duration) {
        self.0.send_modify(|state| state.release_deadline = deadline);
    }

    pub(crate) fn wants_release(&self, now: Duration) -> bool {
        let state = self.0.borrow();
        state.phase == Phase::Releasing || now < state.release_deadline
    }

    pub(crate) fn set_stopping(&self) {
        self.0.send_modify(|state| state.is_stopping = true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.0.borrow().is_stopping
    }

    pub(crate) fn record_transfer(&self, term: u64, to: MemberId, now: Duration) {
        self.0.send_modify(|state| state.transfer = Some((term, to, now)));
    }

    /// The target and the age of the last transfer in `term`.
    pub(crate) fn transfer(&self, term: u64, now: Duration) -> Option<(MemberId, Duration)> {
        let (in_term, to, at) = self.0.borrow().transfer?;
        (in_term == term).then(|| (to, now.saturating_sub(at)))
    }

    /// The last entry that was acknowledged for the witness in this run.
    pub(crate) fn acknowledged(&self) -> Position {
        self.0.borrow().acknowledged
    }

    /// Records an acknowledgement. False if it must not be given. One lock covers both, so a release misses none.
    pub(crate) fn acknowledge(&self, tenure: Tenure, last: Position) -> bool {
        let mut is_allowed = false;
        self.0.send_if_modified(|state| {
            is_allowed = state.is(tenure, Phase::Acknowledging);
            if is_allowed {
                state.acknowledged = state.acknowledged.max(last);
            }
            // No task waits for the position.
            false
        });
        is_allowed
    }

    /// Waits until this member acknowledges in a tenure for which `accepts` holds.
    pub(crate) async fn acquired(&self, accepts: impl Fn(Tenure) -> bool) {
        let is_held = |it: &State| it.phase == Phase::Acknowledging && accepts(it.tenure);
        // The sender outlives this wait.
        drop(self.0.subscribe().wait_for(is_held).await);
    }
}
