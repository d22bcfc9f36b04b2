//! Reserves space in the log before entries go to Raft.
//!
//! Raft appends every entry it has been given, and a vote that it saves later waits behind them. So entries for
//! which the disk has no space are refused before they reach it: a leader refuses them with an error, and a follower
//! leaves its leader without an answer. A reserve exists for what Raft writes by itself, votes and the first
//! entry of a term: see [`kvorum_wal::Log::reserve`].
//!
//! While no majority of the voters has space on its disk, every member refuses commands that add data even earlier: see
//! `health::full_disks`. And the member that takes a request refuses it if a quorum could not store it, even a
//! delete: see [`crate::storage::budget`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::txn::may_put;
use kvorum_mvcc::disk_bytes_max;
use kvorum_proto::entry::{Command, CommandKind};
use kvorum_proto::wire::TxnRequest;
use kvorum_wal::{Reservation, ReserveOutcome};
use prost::Message;

use super::Writer;
use crate::environment::{Environment, ProposeError};
use crate::peers::messages::{Entry, Payload, Proposal, codec};
use crate::storage::budget::Admitted;
use crate::storage::cost::{Cost, copied_bytes};

/// The delay before asking the log again while other writes, or the next segment, are on their way.
const LATER_INTERVAL: Duration = Duration::from_millis(1);
/// The delay before a follower asks its log again while the disk is full.
const FULL_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why the log has no space.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReserveError {
    /// The disk is full.
    Full,
    /// The log is busy, and makes no progress.
    Busy,
}

