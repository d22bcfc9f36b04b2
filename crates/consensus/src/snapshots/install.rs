//! Installing a snapshot that another member sent.
//!
//! openraft forgets the positions of the entries that a snapshot covers as soon as it accepts the snapshot, but
//! installs it only after everything queued before. If it accepts a second snapshot while the first is being installed,
//! it later looks for forgotten positions and panics (openraft issue 2116, reproduced in decision 0002). So a snapshot
//! is handed to openraft only while its queue is empty: one snapshot at a time, no append in progress, everything
//! accepted durable, and everything committed applied.
//!
//! A snapshot is also skipped if the log already holds its last entry, even if that entry is not known to be committed.
//! openraft would take the end of its log for the end of the snapshot, and leave the entries in between unapplied until
//! the next append.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::is_out_of_space;
use kvorum_machine::Checkpoint;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::storage::Snapshot;

use super::SnapshotContext;
use crate::environment::{Direction, Environment, PipeTx, SnapshotTransfer};
use crate::peers::messages::{Vote, codec};
use crate::peers::{Rx, Tx};
use crate::raft::adapters::snapshot_meta;
use crate::storage::{SnapshotData, receive_checkpoint, refuse, snapshot_send, with_acks};

/// Interval at which openraft is checked until it is idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum time to wait until openraft is idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves a connection on the snapshot lane. It carries one transfer, to this member or from it.
pub(crate) async fn serve_snapshots<E: Environment>(
    shared: &Arc<SnapshotContext<E>>,
    from: MemberId,
    mut tx: Tx<E>,
    mut rx: Rx<E>,
) {
    let served = match snapshot_send::receive::<E::Runtime>(&mut rx).await {
        Ok(Body::SnapshotHeader(header)) => {
            let transfer = begin(shared, from, Direction::Received);
            let received = receive_and_install(shared, &mut tx, &mut rx, header).await;
            match &received {
                Ok(()) => transfer.succeed(),
                Err(error) => refuse(&mut tx, error.to_string()).await,
            }
            received
        }
        Ok(Body::SnapshotRequest(request)) => send_latest(shared, from, tx, rx, &request).await,
        Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "not a snapshot message")),
        Err(error) => Err(error),
    };
    if let Err(error) = served
        && let Some(suppressed) = shared.transfers.warnings.pass(&format!("serve {from}: {error}"))
    {
        tracing::warn!(peer = %from, %error, suppressed, "snapshot transfer failed: the receiving member will retry");
    }
}

/// Reports to the server that a transfer begins.
pub(super) fn begin<E: Environment>(
    shared: &SnapshotContext<E>,
    peer: MemberId,
    direction: Direction,
) -> SnapshotTransfer {
    let (observers, clock) = (&shared.applier.observers, &shared.transfers.clock);
    SnapshotTransfer::begin(observers, clock, peer, direction)
}

/// Receives a snapshot and installs it.
async fn receive_and_install<E: Environment>(
    shared: &Arc<SnapshotContext<E>>,
    tx: &mut Tx<E>,
    rx: &mut Rx<E>,
    header: peer::SnapshotHeader,
) -> io::Result<()> {
    let vote = codec::vote_from_wire(header.vote).map_err(io::Error::other)?;
    let busy = || io::Error::other("another snapshot is being received");
    let mut incoming = shared.incoming.try_lock().map_err(|_| busy())?;
    shared.leadership.heard_leader();
    let left_bytes =
        if shared.retention.is_disk_nearly_full() { 0 } else { shared.settings.left_bytes };
    let (transfers, incoming) = (&shared.transfers, &mut incoming);
    let observers = &shared.applier.observers;
    let received = receive_checkpoint::<E::Runtime>(
        tx, rx, &header, left_bytes, transfers, incoming, observers,
    )
    .await;
    if received.as_ref().is_err_and(|error| is_out_of_space(error.kind())) {
        shared.budget.set_refused(true);
    }
    let checkpoint = received?;
    let vote = with_acks::<E::Runtime, _>(tx, install(shared, vote, checkpoint)).await??;
    let ack = peer::SnapshotAck {
        installed: true,
        vote: Some(codec::vote_to_wire(&vote)),
        ..peer::SnapshotAck::default()
    };
    tx.send(&[codec::encode(0, Body::SnapshotAck(ack))]).await
}

