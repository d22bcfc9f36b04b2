//! A follower that has no space to follow its leader's log replaces its state by a snapshot, once that is small enough.
//!
//! The deletes that would free its disk stand behind the puts that it cannot take. So it asks the leader for a snapshot beyond
//! the end of its log. If that does not fit beside its state, it deletes the state first.
//!
//! That is safe because the snapshot is committed, and this member has never acknowledged its last entry. So a quorum without
//! it has all that it gives up. Two followers cannot count on each other: the one with the shorter log is in no quorum for
//! the other's snapshot. The log and the vote stay, so the member breaks no promise, and it cannot win an election. Until the
//! snapshot is installed it applies nothing, and answers no read.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use super::SnapshotContext;
use super::install::{self, begin};
use crate::environment::{Direction, Environment, Lane, PipeTx};
use crate::peers::messages::codec;
use crate::peers::{Rx, Tx};
use crate::storage::snapshot_receive::whole_bytes;
use crate::storage::{Incoming, receive, receive_checkpoint, refuse, with_acks};

/// The time between two requests, in election timeouts. Before the first, a checkpoint may still free the space.
const PAUSE_ELECTIONS: u32 = 2;

/// The interval at which the workers are checked until they have let the state go.
const HALT_INTERVAL: Duration = Duration::from_millis(5);

/// A snapshot beside the state leaves the reserve divided by this number, for the manifest.
const BESIDE_PART: u64 = 8;

