//! Holds the lease deadlines while this member leads.

use std::sync::Arc;
use std::time::Duration;

use kvorum_lease::{Deadlines, Event, Renewal};
use kvorum_machine::MachineReader;
use kvorum_types::LeaseId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::decisions::Job;
use super::pauses::Pauses;
use crate::environment::{Clock, Notifier, Settings};

/// Number of leases handled before the lock is released for others.
const LEASES_PER_TURN: usize = 256;

/// The state of this member as the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct LeaderState {
    pub(crate) term: u64,
    /// True if a majority has confirmed this leader within an election timeout. Otherwise no lease is expired or
    /// checkpointed.
    pub(crate) is_confirmed: bool,
    /// True while keep-alives fail although a majority confirms this leader.
    pub(crate) are_reads_blocked: bool,
}

/// Result of a keep-alive.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Renewed {
    /// The lease was renewed for this many seconds. 0: the lease does not exist.
    Ttl(i64),
    /// The log holds a command about the lease that has to be applied first. The keep-alive must be retried.
    Later,
}

/// The deadlines of all leases while this member leads.
///
/// - The deadlines belong to the leader of term `active_term`, which has applied all entries of earlier leaders.
/// - A job holds the slot from its decision until it has ended.
pub(crate) struct LeaseDeadlines {
    pub(super) clock: Arc<Clock>,
    pub(super) reader: MachineReader,
    /// Extra time that every lease gets when the leader changes.
    pub(super) extend: Duration,
    pub(super) notifier: Notifier,
    pub(super) state: Mutex<State>,
    /// Notified when a job is ready to be proposed.
    pub(super) job_ready: Notify,
}

pub(super) struct State {
    /// In [lease time](Pauses::lease_time).
    pub(super) deadlines: Deadlines,
    pub(super) pauses: Pauses,
    /// The term in which this member keeps the deadlines. None while it does not.
    pub(super) active_term: Option<u64>,
    /// The latest leadership state. None while this member does not lead.
    pub(super) leads: Option<LeaderState>,
    /// Time at which the current leadership was first seen.
    pub(super) leads_since: Duration,
    /// Time at which the current promotion began.
    pub(super) promotes_since: Option<Duration>,
    /// True while a CORRUPT alarm is active. It forbids deleting keys, so no lease expires.
    pub(super) is_held: bool,
    pub(super) slot: Slot,
    /// True if the next job is to be a checkpoint, false if it is to be an expiry. If there is none of that kind, the
    /// other kind is next.
    pub(super) is_checkpoints_turn: bool,
    /// True while the worker waits for the first lease.
    pub(super) sleeps: bool,
}

/// Holds one job at a time, so that decisions reach the log in their order.
pub(super) enum Slot {
    Free,
    Ready(Job),
    InFlight,
}

impl LeaseDeadlines {
    pub(crate) fn new(
        clock: Arc<Clock>,
        reader: MachineReader,
        settings: &Settings,
        notifier: Notifier,
    ) -> LeaseDeadlines {
        let state = Mutex::new(State {
            deadlines: Deadlines::new(settings.lease_checkpoint_interval),
            pauses: Pauses::default(),
            active_term: None,
            leads: None,
            leads_since: Duration::ZERO,
            promotes_since: None,
            is_held: false,
            slot: Slot::Free,
            is_checkpoints_turn: true,
            sleeps: false,
        });
        let extend = settings.election_timeout;
        LeaseDeadlines { clock, reader, extend, notifier, state, job_ready: Notify::new() }
    }

    /// Sets whether this member leads.
    pub(crate) fn set_leadership(&self, leads: Option<LeaderState>) {
        let mut state = self.state.lock();
        if state.leads != leads {
            if leads.map(|leads| leads.term) != state.leads.map(|leads| leads.term) {
                state.leads_since = self.clock.now();
            }
            state.leads = leads;
            let is_blocked = leads.is_some_and(|leads| leads.are_reads_blocked);
            state.pauses.set_paused(is_blocked, self.clock.now());
            drop(state);
            self.notifier.notify();
        }
    }

    /// Handles the lease events of applied entries. They are visible in the state, but their clients have no answer
    /// yet.
    pub(crate) fn on_events(&self, events: &[Event]) {
        let mut wakes = false;
        for events in events.chunks(LEASES_PER_TURN) {
            let mut state = self.state.lock();
            if state.active_term.is_none() {
                // There are no deadlines to update. A later promotion takes its view under this lock, so the view
                // contains these events. It may contain later ones too, which do no harm when they are handled again.
                continue;
            }
            let now = state.pauses.lease_time(self.clock.now());
            for event in events {
                state.deadlines.on_event(event, now);
            }
            wakes |= std::mem::take(&mut state.sleeps);
        }
        if wakes {
            self.notifier.notify();
        }
    }

    /// Renews leases as the leader of `term`. The caller must have passed a read barrier that began after the requests
    /// had arrived. None if this member does not keep the deadlines in that term.
    pub(crate) fn renew(&self, term: u64, ids: &[LeaseId]) -> Option<Vec<Renewed>> {
        let mut renewed = Vec::with_capacity(ids.len());
        let mut to_clear = false;
        for ids in ids.chunks(LEASES_PER_TURN) {
            let mut state = self.state.lock();
            // Checked for every chunk, because the leadership may end while the lock is released.
            if state.active_term != Some(term) {
                return None;
            }
            let view = self.reader.leases();
            let now = state.pauses.lease_time(self.clock.now());
            for id in ids {
                let renewal = state.deadlines.renew(*id, now, &view);
                debug_assert_ne!(
                    renewal,
                    Renewal::Demoted,
                    "no deadlines in the active term {term}"
                );
                to_clear |= renewal == Renewal::Checkpointed;
                renewed.push(match renewal {
                    Renewal::Renewed { ttl } => Renewed::Ttl(ttl),
                    Renewal::Unknown => Renewed::Ttl(0),
                    Renewal::Checkpointed | Renewal::Ending => Renewed::Later,
                    Renewal::Demoted => return None,
                });
            }
        }
        // These renewals wait until the worker has cleared their checkpointed TTLs through the log.
        if to_clear {
            self.notifier.notify();
        }
        Some(renewed)
    }

    /// The remaining time of leases; None for a lease that does not exist. Returns None if this member does not keep the
    /// deadlines in `term`, or without a term, in any.
    pub(crate) fn remaining(
        &self,
        term: Option<u64>,
        ids: &[LeaseId],
    ) -> Option<Vec<Option<Duration>>> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(LEASES_PER_TURN) {
            let state = self.state.lock();
            state.active_term.filter(|active| term.is_none_or(|term| term == *active))?;
            let now = state.pauses.lease_time(self.clock.now());
            found.extend(ids.iter().map(|id| state.deadlines.remaining(*id, now)));
        }
        Some(found)
    }
}
