//! Decides which process counts as a peer, if several have its id.
//!
//! A copy of a disk has the member's id and the addresses of its peers. So each **run** of a member draws a random id, and
//! this member talks to one run of each peer. The run that is in touch wins, and nothing is recorded of the other. Once a
//! run is unresponsive, any other replaces it, and the old connections are closed. No run's number says anything about its data.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_types::MemberId;
use parking_lot::Mutex;

/// The most peers whose runs are remembered: a limit for the memory that a stranger with invented ids can use.
const PEERS_MAX: usize = 1024;

/// The end of a connection that has opened it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OpenedBy {
    /// The run answers at the peer's listed address.
    ThisMember,
    Peer,
}

/// One process of a peer.
#[derive(Debug)]
pub(super) struct Run {
    id: u64,
    contact: Mutex<Contact>,
    /// The newest cluster version that it supports. Unset until its first probe, or its first reply to one.
    pub(super) cluster_version: OnceLock<u32>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    /// True once it has answered at the peer's listed address.
    is_listed: bool,
    /// The number of its open control connections, on which probes pass several times in an election timeout.
    connection_count: usize,
    heard_at: Duration,
    is_replaced: bool,
}

impl Contact {
    /// True if this run keeps another one out. One that only calls yields to the one at the listed address.
    fn excludes(&self, other: OpenedBy, now: Duration, idle_time_min: Duration) -> bool {
        let is_in_touch = self.connection_count > 0 && now < self.heard_at + idle_time_min;
        is_in_touch && (self.is_listed || other == OpenedBy::Peer)
    }
}

impl Run {
    pub(super) fn is_replaced(&self) -> bool {
        self.contact.lock().is_replaced
    }
}

/// Counts a control connection of a run as open until it is dropped.
pub(super) struct ControlConnection(Arc<Run>);

impl ControlConnection {
    pub(super) fn open(run: Arc<Run>) -> ControlConnection {
        run.contact.lock().connection_count += 1;
        ControlConnection(run)
    }

    pub(super) fn heard(&self, now: Duration) {
        self.0.contact.lock().heard_at = now;
    }
}

impl Drop for ControlConnection {
    fn drop(&mut self) {
        self.0.contact.lock().connection_count -= 1;
    }
}

/// The run that counts for each peer.
pub(super) struct Runs {
    /// The time without a message after which a run is unresponsive.
    idle_time_min: Duration,
    current: BTreeMap<MemberId, Arc<Run>>,
}

impl Runs {
    pub(super) fn new(idle_time_min: Duration) -> Runs {
        Runs { idle_time_min, current: BTreeMap::new() }
    }

    /// True if another run of `peer` keeps this one out.
    pub(super) fn is_duplicate(
        &self,
        peer: MemberId,
        run_id: u64,
        opened_by: OpenedBy,
        now: Duration,
    ) -> bool {
        let other = self.current.get(&peer).filter(|run| run.id != run_id);
        other.is_some_and(|run| run.contact.lock().excludes(opened_by, now, self.idle_time_min))
    }

    /// Makes a run the one that counts for `peer`.
    pub(super) fn admit(&mut self, peer: MemberId, run_id: u64, opened_by: OpenedBy) -> Arc<Run> {
        let run = match self.current.remove(&peer) {
            Some(run) if run.id == run_id => run,
            replaced => {
                replaced.inspect(|run| run.contact.lock().is_replaced = true);
                Arc::new(Run {
                    id: run_id,
                    contact: Mutex::default(),
                    cluster_version: OnceLock::new(),
                })
            }
        };
        run.contact.lock().is_listed |= opened_by == OpenedBy::ThisMember;
        if self.current.len() >= PEERS_MAX {
            self.current.retain(|_, run| Arc::strong_count(run) > 1);
        }
        self.current.insert(peer, run.clone());
        run
    }
}

#[cfg(test)]
mod tests {
    use super::OpenedBy::{Peer, ThisMember};
    use super::*;

    const ID: MemberId = MemberId(7);
    const SECOND: Duration = Duration::from_secs(1);

    /// Run 1 of a peer, which was heard at second 10.
    fn in_touch(opened_by: OpenedBy) -> (Runs, ControlConnection) {
        let mut runs = Runs::new(2 * SECOND);
        let connection = ControlConnection::open(runs.admit(ID, 1, opened_by));
        connection.heard(10 * SECOND);
        (runs, connection)
    }

    #[test]
    fn the_run_that_is_in_touch_wins_until_it_is_unresponsive_or_gone() {
        let (runs, connection) = in_touch(ThisMember);
        let is_duplicate = |run, opened_by, at| runs.is_duplicate(ID, run, opened_by, at * SECOND);
        assert!(!is_duplicate(1, Peer, 11));
        assert!(is_duplicate(2, Peer, 11) && is_duplicate(2, ThisMember, 11));
        assert!(!is_duplicate(2, Peer, 12));
        drop(connection);
        assert!(!is_duplicate(2, Peer, 11));
    }

    #[test]
    fn the_run_at_the_listed_address_replaces_one_that_only_calls() {
        let (mut runs, connection) = in_touch(Peer);
        assert!(runs.is_duplicate(ID, 2, Peer, 11 * SECOND));
        assert!(!runs.is_duplicate(ID, 2, ThisMember, 11 * SECOND));
        assert!(!runs.admit(ID, 2, ThisMember).is_replaced());
        assert!(connection.0.is_replaced());
        assert!(!runs.admit(ID, 1, Peer).is_replaced(), "no run is refused for good");
    }
}