impl<E: Environment> Writer<E> {
    /// Admits a client's request. Its cost counts until the result is dropped. None if space is too ample to count it.
    pub(crate) fn admit(
        &self,
        kind: CommandKind,
        request: &Bytes,
    ) -> Result<Option<Admitted<'_>>, ProposeError> {
        if self.refuses_puts() && adds_data(kind, request) {
            return Err(ProposeError::NoSpace);
        }
        let budget = &self.budget;
        let spare_bytes = self.budget.quorum_spare_bytes();
        if budget.is_ample(spare_bytes) && copied_bytes(&self.raft.reader, kind, request) == 0 {
            return Ok(None);
        }
        // Space is short, so count the worst case. A put must also leave space for the deletes that free it again.
        let mut cost = Cost::new(&self.raft.reader, spare_bytes);
        cost.add_command(kind, request);
        let left_bytes = if cost.adds_data { budget.deletes_bytes() } else { 0 };
        let admitted = cost.bytes().and_then(|bytes| budget.admit(bytes, left_bytes));
        if admitted.is_none()
            && !cost.adds_data
            && let Some(suppressed) = self.raft.may_warn("delete refused")
        {
            tracing::warn!(
                spare_bytes,
                suppressed,
                "delete refused: the disks have no space for its tombstones; compact and defrag, and delete fewer keys at a time"
            );
        }
        admitted.map(Some).ok_or(ProposeError::NoSpace)
    }

    /// True while this member refuses its clients' requests that add data.
    pub(crate) fn refuses_puts(&self) -> bool {
        self.refuses_data() || self.cannot_follow()
    }

    /// True while no majority of the voters has space, or while changes pile up in this member's memory for lack of it.
    fn refuses_data(&self) -> bool {
        self.health.full_disks.is_refusing() || self.raft.reader.store().is_filling_up()
    }

    /// True if the others would commit a put without this member, whose client would then wait for an answer in vain.
    fn cannot_follow(&self) -> bool {
        self.health.full_disks.was_reported_full()
            && (self.budget.is_stuck() || !self.budget.has_space_to_follow(0))
            && !self.health.is_needed()
    }

    /// The positions of the commands in a follower's entry that are refused because no majority of the voters has space.
    /// Followers check their clients' requests themselves, but only a leader counts voters that are unresponsive.
    pub(crate) fn refused_of(&self, entry: &Bytes) -> Vec<u32> {
        if self.refuses_data() { adding_commands(entry) } else { Vec::new() }
    }

    /// Reserves log space for one entry of this leader's. Fails at once on a full disk.
    pub(crate) async fn reserve_for_proposal(
        &self,
        entry_bytes: usize,
    ) -> Result<Reservation, ReserveError> {
        let asking = async {
            loop {
                match self.raft.log.reserve(1, entry_bytes) {
                    ReserveOutcome::Reserved(reservation) => return Ok(reservation),
                    ReserveOutcome::Full => return Err(ReserveError::Full),
                    ReserveOutcome::Later => E::sleep(LATER_INTERVAL).await,
                }
            }
        };
        E::timeout(self.raft.election_timeout(), asking).await.unwrap_or(Err(ReserveError::Busy))
    }

    /// Reserves log space for entries that a leader sent; the entries carry the reservation into the log. False if there is
    /// no space for as long as the leader waits for an answer.
    pub(crate) async fn reserve_for_entries(&self, entries: &mut [Entry]) -> bool {
        let bytes =
            entries.iter().filter_map(proposal_of).map(|proposal| proposal.entry.len()).sum();
        // Entries without commands are few and short, and use the reserve.
        if bytes == 0 {
            return true;
        }
        let mut is_full = false;
        let asking = async {
            loop {
                let reservation = match self.has_space_in_store(entries) {
                    true => self.raft.log.reserve(entries.len(), bytes),
                    false => ReserveOutcome::Full,
                };
                is_full = matches!(reservation, ReserveOutcome::Full);
                match reservation {
                    ReserveOutcome::Reserved(reservation) => return reservation,
                    ReserveOutcome::Later => E::sleep(LATER_INTERVAL).await,
                    ReserveOutcome::Full => E::sleep(FULL_INTERVAL).await,
                }
            }
        };
        let reservation = E::timeout(self.raft.election_timeout(), asking).await.ok();
        self.budget.set_refused(is_full);
        // One reservation covers all entries. The first proposal holds it until the log has appended them.
        let Some(carrier) = entries.iter_mut().find_map(proposal_of_mut) else { return true };
        carrier.reservation = reservation.map(Arc::new);
        carrier.reservation.is_some()
    }

    /// True if a follower may accept these entries. Puts may use its reserve only if no quorum can commit them without it.
    fn has_space_in_store(&self, entries: &[Entry]) -> bool {
        // After a requested snapshot, the leader resends entries that the snapshot covers. They need no space in the store.
        let committed =
            self.raft.log.committed().max(self.raft.reader.applied()).map(|at| at.index);
        let new = || {
            let new = entries.iter().filter(|entry| Some(entry.position().index) > committed);
            new.filter_map(proposal_of).map(|proposal| &proposal.entry)
        };
        let mut bytes = new().map(|entry| entry.len() as u64).sum();
        if self.budget.own_spare_bytes().is_some_and(|spare| !self.budget.is_ample(spare)) {
            let copied = |it: Command| copied_bytes(&self.raft.reader, it.kind(), &it.request);
            bytes += new().flat_map(codec::commands).map(copied).sum::<u64>();
        }
        let bytes = disk_bytes_max(bytes);
        let has_space = !self.raft.reader.store().is_filling_up()
            && (self.budget.has_space_to_follow(bytes) || self.health.is_needed());
        // Entries that add no data are always accepted: they may be the deletes that free the disk.
        has_space || new().all(|entry| adding_commands(entry).is_empty())
    }
}

/// The positions of the commands in an entry that may add data.
fn adding_commands(entry: &Bytes) -> Vec<u32> {
    let adding = (0..)
        .zip(codec::commands(entry))
        .filter(|(_, command)| adds_data(command.kind(), &command.request));
    adding.map(|(index, _)| index).collect()
}

/// True for commands that may add data.
fn adds_data(kind: CommandKind, request: &Bytes) -> bool {
    match kind {
        CommandKind::Put | CommandKind::LeaseGrant => true,
        CommandKind::Txn => {
            TxnRequest::decode(request.clone()).is_ok_and(|request| may_put(&request))
        }
        _ => false,
    }
}

fn proposal_of(entry: &Entry) -> Option<&Proposal> {
    match &entry.payload {
        Payload::Commands(proposal) => Some(proposal),
        Payload::Blank | Payload::Leadership(_) | Payload::Membership(_) => None,
    }
}

fn proposal_of_mut(entry: &mut Entry) -> Option<&mut Proposal> {
    match &mut entry.payload {
        Payload::Commands(proposal) => Some(proposal),
        Payload::Blank | Payload::Leadership(_) | Payload::Membership(_) => None,
    }
}