/// Installs a snapshot that this member has asked for, in the name of the leader that it follows now.
pub(super) async fn install_requested<E: Environment>(
    shared: &SnapshotContext<E>,
    checkpoint: Checkpoint,
) -> io::Result<()> {
    let position = checkpoint.position();
    let is_leaders = |vote: &Vote| {
        let leader = MemberId(vote.leader_id.voted_for);
        vote.committed && vote.leader_id.term >= position.term && !shared.is_me(leader)
    };
    let replaced = || io::Error::other("the leader has changed meanwhile");
    let vote = current_vote(shared).await.filter(is_leaders).ok_or_else(replaced)?;
    if install(shared, vote, checkpoint).await? == vote { Ok(()) } else { Err(replaced()) }
}

async fn install<E: Environment>(
    shared: &SnapshotContext<E>,
    vote: Vote,
    checkpoint: Checkpoint,
) -> io::Result<Vote> {
    let _alone = shared.feed.write().await;
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    E::timeout(IDLE_TIMEOUT, wait_until_idle(shared)).await.map_err(timed_out)?;
    if shared.log.term_at(checkpoint.position().index) == Some(checkpoint.position().term)
        && current_vote(shared).await.as_ref() == Some(&vote)
    {
        tracing::info!(position = %checkpoint.position(), "skipping a snapshot: the log already holds its entries");
        return Ok(vote);
    }
    let position = checkpoint.position();
    let meta = snapshot_meta(position, checkpoint.membership())?;
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(checkpoint) };
    let installed = shared.engine.install_full_snapshot(vote, snapshot).await;
    if shared.reader.applied() >= Some(position) {
        shared.budget.set_refused(false);
        shared.budget.set_awaits_snapshot(shared.reader.store().is_discarded());
    }
    installed.map(|response| response.vote).map_err(|error| io::Error::other(error.to_string()))
}

/// The vote that openraft holds now. None if openraft has stopped.
async fn current_vote<E: Environment>(shared: &SnapshotContext<E>) -> Option<Vote> {
    shared.engine.with_raft_state(|state| *state.vote_ref()).await.ok()
}

/// Waits until everything accepted is durable and everything committed is applied. The caller holds the lock that keeps
/// out new appends. An append whose connection broke has released that lock, but may still be in progress.
///
/// After a change of leader openraft applies nothing until it has accepted an append, and a member that needs a snapshot gets
/// none. So entries that it has not handed to the applier by the second look are not waited for.
async fn wait_until_idle<E: Environment>(shared: &SnapshotContext<E>) {
    let mut seen_before = None;
    loop {
        // This call goes through openraft's queue, so it waits for everything queued before it.
        let seen = shared.engine.with_raft_state(|state| state.local_committed().copied()).await;
        let Ok(committed) = seen else { return };
        let applied = shared.view.applied();
        let is_durable = shared.log.durable_index() >= shared.log.last().map(|last| last.index);
        let is_withheld = seen_before.replace(committed) == Some(committed)
            && applied.map(|at| at.index) >= shared.log.committed().map(|at| at.index);
        if is_durable && (applied >= committed || is_withheld) {
            return;
        }
        E::sleep(IDLE_INTERVAL).await;
    }
}

/// True once openraft is idle, and has nothing committed that it could still hand to the applier.
pub(super) async fn has_applied_all<E: Environment>(shared: &SnapshotContext<E>) -> bool {
    let is_idle = E::timeout(IDLE_TIMEOUT, wait_until_idle(shared)).await.is_ok();
    let committed = shared.engine.with_raft_state(|state| state.local_committed().copied()).await;
    is_idle && committed.is_ok_and(|committed| shared.view.applied() >= committed)
}

/// Sends the newest checkpoint to a member that requests it.
async fn send_latest<E: Environment>(
    shared: &Arc<SnapshotContext<E>>,
    to: MemberId,
    mut tx: Tx<E>,
    rx: Rx<E>,
    request: &peer::SnapshotRequest,
) -> io::Result<()> {
    let latest = shared.schedule.latest();
    let Some(info) = latest.filter(|info| info.position.index >= request.index_min) else {
        if shared.reader.applied().is_some_and(|applied| applied.index >= request.index_min) {
            // The member asks again.
            shared.applier.want_checkpoint();
        }
        refuse(&mut tx, format!("no snapshot at index {} or later", request.index_min)).await;
        return Ok(());
    };
    let source = snapshot_send::Source::of(&shared.transfers, &shared.applier, info);
    let transfer = begin(shared, to, Direction::Sent);
    snapshot_send::answer::<E>(tx, rx, source).await?;
    transfer.succeed();
    Ok(())
}