/// The facts that are known when the leader has offered a snapshot.
#[derive(Clone, Copy, Debug)]
struct Facts {
    snapshot_index: u64,
    /// The disk space that the snapshot needs.
    snapshot_bytes: u64,
    /// The end of this member's log.
    last_index: u64,
    /// The disk space that this member's state takes.
    state_bytes: u64,
    available_bytes: u64,
    reserve_bytes: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Decision {
    /// The snapshot does not prove that a quorum has gone on without this member.
    NotAhead,
    /// The disk would be full again afterwards.
    TooLarge,
    ReceiveBesideState,
    DeleteStateFirst,
}

fn decide(facts: Facts) -> Decision {
    let Facts { snapshot_bytes, state_bytes, available_bytes, reserve_bytes, .. } = facts;
    if facts.snapshot_index <= facts.last_index {
        Decision::NotAhead
    } else if available_bytes.saturating_add(state_bytes)
        < snapshot_bytes.saturating_add(reserve_bytes)
    {
        Decision::TooLarge
    } else if available_bytes >= snapshot_bytes + reserve_bytes / BESIDE_PART {
        Decision::ReceiveBesideState
    } else {
        Decision::DeleteStateFirst
    }
}

/// Asks the leader for snapshots while this member is stuck, until it stops.
pub(crate) async fn run<E: Environment>(shared: Arc<SnapshotContext<E>>) {
    let replacing = async {
        let mut was_stuck = false;
        loop {
            shared.pause(PAUSE_ELECTIONS * shared.settings.election_timeout).await;
            let store = shared.reader.store();
            let is_freeing =
                store.retired_bytes() > 0 && !store.lacks_room() && !shared.schedule.lacks_room();
            let is_stuck = shared.budget.is_stuck() && !is_freeing;
            let is_due = std::mem::replace(&mut was_stuck, is_stuck) && is_stuck;
            let leader = shared.voted_leader().filter(|leader| is_due && !shared.is_me(leader.id));
            let Some(leader) = leader else { continue };
            if let Err(error) = fetch(&shared, leader.id).await
                && let Some(suppressed) = shared.transfers.warnings.pass("stuck")
            {
                tracing::warn!(
                    %error,
                    suppressed,
                    "no disk space to follow the leader: this member stays behind; add space, or delete keys and compact"
                );
            }
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(replacing)).await;
}

async fn fetch<E: Environment>(shared: &SnapshotContext<E>, leader: MemberId) -> io::Result<()> {
    let mut incoming = shared.incoming.lock().await;
    let (mut tx, mut rx) =
        shared.peers.dialer.connect::<E::Runtime>(leader, Lane::Snapshot).await?;
    let request = peer::SnapshotRequest { index_min: last_index(shared) + 1 };
    tx.send(&[codec::encode(0, Body::SnapshotRequest(request))]).await?;
    let header = match receive::<E::Runtime>(&mut rx).await? {
        Body::SnapshotHeader(header) => peer::SnapshotHeader { offers_increment: false, ..header },
        Body::SnapshotAck(ack) => return Err(io::Error::other(ack.refusal)),
        _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent no snapshot")),
    };
    let transfer = begin(shared, leader, Direction::Received);
    if let Err(error) = replace(shared, (&mut tx, &mut rx), &header, &mut incoming).await {
        refuse(&mut tx, error.to_string()).await;
        return Err(error);
    }
    transfer.succeed();
    let ack = peer::SnapshotAck { installed: true, ..peer::SnapshotAck::default() };
    // The sender only needs this to close the connection.
    drop(tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await);
    Ok(())
}

async fn replace<E: Environment>(
    shared: &SnapshotContext<E>,
    (tx, rx): (&mut Tx<E>, &mut Rx<E>),
    header: &peer::SnapshotHeader,
    incoming: &mut Incoming,
) -> io::Result<()> {
    let facts = gather(shared, header, incoming).await?;
    match decide(facts) {
        Decision::NotAhead => return Err(io::Error::other("the log already reaches the snapshot")),
        Decision::TooLarge => {
            let needed = facts.snapshot_bytes.saturating_add(facts.reserve_bytes);
            let usable = facts.available_bytes + facts.state_bytes;
            let what = format!("the cluster's data needs {needed} bytes, the disk has {usable}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Decision::ReceiveBesideState => {}
        Decision::DeleteStateFirst => {
            with_acks::<E::Runtime, _>(tx, delete_state(shared, header.index)).await??;
        }
    }
    let transfers = &shared.transfers;
    let observers = &shared.applier.observers;
    let checkpoint =
        receive_checkpoint::<E::Runtime>(tx, rx, header, 0, transfers, incoming, observers).await?;
    with_acks::<E::Runtime, _>(tx, install::install_requested(shared, checkpoint)).await?
}

/// Deletes what earlier transfers have left, and measures the disk.
async fn gather<E: Environment>(
    shared: &SnapshotContext<E>,
    header: &peer::SnapshotHeader,
    incoming: &mut Incoming,
) -> io::Result<Facts> {
    let partial = std::mem::take(incoming);
    let checkpoints = shared.transfers.checkpoints.clone();
    let store = shared.reader.store();
    let is_deleted = store.is_discarded();
    let measure = move || {
        drop(partial);
        if is_deleted {
            checkpoints.remove_all().map_err(io::Error::other)?;
        }
        checkpoints.free_all_unused();
        io::Result::Ok(checkpoints.available_bytes().unwrap_or(u64::MAX))
    };
    let available_bytes = shared.transfers.run(measure).await??;
    Ok(Facts {
        snapshot_index: header.index,
        snapshot_bytes: whole_bytes(header),
        last_index: last_index(shared),
        state_bytes: if is_deleted { 0 } else { store.sizes().disk_bytes + store.retired_bytes() },
        available_bytes,
        reserve_bytes: shared.budget.reserve_bytes,
    })
}

/// Deletes the manifests and the segments, for a snapshot at this index.
async fn delete_state<E: Environment>(
    shared: &SnapshotContext<E>,
    snapshot_index: u64,
) -> io::Result<()> {
    let last_members = shared.last_members.clone();
    let members = shared.reader.members();
    shared.transfers.run(move || last_members.save(&members)).await??;
    let alone = shared.feed.write().await;
    shared.budget.set_awaits_snapshot(true);
    // The member may have taken entries since the decision.
    if !install::has_applied_all(shared).await || last_index(shared) >= snapshot_index {
        shared.budget.set_awaits_snapshot(false);
        return Err(io::Error::other("the member still applies entries"));
    }
    drop(alone);
    tracing::warn!(
        snapshot_index,
        "no disk space for a snapshot beside this member's state: deleting the state, which a quorum has; no action needed"
    );
    while !shared.reader.store().discard() || shared.schedule.skip_pauses() {
        E::sleep(HALT_INTERVAL).await;
    }
    let checkpoints = shared.transfers.checkpoints.clone();
    shared.transfers.run(move || checkpoints.remove_all()).await?.map_err(io::Error::other)
}

fn last_index<E: Environment>(shared: &SnapshotContext<E>) -> u64 {
    shared.log.last().max(shared.reader.applied()).map_or(0, |last| last.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FACTS: Facts = Facts {
        snapshot_index: 71,
        snapshot_bytes: 100,
        last_index: 70,
        state_bytes: 200,
        available_bytes: 60,
        reserve_bytes: 160,
    };

    #[test]
    fn the_state_is_deleted_only_for_a_later_snapshot_that_fits_in_no_other_way() {
        assert_eq!(decide(FACTS), Decision::DeleteStateFirst);
        assert_eq!(decide(Facts { last_index: 71, ..FACTS }), Decision::NotAhead);
        assert_eq!(decide(Facts { state_bytes: 199, ..FACTS }), Decision::TooLarge);
        assert_eq!(decide(Facts { snapshot_bytes: u64::MAX, ..FACTS }), Decision::TooLarge);
        assert_eq!(decide(Facts { available_bytes: 119, ..FACTS }), Decision::DeleteStateFirst);
        assert_eq!(decide(Facts { available_bytes: 120, ..FACTS }), Decision::ReceiveBesideState);
    }
}
