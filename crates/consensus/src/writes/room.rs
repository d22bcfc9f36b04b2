//! Reserves space in the log before entries go to the engine.
//!
//! The engine appends every entry it has been given, and a vote that it saves later waits behind them. So entries for
//! which the disk has no space are refused before they reach it: a leader refuses them with an error, and a follower
//! leaves its leader without an answer. A reserve exists for what the engine writes by itself, votes and the first
//! entry of a term: see [`kvorum_wal::Log::reserve`].
//!
//! While no majority of the voters has space on its disk, every member refuses commands that add data even earlier: see
//! [`crate::health::full_disks`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::txn::may_put;
use kvorum_proto::entry::{CommandKind, Entry as EntryMessage};
use kvorum_proto::wire::TxnRequest;
use kvorum_wal::{Reservation, Room};
use prost::Message;

use crate::environment::Environment;
use crate::errors::ProposeError;
use crate::health::HealthContext;
use crate::messages::{Entry, Payload, Proposal};

/// The delay before asking the log again while other writes, or the next segment, are on their way.
const LATER_INTERVAL: Duration = Duration::from_millis(1);
/// The delay before a follower asks its log again while the disk is full.
const FULL_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why the log has no space.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum NoRoom {
    /// The disk is full.
    Full,
    /// The log is busy, and makes no progress.
    Busy,
}

/// Refuses a client's request that adds data while no majority of the voters has room.
pub(crate) fn admit<E: Environment>(
    shared: &HealthContext<E>,
    kind: CommandKind,
    request: &Bytes,
) -> Result<(), ProposeError> {
    if shared.full_disks.is_refusing() && adds_data(kind, request) {
        return Err(ProposeError::NoSpace);
    }
    Ok(())
}

/// The positions of the commands in a follower's entry that are refused because no majority of the voters has space.
/// Followers check their clients' requests themselves, but only a leader counts voters that are silent, and members of
/// version 0.1.0 do not know of full disks.
pub(crate) fn refused_of<E: Environment>(shared: &HealthContext<E>, entry: &Bytes) -> Vec<u32> {
    if !shared.full_disks.is_refusing() {
        return Vec::new();
    }
    // An entry that cannot be decoded is refused elsewhere, with that reason.
    let batches = EntryMessage::decode(entry.clone()).map(|entry| entry.batches);
    let commands = batches.unwrap_or_default().into_iter().flat_map(|batch| batch.commands);
    let adding =
        (0..).zip(commands).filter(|(_, command)| adds_data(command.kind(), &command.request));
    adding.map(|(place, _)| place).collect()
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

/// Reserves log space for one entry of this leader's. Fails at once on a full disk, whether it is the log's or the
/// store's, because applied entries would soon have to wait for the store.
pub(crate) async fn for_proposal<E: Environment>(
    shared: &HealthContext<E>,
    entry_bytes: usize,
) -> Result<Reservation, NoRoom> {
    if shared.reader.store().is_filling_up() {
        return Err(NoRoom::Full);
    }
    let asking = async {
        loop {
            match shared.log.reserve(1, entry_bytes) {
                Room::Reserved(reservation) => return Ok(reservation),
                Room::Full => return Err(NoRoom::Full),
                Room::Later => E::sleep(LATER_INTERVAL).await,
            }
        }
    };
    E::timeout(shared.peer_timeout(), asking).await.unwrap_or(Err(NoRoom::Busy))
}

/// Reserves log space for entries that a leader sent; the entries carry the reservation into the log. False if there is
/// no space for as long as the leader waits for an answer.
pub(crate) async fn for_entries<E: Environment>(
    shared: &HealthContext<E>,
    entries: &mut [Entry],
) -> bool {
    let bytes = entries.iter().filter_map(proposal_of).map(|proposal| proposal.entry.len()).sum();
    let count = entries.len();
    // Entries without commands are few and short, and use the reserve.
    let Some(carrier) = entries.iter_mut().find_map(proposal_of_mut) else { return true };
    let asking = async {
        loop {
            match shared.log.reserve(count, bytes) {
                Room::Reserved(reservation) => return reservation,
                Room::Later => E::sleep(LATER_INTERVAL).await,
                Room::Full => E::sleep(FULL_INTERVAL).await,
            }
        }
    };
    let reservation = E::timeout(shared.peer_timeout(), asking).await.ok();
    carrier.room = reservation.map(Arc::new);
    carrier.room.is_some()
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
