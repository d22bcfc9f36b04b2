//! The admission of a member that has started: it asks its peers before it votes, and exits if they refuse it.
//!
//! | module | gathers the facts for |
//! |---|---|
//! | `first_start` | a member without data |
//! | `restart` | a member with data, also a moved or a forced one |
//! | `attempt` | a member of an automatic restore, until a majority votes |
//! | `refusals` | every member, for as long as it runs |
//!
//! `task` carries the actions out, and `saver` writes what the running member learns into its directory.

mod attempt;
mod first_start;
mod refusals;
mod restart;
mod saver;
mod task;

use std::sync::Arc;

use kvorum_policy::lifecycle::{Action, Event, Flags, ForceFlag, State, Wait, decide};
use parking_lot::Mutex;

use super::files::Directory;
use crate::environment::Environment;
use crate::health::Health;
use crate::membership::autopilot::Pilot;
use crate::membership::{Changes, Configure};
use crate::peers::Peers;
use crate::raft::RaftMember;
use crate::storage::Transfers;

pub(crate) use self::saver::Saver;

/// Decides when a running member may vote, and when it has to exit.
pub(crate) struct Admission<E: Environment> {
    raft: Arc<RaftMember<E>>,
    health: Arc<Health<E>>,
    peers: Arc<Peers<E::Transport>>,
    pilot: Arc<Pilot<E>>,
    configure: Arc<Configure>,
    transfers: Transfers,
    directory: Directory,
    flags: Flags,
    state: Mutex<State>,
}

impl<E: Environment> Admission<E> {
    /// The admission of a member that has opened its log in `state`. It uses the directory and the worker of the `saver`.
    pub(crate) fn new(changes: &Changes<E>, saver: &Saver<E>, state: State) -> Admission<E> {
        let Changes { raft, health, configure, .. } = changes;
        let settings = &raft.settings;
        Admission {
            raft: raft.clone(),
            health: health.clone(),
            peers: raft.peers.clone(),
            pilot: saver.pilot.clone(),
            configure: configure.clone(),
            transfers: saver.transfers.clone(),
            directory: saver.directory.clone(),
            flags: Flags {
                is_new_cluster: settings.initialise,
                force: if settings.force_new_cluster { ForceFlag::New } else { ForceFlag::Absent },
                has_autopilot: settings.autopilot.is_some(),
                lists_peers: settings.autopilot.as_ref().is_some_and(|it| it.lists_peers()),
                election_timeout: settings.election_timeout,
            },
            state: Mutex::new(state),
        }
    }

    fn decide(&self, event: Event<'_>) -> Action {
        decide(&self.state.lock(), &self.flags, event)
    }

    /// Shows the operator why this member does not vote yet. An ordinary first start waits too, so that is not logged.
    fn show_wait(&self, wait: &Wait) {
        let may_be_copy = *wait != Wait::ForFirstQuorum;
        if may_be_copy && let Some(suppressed) = self.raft.may_warn("not voting yet") {
            let state = self.state.lock().name();
            tracing::warn!(state, reason = %wait, suppressed, "this member does not vote yet; see the reason");
        }
        self.health.wait_reasons.set_at_start(Some(wait.to_string()), may_be_copy);
    }
}
