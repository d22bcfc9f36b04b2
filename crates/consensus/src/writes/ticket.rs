//! Reports whether an entry that was handed to Raft has reached the log.

use std::sync::{Arc, Weak};

use kvorum_proto::peer::not_appended::Reason;
use kvorum_types::Position;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::proposals::{Proposals, Slot};
use super::senders::{Forwarded, Parts};
use crate::environment::ProposeError;
use crate::peers::messages::AppendListener;

/// Travels with an entry from the proposals into the log.
///
/// - The senders of the entry's batches are notified exactly once whether the entry is in the log. Only if Raft itself
///   stops do they get no answer.
pub(crate) struct Ticket {
    proposals: Arc<Proposals>,
    parts: Mutex<Option<Parts>>,
    /// Gone if the entry is applied before this member has synced it.
    slot: Weak<Slot>,
}

impl Ticket {
    pub(crate) fn new(proposals: Arc<Proposals>, parts: Parts, slot: &Arc<Slot>) -> Ticket {
        Ticket { proposals, parts: Mutex::new(Some(parts)), slot: Arc::downgrade(slot) }
    }

    /// Reports that the disk has no space for the entry.
    pub(crate) fn refused_for_space(&self) {
        let Some(parts) = self.parts.lock().take() else { return };
        for sequence in parts.own {
            self.proposals.refused(sequence, &[], &ProposeError::NoSpace);
        }
        notify(parts.forwarded, Err(Reason::NoSpace));
    }

    /// Reports that the entry is not in the log: Raft refused it, or was not even asked.
    pub(crate) fn refused(&self) {
        let Some(parts) = self.parts.lock().take() else { return };
        self.proposals.not_appended(&parts.own);
        notify(parts.forwarded, Err(Reason::NotLeader));
    }
}

impl AppendListener for Ticket {
    fn appended(&self, position: Position) {
        let Some(parts) = self.parts.lock().take() else { return };
        self.proposals.appended(&parts.own, position);
        notify(parts.forwarded, Ok(position));
    }

    fn synced(&self) {
        if let Some(slot) = self.slot.upgrade() {
            slot.synced();
        }
    }
}

fn notify(forwarded: Vec<oneshot::Sender<Forwarded>>, outcome: Forwarded) {
    for reply in forwarded {
        // Sending fails if the follower has gone away.
        let _ = reply.send(outcome);
    }
}
