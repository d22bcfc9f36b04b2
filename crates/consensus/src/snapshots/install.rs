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
use std::time::Duration;

use kvorum_disk::is_out_of_space;
use kvorum_machine::Checkpoint;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::storage::Snapshot;

use super::Snapshots;
use crate::environment::{Direction, Environment};
use crate::peers::messages::{Vote, codec};
use crate::peers::{Rx, Tx};
use crate::raft::adapters::snapshot_meta;
use crate::storage::snapshot_send::{self, Source};
use crate::storage::{SnapshotData, refuse, snapshot_receive};

/// Interval at which openraft is checked until it is idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum time to wait until openraft is idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

impl<E: Environment> Snapshots<E> {
    /// Serves a connection on the snapshot channel. It carries one transfer, to this member or from it.
    pub(crate) async fn serve(&self, from: MemberId, mut tx: Tx<E>, mut rx: Rx<E>) {
        let served = match snapshot_send::receive::<E::Runtime>(&mut rx).await {
            Ok(Body::SnapshotHeader(header)) => {
                let transfer = self.transfers.begin(from, Direction::Received);
                let received = self.receive_and_install(&mut tx, &mut rx, header).await;
                match &received {
                    Ok(()) => transfer.succeed(),
                    Err(error) => refuse(&mut tx, error.to_string()).await,
                }
                received
            }
            Ok(Body::SnapshotRequest(request)) => self.send_latest(from, tx, rx, &request).await,
            Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "not a snapshot message")),
            Err(error) => Err(error),
        };
        if let Err(error) = served
            && let Some(suppressed) = self.raft.may_warn(&format!("serve {from}: {error}"))
        {
            tracing::warn!(peer = %from, %error, suppressed, "snapshot transfer failed: the receiving member will retry");
        }
    }

    /// Receives a snapshot and installs it.
    async fn receive_and_install(
        &self,
        tx: &mut Tx<E>,
        rx: &mut Rx<E>,
        header: peer::SnapshotHeader,
    ) -> io::Result<()> {
        let vote = codec::vote_from_wire(header.vote).map_err(io::Error::other)?;
        let busy = || io::Error::other("another snapshot is being received");
        let mut incoming = self.incoming.try_lock().map_err(|_| busy())?;
        let _reception = self.transfers.reception.begin();
        self.raft.leadership.heard_leader();
        let left_bytes =
            if self.retention.is_disk_nearly_full() { 0 } else { self.raft.settings.left_bytes };
        let received =
            incoming.receive::<E::Runtime>(tx, rx, &header, left_bytes, &self.transfers).await;
        if received.as_ref().is_err_and(|error| is_out_of_space(error.kind())) {
            // The doctor reports the refusal, and `replace_when_stuck` can make space for the snapshot.
            self.budget.set_refused(true);
        }
        let checkpoint = received?;
        let installing = async {
            // A snapshot has only committed entries, so it stays valid when its sender is replaced as the leader.
            let newer = self.leader_vote(checkpoint.position()).await.filter(|newer| *newer > vote);
            self.install(newer.unwrap_or(vote), checkpoint).await
        };
        let vote =
            snapshot_receive::complete::<E::Runtime, _>(tx, &self.transfers, installing).await?;
        codec::send(tx, snapshot_receive::installed(Some(codec::vote_to_wire(&vote)))).await
    }

    /// Installs a snapshot that this member has asked for, in the name of the leader that it follows now.
    pub(super) async fn install_requested(&self, checkpoint: Checkpoint) -> io::Result<()> {
        let replaced = || io::Error::other("the leader has changed meanwhile");
        let vote = self.leader_vote(checkpoint.position()).await.ok_or_else(replaced)?;
        if self.install(vote, checkpoint).await? == vote { Ok(()) } else { Err(replaced()) }
    }

    /// Deletes the parts of broken transfers that nobody resumes, until the member stops.
    pub(crate) fn delete_abandoned_partials(&self) -> impl Future<Output = ()> + Send + use<E> {
        let slot = self.incoming.clone();
        snapshot_receive::delete_abandoned_partials::<E::Runtime>(slot, self.transfers.clone())
    }

    /// The vote of the leader that this member follows now, if that leader could have sent a snapshot at `position`.
    async fn leader_vote(&self, position: Position) -> Option<Vote> {
        self.current_vote().await.filter(|vote| {
            let leader = MemberId(vote.leader_id.voted_for);
            vote.committed && vote.leader_id.term >= position.term && !self.raft.is_me(leader)
        })
    }

    async fn install(&self, vote: Vote, checkpoint: Checkpoint) -> io::Result<Vote> {
        // Keep new appends out, and let openraft finish those that it has.
        let _alone = self.feed.write().await;
        let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
        E::timeout(IDLE_TIMEOUT, self.wait_until_idle()).await.map_err(timed_out)?;
        if self.raft.log.term_at(checkpoint.position().index) == Some(checkpoint.position().term)
            && self.current_vote().await.as_ref() == Some(&vote)
        {
            tracing::info!(position = %checkpoint.position(), "skipping a snapshot: the log already holds its entries");
            return Ok(vote);
        }
        let position = checkpoint.position();
        let meta = snapshot_meta(position, checkpoint.membership())?;
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(checkpoint) };
        let installed = self.raft.openraft.install_full_snapshot(vote, snapshot).await;
        // openraft also returns `Ok` for a snapshot that it ignores, so only the applied position proves the install.
        if self.raft.reader.applied() >= Some(position) {
            self.budget.set_refused(false);
            self.budget.set_awaits_snapshot(self.raft.reader.store().is_discarded());
        }
        installed.map(|response| response.vote).map_err(|error| io::Error::other(error.to_string()))
    }

    /// The vote that openraft holds now. None if openraft has stopped.
    async fn current_vote(&self) -> Option<Vote> {
        self.raft.openraft.with_raft_state(|state| *state.vote_ref()).await.ok()
    }

    /// Waits until everything accepted is durable and everything committed is applied. The caller holds the lock that keeps
    /// out new appends. An append whose connection broke has released that lock, but may still be in progress.
    ///
    /// After a change of leader openraft applies nothing until it has accepted an append, and a member that needs a snapshot gets
    /// none. So entries that it has not handed to the applier by the second check are not waited for.
    async fn wait_until_idle(&self) {
        let mut seen_before = None;
        loop {
            // This call goes through openraft's queue, so it waits for everything queued before it.
            let seen =
                self.raft.openraft.with_raft_state(|state| state.local_committed().copied()).await;
            let Ok(committed) = seen else { return };
            let applied = self.raft.reported_applied();
            let is_durable =
                self.raft.log.durable_index() >= self.raft.log.last().map(|last| last.index);
            let is_withheld = seen_before.replace(committed) == Some(committed)
                && applied.map(|at| at.index) >= self.raft.log.committed().map(|at| at.index);
            if is_durable && (applied >= committed || is_withheld) {
                return;
            }
            E::sleep(IDLE_INTERVAL).await;
        }
    }

    /// True once openraft is idle, and has nothing committed that it could still hand to the applier.
    pub(super) async fn has_applied_all(&self) -> bool {
        let is_idle = E::timeout(IDLE_TIMEOUT, self.wait_until_idle()).await.is_ok();
        let committed =
            self.raft.openraft.with_raft_state(|state| state.local_committed().copied()).await;
        is_idle && committed.is_ok_and(|committed| self.raft.reported_applied() >= committed)
    }

    /// Sends the newest checkpoint to a member that requests it.
    async fn send_latest(
        &self,
        to: MemberId,
        mut tx: Tx<E>,
        rx: Rx<E>,
        request: &peer::SnapshotRequest,
    ) -> io::Result<()> {
        let latest = self.schedule.latest();
        let Some(info) = latest.filter(|info| info.position.index >= request.index_min) else {
            if self.raft.reader.applied().is_some_and(|applied| applied.index >= request.index_min)
            {
                // The member asks again.
                self.applier.want_checkpoint();
            }
            refuse(&mut tx, format!("no snapshot at index {} or later", request.index_min)).await;
            return Ok(());
        };
        let source = Source::new(to, info, &self.transfers, &self.applier);
        let transfer = self.transfers.begin(to, Direction::Sent);
        snapshot_send::transfer::<E::Runtime>(tx, rx, source, None).await?;
        transfer.succeed();
        Ok(())
    }
}
