//! The worker `kv-lease`: keeps the lease deadlines while this member leads, and decides which leases expire.

use std::time::Duration;

use kvorum_machine::AlarmKind;
use kvorum_types::LeaseId;

use super::decisions::{Decision, Job};
use super::lease_deadlines::{LeaderState, LeaseDeadlines, Slot, State};
use crate::environment::Step;

/// Maximum time between two readings of the clock while there are leases. The clock may jump: a sleeping thread does not
/// count the time for which the machine was suspended.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Interval at which a new leader checks whether it has applied an entry of its term.
const APPLY_INTERVAL: Duration = Duration::from_millis(2);

/// Number of leases that a promotion handles in one step.
const PROMOTION_STEP: usize = 1024;

/// Maximum number of leases in one command. All of them are applied in one go.
const LEASES_PER_COMMAND: usize = 512;

/// Maximum number of keys deleted by one command. A single lease may have more.
const KEYS_PER_COMMAND: usize = 4096;

impl LeaseDeadlines {
    /// Runs one bounded step of the worker.
    pub(crate) fn step(&self) -> Step {
        let mut state = self.state.lock();
        state.sleeps = false;
        let leading_term = state.leads.map(|leads| leads.term);
        let is_held = self.is_corrupt();
        // Clients could not renew leases that ended during a CORRUPT alarm, so all restart, as with a new leader.
        let is_released = std::mem::replace(&mut state.is_held, is_held) && !is_held;
        if state.active_term.is_some() && (state.active_term != leading_term || is_released) {
            state.active_term = None;
            let known = state.deadlines.demote();
            // Dropping the deadlines of many leases takes a while, so the lock is released first.
            drop(state);
            drop(known);
            return Step::Again;
        }
        let Some(leads) = state.leads else { return Step::Wait(None) };
        if state.active_term.is_none() && !self.promote(&mut state, leads) {
            return Step::Wait(Some(APPLY_INTERVAL));
        }
        let is_scanning = state.deadlines.promote_step(PROMOTION_STEP);
        if !is_scanning {
            self.log_promotion(&mut state, leads.term);
        }
        let is_decided = leads.is_confirmed && !is_held && self.decide(&mut state, leads.term);
        let wait = self.wait(&mut state);
        drop(state);
        if is_decided {
            self.job_ready.notify_one();
        }
        if is_scanning { Step::Again } else { wait }
    }

    fn is_corrupt(&self) -> bool {
        self.reader.alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt)
    }

    /// Starts to keep the deadlines. False if entries of earlier leaders may not be applied yet.
    fn promote(&self, state: &mut State, leads: LeaderState) -> bool {
        let has_applied = self.reader.applied().is_some_and(|applied| applied.term == leads.term);
        if has_applied {
            state.active_term = Some(leads.term);
            let now = state.pauses.lease_time(self.clock.now());
            state.deadlines.promote(self.reader.leases(), now, self.extend);
            state.promotes_since = Some(self.clock.now());
        }
        has_applied
    }

    /// Logs the end of a promotion, once.
    fn log_promotion(&self, state: &mut State, term: u64) {
        let Some(begun) = state.promotes_since.take() else { return };
        let leases = state.deadlines.stats().known_count;
        let waited = begun.saturating_sub(state.leads_since);
        let walked = self.clock.now().saturating_sub(begun);
        tracing::info!(
            term,
            leases,
            ?waited,
            ?walked,
            "became leader: lease expiry runs on this member"
        );
    }

    /// Fills the job slot if it is free and a lease must be expired or checkpointed. True if it did.
    fn decide(&self, state: &mut State, term: u64) -> bool {
        debug_assert_eq!(state.active_term, Some(term), "a decision by deadlines of another term");
        if !matches!(state.slot, Slot::Free) {
            return false;
        }
        let now = state.pauses.lease_time(self.clock.now());
        // Checkpoints and expiry take turns, so that neither delays the other.
        for _ in 0..2 {
            let decision = if state.is_checkpoints_turn {
                Decision::Checkpoint(state.deadlines.to_checkpoint(now, LEASES_PER_COMMAND))
            } else {
                Decision::Expire(self.due(state, now))
            };
            state.is_checkpoints_turn = !state.is_checkpoints_turn;
            if !decision.is_empty() {
                state.slot = Slot::Ready(Job::new(term, decision));
                return true;
            }
        }
        false
    }

    /// The expired leases for the next command.
    fn due(&self, state: &mut State, now: Duration) -> Vec<(LeaseId, u64)> {
        let mut due = state.deadlines.due(now, LEASES_PER_COMMAND);
        let view = self.reader.leases();
        let count = |id| view.keys(id).take(KEYS_PER_COMMAND).count();
        let kept = fitting(due.iter().map(|(id, _)| count(*id)), KEYS_PER_COMMAND);
        debug_assert!(kept > 0 || due.is_empty(), "none of {} due leases expires", due.len());
        // Leases over the key limit are rescheduled for a later command.
        let rest = due.split_off(kept);
        state.deadlines.revoke_failed(&rest);
        due
    }

    fn wait(&self, state: &mut State) -> Step {
        let next = [state.deadlines.next_due(), state.deadlines.next_checkpoint()];
        let Some(next) = next.into_iter().flatten().min() else {
            state.sleeps = true;
            return Step::Wait(None);
        };
        let is_busy = !matches!(state.slot, Slot::Free);
        let is_unconfirmed = state.leads.is_none_or(|leads| !leads.is_confirmed);
        let left = next.saturating_sub(state.pauses.lease_time(self.clock.now()));
        // The notifier wakes the worker earlier if a job ends or the leadership changes.
        let time = if is_busy || is_unconfirmed || state.is_held || state.pauses.is_paused() {
            CHECK_INTERVAL
        } else {
            left.min(CHECK_INTERVAL)
        };
        Step::Wait(Some(time))
    }
}

/// Number of leading `counts` whose sum is at most `max`. The first one always fits.
fn fitting(counts: impl Iterator<Item = usize>, max: usize) -> usize {
    let sums = counts.scan(0, |sum: &mut usize, count| {
        *sum = sum.saturating_add(count);
        Some(*sum)
    });
    sums.enumerate().take_while(|(index, sum)| *index == 0 || *sum <= max).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_ends_no_more_leases_than_it_may_delete_keys() {
        let fitting = |counts: &[usize]| fitting(counts.iter().copied(), 10);
        assert_eq!(fitting(&[]), 0);
        assert_eq!(fitting(&[0, 3, 7, 0, 0]), 5);
        assert_eq!(fitting(&[0, 3, 8, 0]), 2);
        assert_eq!(fitting(&[11, 0, 1]), 1, "one lease goes with all of its keys");
    }
}
