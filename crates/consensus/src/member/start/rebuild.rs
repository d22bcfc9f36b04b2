//! Recovery of a member that has lost its state but not its log.
//!
//! The member's votes and acknowledgements are in its log, so it can go on under its id. It only lacks the state that
//! the purged part of the log had built. This is fetched from any other member before Raft starts, as a snapshot
//! that ends at or after the last purged entry. The log stays as it is, unless it disagrees with the snapshot: then its
//! end was never committed, and is truncated.

use std::io;
use std::sync::Arc;

use kvorum_disk::is_out_of_space;
use kvorum_machine::Checkpoints;
use kvorum_types::{MemberId, Position};
use kvorum_wal::Log;

use crate::environment::{
    Channel, Clock, Environment, FatalError, MemberSetup, Notifier, Removed, StartError, Stop,
    Transport,
};
use crate::member::lifecycle::{Directory, open};
use crate::member::replay;
use crate::member::startup_workers::StartupWorkers;
use crate::peers::messages::{Entry, Membership, Payload, membership};
use crate::peers::{Addresses, StatelessRx};
use crate::storage::{Incoming, Transfers, checkpoints, refuse, snapshot_receive};

/// The number of times all members are asked before the start fails.
const ROUNDS_MAX: u32 = 10;

/// Fetches a snapshot from another member and makes it one of this member's checkpoints. A member that was removed meanwhile
/// gets none, and fails with [`StartError::Removed`], so that the autopilot joins it anew.
pub(crate) async fn fetch<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    purged: u64,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<(), StartError> {
    let found = Checkpoints::find(setup.disk.clone(), &setup.data_dir, setup.mvcc.clone());
    let found = found.map_err(kvorum_machine::OpenError::from)?;
    let clock = Arc::new(setup.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let (checkpointer, _, transfers) =
        checkpoints::new(found, None, clock, Notifier::default(), stop.clone());
    startup.checkpointer = Some(checkpointer);
    let directory = Directory::of(setup);
    let peer_list = open::peer_list(&directory, &setup.settings);
    let addresses = Addresses::new(None, peer_list);
    for (id, urls) in open::last_members(&directory).map_err(no_snapshot)? {
        addresses.set_fallback(id, &urls);
    }
    // A member that has joined gets no addresses from its operator. Damaged checkpoints may still name the members, and
    // the log names those that joined later.
    for membership in transfers.checkpoints.memberships().into_iter().flat_map(membership::decode) {
        add_addresses(&membership, &addresses);
    }
    let visit = |entry: Entry| {
        if let Payload::Membership(membership) = &entry.payload {
            add_addresses(membership, &addresses);
        }
    };
    replay::scan(log, log.first_index().unwrap_or(u64::MAX), startup, visit).await?;
    let fetching = fetch_from_any::<E>(setup, purged, &addresses, &transfers);
    let at = match startup.drive(fetching).await.flatten() {
        Err(error) if Removed::is_in(&error) => return Err(StartError::Removed),
        fetched => fetched.map_err(no_snapshot)?,
    };
    truncate_conflicting_end(log, at, startup).await.map_err(no_snapshot)?;
    startup.checkpointer = None;
    Ok(())
}

/// Truncates the end of a log that holds another entry at the position where the state ends: that end was never
/// committed. Durable on return.
///
/// This happens if a snapshot became this member's newest checkpoint, and the power failed before Raft could
/// truncate the log.
pub(crate) async fn truncate_conflicting_end(
    log: &Log,
    at: Position,
    startup: &mut StartupWorkers,
) -> io::Result<()> {
    let Some(keep) = last_agreed(log, at) else { return Ok(()) };
    // A committed entry is never truncated: a conflict with one means that the state is of another history.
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
    startup.write(|done| log.truncate_after(keep, done)).await
}

fn no_snapshot(error: io::Error) -> StartError {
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
    setup: &MemberSetup<E::Transport>,
    purged: u64,
    addresses: &Addresses,
    transfers: &Transfers,
) -> io::Result<Position> {
    let mut others = addresses.known();
    others.retain(|id| *id != setup.settings.id);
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
            match fetch_from::<E>(setup, id, addresses, purged, transfers).await {
                Ok(position) => return Ok(position),
                Err(error) if Removed::is_in(&error) => return Err(error),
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
        E::sleep(setup.settings.election_timeout).await;
    }
    Err(last_error)
}

fn add_addresses(membership: &Membership, addresses: &Addresses) {
    for (id, node) in membership::members(membership) {
        addresses.set_fallback(MemberId(*id), &node.peer_urls);
    }
}

async fn fetch_from<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    from: MemberId,
    addresses: &Addresses,
    purged: u64,
    transfers: &Transfers,
) -> io::Result<Position> {
    let urls = addresses.of(from);
    let (mut tx, rx) = setup.transport.connect(from, &urls, Channel::Snapshot).await?;
    let mut rx = StatelessRx(rx);
    let header = snapshot_receive::request::<E::Runtime>(&mut tx, &mut rx, purged).await?;
    // An older snapshot would leave a gap between the state and the first entry of the log.
    if header.index < purged {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent no snapshot"));
    }
    let mut incoming = Incoming::default();
    let received = incoming.receive::<E::Runtime>(&mut tx, &mut rx, &header, 0, transfers).await;
    if let Err(error) = &received {
        refuse(&mut tx, error.to_string()).await;
        drop(incoming);
        let checkpoints = transfers.checkpoints.clone();
        let lacks_space = is_out_of_space(error.kind());
        // Without a manifest, segments are leftovers of a transfer, or of a state that was deleted for a snapshot.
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
    snapshot_receive::confirm(&mut tx).await;
    Ok(checkpoint.position())
}
