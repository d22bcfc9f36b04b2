//! Recovery of a member that has lost its state but not its log.
//!
//! The member's votes and acknowledgements are in its log, so it can go on under its id. It only lacks the state that
//! the purged part of the log had built. This is fetched from any other member before the engine starts, as a snapshot
//! that ends at or after the last purged entry. The log stays as it is, unless it disagrees with the snapshot: then its
//! end was never committed, and is truncated.

use std::io;
use std::sync::Arc;

use kvorum_disk::is_out_of_space;
use kvorum_machine::Checkpoints;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use kvorum_wal::Log;

use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{
    Bell, Clock, Environment, FatalError, Lane, Observers, PipeTx, Start, StartError, Stop,
    Transport,
};
use crate::member::directory::peer_list;
use crate::peers::Addresses;
use crate::peers::messages::{Membership, Payload, codec, membership};
use crate::snapshots::last_members::LastMembers;
use crate::storage::{Incoming, Transfers, checkpoints, receive, receive_checkpoint, refuse};

/// The number of times all members are asked before the start fails.
const ROUNDS_MAX: u32 = 10;

/// Fetches a snapshot from another member and makes it one of this member's checkpoints.
pub(crate) async fn fetch<E: Environment>(
    start: &Start<E::Transport>,
    purged: u64,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<(), StartError> {
    let found = Checkpoints::find(start.disk.clone(), &start.data_dir, start.mvcc.clone());
    let found = found.map_err(kvorum_machine::OpenError::from)?;
    let clock = Arc::new(start.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let (checkpointer, _, transfers) =
        checkpoints::new(found, None, clock, Bell::default(), stop.clone());
    startup.checkpointer = Some(checkpointer);
    let addresses = Addresses::new(None, peer_list::load(start));
    for (id, urls) in LastMembers::of(start).load().map_err(|error| no_snapshot(&error))? {
        addresses.set_fallback(id, &urls);
    }
    add_addresses_from_checkpoints(&transfers.checkpoints, &addresses);
    add_addresses_from_log(log, &addresses, startup).await?;
    let fetching = fetch_from_any::<E>(start, purged, &addresses, &transfers);
    let fetched = startup.drive(fetching).await;
    let at = fetched.and_then(|fetched| fetched).map_err(|error| no_snapshot(&error))?;
    truncate_conflicting_end(log, at, startup).await.map_err(|error| no_snapshot(&error))?;
    startup.checkpointer = None;
    Ok(())
}

/// Truncates the end of a log that holds another entry at the position where the state ends: that end was never
/// committed. Durable on return.
///
/// This happens if a snapshot became this member's newest checkpoint, and the power failed before the engine could
/// truncate the log.
pub(crate) async fn truncate_conflicting_end(
    log: &Log,
    at: Position,
    startup: &mut StartupWorkers,
) -> io::Result<()> {
    let Some(keep) = last_agreed(log, at) else { return Ok(()) };
    if let Some(committed) = log.committed().filter(|committed| committed.index >= at.index) {
        let evidence = format_args!(
            "the state at {at} is not of the log, which is committed up to {committed}"
        );
        return Err(io::Error::other(FatalError::split(evidence)));
    }
    tracing::warn!(
        state = %at,
        last_kept_index = keep,
        "the end of the log conflicts with the state and was never committed: truncating it, no action needed"
    );
    let (done_tx, done) = tokio::sync::oneshot::channel();
    log.truncate_after(keep, Box::new(move |done| drop(done_tx.send(done))));
    let waited = async { done.await.map_err(io::Error::other)? };
    startup.drive(waited).await.and_then(|cut| cut)
}

fn no_snapshot(error: &io::Error) -> StartError {
    StartError::NoSnapshot(error.to_string())
}

/// The last index of the log that is known to be right, if the log conflicts with the end of the snapshot; `Some(None)`
/// if there is no such index. None if they agree. Entries that are purged or recorded as committed agree with every
/// snapshot.
fn last_agreed(log: &Log, snapshot: Position) -> Option<Option<u64>> {
    let term = log.term_at(snapshot.index)?;
    if term == snapshot.term {
        return None;
    }
    let agreed = [log.purged(), log.committed()].into_iter().flatten().map(|at| at.index);
    Some(agreed.filter(|index| *index < snapshot.index).max())
}

async fn fetch_from_any<E: Environment>(
    start: &Start<E::Transport>,
    purged: u64,
    addresses: &Addresses,
    transfers: &Transfers,
) -> io::Result<Position> {
    let mut others = addresses.known();
    others.retain(|id| *id != start.settings.id);
    let mut last_error = io::Error::other(
        "there is no other member. Restore a backup; `kvorum snapshot salvage DATA_DIR FILE` makes one of what is left",
    );
    if others.is_empty() {
        return Err(last_error);
    }
    tracing::warn!(
        purged_index = purged,
        "this member's state is lost: fetching a snapshot from another member, no action needed"
    );
    for _ in 0..ROUNDS_MAX {
        for id in others.iter().copied() {
            match fetch_from::<E>(start, id, addresses, purged, transfers).await {
                Ok(position) => return Ok(position),
                Err(error) => {
                    if let Some(suppressed) = transfers.warnings.pass(&format!("{id}: {error}")) {
                        tracing::warn!(
                            %error,
                            peer = %id,
                            suppressed,
                            "cannot fetch a snapshot from this member: trying the others, then all again"
                        );
                    }
                    last_error = error;
                }
            }
        }
        E::sleep(start.settings.election_timeout).await;
    }
    Err(last_error)
}

/// Adds the members' addresses from all checkpoints. Damaged checkpoints give no state, but may still name the members
/// to ask: a member that has joined gets no addresses from its operator.
fn add_addresses_from_checkpoints(checkpoints: &Checkpoints, addresses: &Addresses) {
    for encoded in checkpoints.memberships() {
        if let Ok(membership) = membership::decode(encoded) {
            add_addresses(&membership, addresses);
        }
    }
}

/// Adds the addresses of members that joined later, as far as the log shows them.
async fn add_addresses_from_log(
    log: &Log,
    addresses: &Addresses,
    startup: &mut StartupWorkers,
) -> Result<(), StartError> {
    let (Some(mut next), Some(last)) = (log.first_index(), log.last()) else { return Ok(()) };
    while next <= last.index {
        for entry in replay::read(log, next..last.index + 1, startup).await? {
            next = entry.position().index + 1;
            if let Payload::Membership(membership) = &entry.payload {
                add_addresses(membership, addresses);
            }
        }
    }
    Ok(())
}

fn add_addresses(membership: &Membership, addresses: &Addresses) {
    for (id, node) in membership.nodes() {
        addresses.set_fallback(MemberId(*id), &node.peer_urls);
    }
}

async fn fetch_from<E: Environment>(
    start: &Start<E::Transport>,
    from: MemberId,
    addresses: &Addresses,
    purged: u64,
    transfers: &Transfers,
) -> io::Result<Position> {
    let urls = addresses.of(from);
    let connecting = start.transport.connect(from, &urls, Lane::Snapshot);
    let connected = E::timeout(start.settings.election_timeout, connecting).await;
    let (mut tx, mut rx) = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let request = peer::SnapshotRequest { index_min: purged };
    tx.send(&[codec::encode(0, Body::SnapshotRequest(request))]).await?;
    let header = match receive::<E::Runtime>(&mut rx).await? {
        Body::SnapshotHeader(header) if header.index >= purged => header,
        Body::SnapshotAck(ack) => return Err(io::Error::other(ack.refusal)),
        _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent no snapshot")),
    };
    let mut incoming = Incoming::default();
    let received = receive_checkpoint::<E::Runtime>(
        &mut tx,
        &mut rx,
        &header,
        0,
        transfers,
        &mut incoming,
        &Observers::default(),
    )
    .await;
    if let Err(error) = &received {
        refuse(&mut tx, error.to_string()).await;
        drop(incoming);
        let (checkpoints, lacks_space) =
            (transfers.checkpoints.clone(), is_out_of_space(error.kind()));
        // Without a manifest, segments are the rest of a state that was deleted for a snapshot, or of a transfer.
        let free = move || match lacks_space && checkpoints.is_empty() {
            true => checkpoints.remove_all().map_err(io::Error::other),
            false => {
                checkpoints.free_all_unused();
                Ok(())
            }
        };
        transfers.run(free).await??;
    }
    let checkpoint = received?;
    let ack = peer::SnapshotAck { installed: true, ..peer::SnapshotAck::default() };
    // The sender only needs this to close the connection.
    drop(tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await);
    Ok(checkpoint.position())
}
