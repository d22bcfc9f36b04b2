//! The public handle of a member, which the server uses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::{
    self as machine, CommandError, MachineReader, PartialReply, Reply, cluster_version,
};
use kvorum_policy::witness::{WITNESS, is_useful};
use kvorum_proto::entry::{CommandKind, RaiseClusterVersion};
use kvorum_proto::peer::{DiscoverReply, JoinReply, JoiningMember, WitnessState};
use kvorum_types::{Incarnation, LeaseId, MemberId};
use kvorum_wal::WalStats;
use prost::Message;
use tokio::sync::watch;

use super::components::Components;
use super::start::{MakeSetup, NotStarted, Outcome, StartInputs, open_member, start};
use crate::environment::{
    Channel, Environment, EraseError, FatalError, LeaseError, MemberSetup, Observation,
    ProposeError, ReadBarrierError, SnapshotSaved, StartError, TransferError, Transport, WallClock,
    Workers,
};
use crate::health::ClusterClock;
use crate::leases::TimeToLive;
use crate::membership::{MemberChange, MemberChangeError, Reconfiguration};
use crate::peers::messages::SnapshotTraffic;
use crate::raft::{Leadership, Status};
use crate::reads::Freshness;
use crate::storage::{ApplyStats, Backup, BackupError, BackupOptions, Repairs, backup};
use crate::writes::{ForwardCheck, MilestoneRecorder, Sender, complete};

/// A member of the Raft group. Clones are handles to the same member.
pub struct Member<E: Environment> {
    pub(crate) inner: Arc<Components<E>>,
}

impl<E: Environment> Clone for Member<E> {
    fn clone(&self) -> Member<E> {
        Member { inner: self.inner.clone() }
    }
}

/// A member that has started. It answers nothing before all of its workers run.
pub struct Started<E: Environment> {
    /// The member.
    pub member: Member<E>,
    /// Its blocking jobs, which the caller has to run.
    pub workers: Workers,
    /// The transport of its setup.
    pub transport: Arc<E::Transport>,
    /// False for a member that bootstraps its cluster.
    pub is_joining: bool,
}

impl<E: Environment> Member<E> {
    /// Starts the member in a directory: finds its identity, and opens it. With autopilot that takes until its peers agree on
    /// its id, which may be forever.
    pub async fn start(
        inputs: &StartInputs<'_>,
        make_setup: &MakeSetup<'_, E::Transport>,
    ) -> Result<Started<E>, NotStarted> {
        let Outcome { components, workers, transport, is_joining } =
            start::<E>(inputs, make_setup).await?;
        Ok(Started { member: Member { inner: components }, workers, transport, is_joining })
    }

    /// The second half of [`Member::start`], for a member whose identity is known. Opens the log and the state, applies entries
    /// that are known to be committed, and starts Raft on the runtime this is called on. The member answers nothing before all of
    /// the returned workers run.
    pub async fn open(
        setup: MemberSetup<E::Transport>,
    ) -> Result<(Member<E>, Workers), StartError> {
        let (inner, workers) = open_member::<E>(setup).await?;
        Ok((Member { inner }, workers))
    }

    /// Proposes a command for `sender`, and waits until it is applied here or refused. Every write of a client enters
    /// here. May be called on any runtime.
    ///
    /// The caller reads the values of the reply, because they may be large. `milestones` records when the command
    /// reaches each stage, for a trace.
    pub async fn propose_command(
        &self,
        sender: Sender,
        kind: CommandKind,
        request: Bytes,
        milestones: Option<Arc<MilestoneRecorder>>,
    ) -> Result<PartialReply, ProposeError> {
        let writer = &self.inner.writer;
        // The disk space that the command needs counts as used until its outcome is known.
        let _admitted = writer.admit(kind, &request)?;

        // A raise never goes to the log unchecked, because every member must support the new version.
        if kind == CommandKind::RaiseClusterVersion {
            let requested =
                RaiseClusterVersion::decode(request).map_err(|_| CommandError::Malformed)?;
            writer.raise_version(requested.cluster_version).await?;
            return Ok(Reply::ClusterVersionRaised.into());
        }
        // Older releases cannot apply newer kinds of commands, so the cluster version is raised first.
        let version = cluster_version::of_request(kind, &request);
        if version > 0 {
            writer.raise_version(version).await?;
        }

        // The proposer task takes the command from the queue to the log, and the applier answers.
        writer.proposals.enqueue(sender, kind, request, milestones).await
    }

    /// Raises a new cluster to the highest cluster version that its initial members support. Each member calls it once it
    /// has published its client URLs. It does nothing in a cluster that has served before.
    pub async fn raise_new_cluster(&self) -> Result<(), ProposeError> {
        self.inner.writer.raise_new_cluster().await
    }

    /// Proposes a command of the member's own, which needs no permission, and returns its whole reply. May be called on
    /// any runtime.
    pub async fn propose(&self, kind: CommandKind, request: Bytes) -> Result<Reply, ProposeError> {
        complete(self.propose_command(Sender::Member, kind, request, None).await?)
    }

    /// Appends an encoded entry to the log of this leader. Its commands are applied together: no other command comes
    /// between them. Returns once the entry has been applied here, or never will be because another leader took over: the
    /// state shows which. After an error it is not in the log, unless the member has stopped.
    pub async fn append(&self, entry: Bytes) -> Result<(), ProposeError> {
        self.append_in_term(self.status().term, entry).await
    }

    /// Appends an entry as [`Member::append`] does, if this member leads in `term`. So no other leader can have written
    /// since the caller read the state in that term.
    pub async fn append_in_term(&self, term: u64, entry: Bytes) -> Result<(), ProposeError> {
        self.inner.writer.append(term, entry).await
    }

    /// Waits until the entry at `index` is applied here, at most for the time limit of a read. May be called on any runtime.
    pub async fn applied_up_to(&self, index: u64) -> Result<(), ReadBarrierError> {
        self.inner.reads.applied_up_to(index).await
    }

    /// Sets a check for entries that followers forward while this member leads. Commands that it refuses end with
    /// [`ProposeError::NoMemory`]; the others of the entry are sent again. To be called once, when the member has
    /// started.
    pub fn set_forward_check(&self, check: ForwardCheck) {
        self.inner.proposals.set_forward_check(check);
    }

    /// Sets the clock with which this member marks its entries while it leads. Without one, changes have no time. To be
    /// called once, when the member has started.
    pub fn set_wall_clock(&self, clock: WallClock) {
        self.inner.health.cluster_clock.start(&clock);
        self.inner.health.clocks.set_own(clock, self.inner.raft.now());
    }

    /// The clock that all members share. It needs [`Member::set_wall_clock`] on the first leader.
    pub fn cluster_clock(&self) -> ClusterClock {
        self.inner.health.cluster_clock.clone()
    }

    /// True if this member's wall clock is over a minute from those of the majority, or, just after a start without other
    /// voters, behind the whole history. As the leader it then gives changes no time.
    pub fn is_clock_skewed(&self) -> bool {
        let own = self.inner.health.clocks.own();
        own.and_then(|own| self.inner.health.clock_skew(own)).is_some()
    }

    /// Sets the callback that receives observations for metrics. It must return at once. To be called once, when
    /// the member has started.
    pub fn observe(&self, observer: impl Fn(Observation) + Send + Sync + 'static) {
        drop(self.inner.health.observers.general.set(Box::new(observer)));
    }

    /// Like [`Self::observe`], for the snapshots that this member receives.
    pub fn observe_saves(&self, observer: impl Fn(SnapshotSaved) + Send + Sync + 'static) {
        drop(self.inner.health.observers.saves.set(Box::new(observer)));
    }

    /// Waits until this member has applied every write that any member acknowledged before the call, so that a read of
    /// its state is linearizable. May be called on any runtime.
    pub async fn read_barrier(&self) -> Result<(), ReadBarrierError> {
        if self.inner.raft.sole_member.decides_alone() && !self.inner.raft.stop.is_stopped() {
            return Ok(());
        }
        self.inner.reads.barrier().await
    }

    /// The read barrier for a backup or a hash, which must also work without a quorum. If no quorum confirms the leader within
    /// `quorum_wait`, the member falls back to its own state; with zero, it asks no quorum. The time that the member needs to
    /// apply the writes does not count, so a member that only lags never falls back. May be called on any runtime.
    pub async fn recovery_barrier(
        &self,
        quorum_wait: Duration,
    ) -> Result<Freshness, ReadBarrierError> {
        let barrier = self.read_barrier_within(quorum_wait).await;
        // A member that has deleted its state to make space for a snapshot has nothing to fall back to.
        let has_state = !self.reader().store().is_discarded();
        match barrier {
            Ok(()) => Ok(Freshness::Linearizable),
            Err(ReadBarrierError::Timeout) if has_state => Ok(Freshness::MayBeStale),
            Err(error) => Err(error),
        }
    }

    async fn read_barrier_within(&self, quorum_wait: Duration) -> Result<(), ReadBarrierError> {
        if quorum_wait.is_zero() {
            return Err(ReadBarrierError::Timeout);
        }
        if self.inner.raft.sole_member.decides_alone() {
            return self.read_barrier().await;
        }
        let confirmed = E::timeout(quorum_wait, Box::pin(self.inner.reads.index())).await;
        let read = confirmed.map_err(|_| ReadBarrierError::Timeout)??;
        self.applied_up_to(read.index).await
    }

    /// Waits until this member has caught up with its cluster after its start, which means it has applied everything
    /// that was committed then. Its state must not be read before that. May be called on any runtime.
    pub async fn caught_up(&self) -> Result<(), ReadBarrierError> {
        self.inner.read_index.wait_until_caught_up().await
    }

    /// True if the member has caught up, so that [`Member::caught_up`] returns at once.
    pub fn has_caught_up(&self) -> bool {
        self.inner.read_index.has_caught_up()
    }

    /// True if the log has a change of users, roles or permissions that is not applied. It may have been acknowledged, so the
    /// auth state of [`Member::reader`] must grant nothing before a read barrier.
    pub fn has_unapplied_auth_change(&self) -> bool {
        self.inner.raft.auth_changes.has_any_from(self.inner.reads.first_unapplied())
    }

    /// Renews a lease. Returns the number of seconds it lives at least from now on, whoever leads, or 0 if there is no
    /// such lease. May be called on any runtime.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<i64, LeaseError> {
        self.inner.leases.keep_alive(id).await
    }

    /// Renews a lease without asking other members, as [`Member::keep_alive`] does where this member is alone in its
    /// cluster. None if the renewal has to wait.
    pub fn keep_alive_now(&self, id: LeaseId) -> Option<i64> {
        self.inner.leases.keep_alive_now(id)
    }

    /// The remaining time of a lease and its keys; none if there is no such lease. May be called on any runtime.
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Option<TimeToLive>, LeaseError> {
        self.inner.leases.time_to_live(id).await
    }

    /// All leases that are applied here; on the leader, in the order in which they expire. With a million leases this
    /// takes a while.
    pub fn leases(&self) -> Vec<LeaseId> {
        self.inner.leases.ids_by_remaining()
    }

    /// Makes a backup of the state as it is currently published. May be called on any runtime.
    pub async fn backup(&self, options: BackupOptions) -> Result<Backup, BackupError> {
        self.backup_of(None, options).await
    }

    /// Pins the state as it is currently published.
    pub async fn pin(&self) -> Result<machine::Pin, BackupError> {
        self.inner.backups.pin().await
    }

    /// Makes a backup of a pinned state, or of the current one.
    pub async fn backup_of(
        &self,
        pin: Option<machine::Pin>,
        options: BackupOptions,
    ) -> Result<Backup, BackupError> {
        let Components { raft, backups, .. } = &*self.inner;
        let cluster = raft.settings.cluster;
        backup::back_up::<E::Runtime>(backups, &raft.reader, &raft.stop, cluster, pin, options)
            .await
    }

    /// Ends backups that take up disk space; their readers get an error. True if there were any.
    pub fn abort_backups(&self) -> bool {
        self.inner.backups.abort_all()
    }

    /// True if the member is stopping or has stopped. Long operations should end then.
    pub fn is_stopped(&self) -> bool {
        self.inner.raft.stop.is_stopped()
    }

    /// Frees disk space that this member can spare while one of its disks has only `available_bytes` left; None: there
    /// is enough.
    pub async fn free_space(&self, available_bytes: Option<u64>) {
        self.inner.snapshots.free_space(available_bytes).await;
    }

    /// Shortens the log while a disk of this member nears its limit. Unlike [`Member::free_space`], this keeps the
    /// entries that followers still need.
    pub fn shorten_log(&self, available_bytes: u64) {
        self.inner.snapshots.shorten_log(available_bytes);
    }

    /// Removes the files of the log and the manifests that exist now. After a defragmentation of the store, no file then holds
    /// what its compaction has removed. Followers that lag behind need a snapshot afterwards.
    pub async fn erase_old_files(&self) -> Result<(), EraseError> {
        self.inner.snapshots.erase().await
    }

    /// The amount of snapshot data that this member has sent to others.
    pub fn snapshot_traffic(&self) -> SnapshotTraffic {
        *self.inner.snapshots.transfers.sent.lock()
    }

    /// Reports whether a disk of this member is full. A member with a full disk hands the leadership over, and does not
    /// count towards the majority with free space that writes need.
    pub fn set_disk_full(&self, is_full: bool) {
        self.inner.health.set_disk_full(is_full);
    }

    /// The members whose disk is full, as far as this one knows.
    pub fn full_disks(&self) -> BTreeSet<MemberId> {
        self.inner.health.full_members()
    }

    /// True while writes that add data are refused because no majority of the voters has free disk space.
    pub fn is_refusing_for_space(&self) -> bool {
        self.inner.health.full_disks.is_refusing()
    }

    /// True while this member takes no entries from its leader, for lack of disk space.
    pub fn is_stuck_for_space(&self) -> bool {
        self.inner.budget.is_stuck()
    }

    /// The time for which a request may wait for its outcome.
    pub fn request_timeout(&self) -> Duration {
        self.inner.raft.request_timeout()
    }

    /// The state machine, for reading.
    pub fn reader(&self) -> &MachineReader {
        &self.inner.raft.reader
    }

    /// The repairs of corrupt records, for reads that have met one.
    pub fn repairs(&self) -> &Repairs {
        &self.inner.repairs
    }

    /// Reads and verifies the manifests, and returns the errors. If one is corrupt, a new checkpoint is begun.
    pub async fn verify_manifests(&self) -> Vec<machine::CheckpointError> {
        let snapshots = &self.inner.snapshots;
        let checkpoints = snapshots.transfers.checkpoints.clone();
        let errors =
            snapshots.transfers.run(move || checkpoints.examine()).await.unwrap_or_default();
        if !errors.is_empty() {
            snapshots.applier.want_checkpoint();
        }
        errors
    }

    /// The counters and the state of the write-ahead log.
    pub fn log_stats(&self) -> WalStats {
        self.inner.raft.log.stats()
    }

    /// The counters of applied entries.
    pub fn apply_stats(&self) -> ApplyStats {
        self.inner.snapshots.applier.stats()
    }

    /// The number of this run of the member.
    pub fn incarnation(&self) -> Incarnation {
        self.inner.raft.incarnation
    }

    /// This member's view of the cluster and of its own log.
    pub fn status(&self) -> Status {
        let raft = &self.inner.raft;
        let leadership = raft.leadership.current();
        let applied_index = raft.reader.applied().map(|position| position.index);
        // Read after `applied_index`, so that it is not below it.
        let committed_index = raft.log.committed().map(|position| position.index);
        let committed_index = committed_index.max(applied_index);
        let last = raft.log_end();
        let id = raft.id;
        let members = raft.reader.members();
        let is_learner = members.iter().any(|member| member.id == id && member.is_learner);
        Status {
            id,
            cluster: raft.settings.cluster,
            incarnation: raft.incarnation,
            leader: leadership.leader,
            term: leadership.term,
            last_index: last.map(|position| position.index).max(committed_index),
            committed_index,
            applied_index,
            purged_index: raft.purged_index().min(applied_index),
            is_leader: leadership.leader == Some(id),
            is_learner,
        }
    }

    /// The last index that is synced to this member's own disks, either as an entry or as a state that covers it.
    pub fn durable_index(&self) -> Option<u64> {
        let log = &self.inner.raft.log;
        log.durable_index().max(log.purged().map(|purged| purged.index))
    }

    /// The voters of the newest membership that this member knows: one set, or two in a joint configuration. Each set
    /// needs a majority of its own. The witness is left out.
    pub fn voters(&self) -> Vec<BTreeSet<MemberId>> {
        let mut sets = self.inner.raft.voter_sets();
        sets.iter_mut().for_each(|voters| voters.retain(|id| *id != WITNESS));
        sets
    }

    /// True if this member has a location for a witness and the number of voters is even, but no witness votes.
    pub fn lacks_witness(&self) -> bool {
        let raft = &self.inner.raft;
        raft.settings.witness.is_some()
            && is_useful(raft.voters().len())
            && raft.witness_id().is_none()
    }

    /// This member's view of the witness. None if it has no location for one, and its cluster has none.
    pub fn witness(&self) -> Option<WitnessState> {
        self.inner.health.own_witness_state()
    }

    /// The other members that currently answer this one.
    pub fn reachable(&self) -> Vec<MemberId> {
        self.inner.health.reachable()
    }

    /// The last log index that another member is known to hold. Only the leader knows.
    pub fn matched(&self, id: MemberId) -> Option<u64> {
        self.inner.raft.matched(id).map(|position| position.index)
    }

    /// The last log index that another member is known to hold. A follower knows it from that member's own reports,
    /// several in an election timeout.
    pub fn held_by(&self, id: MemberId) -> Option<u64> {
        self.matched(id).or_else(|| self.inner.health.standings.held_by(id))
    }

    /// A channel that follows the current leader and term.
    pub fn watch_status(&self) -> watch::Receiver<Leadership> {
        self.inner.raft.leadership.watch()
    }

    /// The time since this member lost its last leader. None while it has one, and before the first.
    pub fn leaderless_time(&self) -> Option<Duration> {
        self.inner.raft.leadership.leaderless_time()
    }

    /// Serves one connection that a peer opened, until it closes. To be called on the runtime the member was started
    /// on.
    pub async fn serve(
        &self,
        channel: Channel,
        from: MemberId,
        tx: <E::Transport as Transport>::Tx,
        rx: <E::Transport as Transport>::Rx,
    ) {
        self.inner.peer_service().accept(channel, from, tx, rx).await;
    }

    /// The state of this member, and the reason why it waits instead of taking part in its cluster: it may be a copy, or
    /// its peers have continued without it. None if it does not wait.
    pub fn wait_reason(&self) -> Option<String> {
        self.inner.health.wait_reasons.describe(None)
    }

    /// Transfers the leadership to `to`, or to the voter whose log is most complete, and waits until another member
    /// leads. To be called on the runtime the member was started on.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), TransferError> {
        self.inner.elections.transfer(to).await
    }

    /// Releases the witness, unless this member has acknowledged an entry that the others lack. This member begins no hold afterwards.
    /// To be called in a shutdown as soon as the clients are gone, on the runtime the member was started on.
    pub async fn leave_witness(&self) {
        self.inner.raft.or_stopped(self.inner.changes.witness.prepare_stop()).await;
    }

    /// Asks the leader to transfer the leadership to this member; the status shows the result. To be called on the runtime
    /// the member was started on.
    pub async fn request_leadership(&self) {
        self.inner.elections.ask_to_lead().await;
    }

    /// True if any member has seen `id` with a log, false if none has, none if that is not known now. To be called on
    /// the runtime the member was started on.
    pub async fn has_seen_log(&self, id: MemberId) -> Option<bool> {
        self.inner.health.has_any_seen_log(id, self.inner.raft.election_timeout()).await
    }

    /// True if a start of `id` is recorded on this member's disk, so that `id` is refused here after a wipe.
    pub fn has_recorded_start(&self, id: MemberId) -> bool {
        self.inner.health.starts.is_saved(id)
    }

    /// The members of the cluster, for a member that joins it. To be called on the runtime the member was started on.
    pub async fn discovery_reply(&self) -> DiscoverReply {
        self.inner.changes.discovery_reply().await
    }

    /// Answers a member with autopilot that has no usable log. The caller has checked its proof. To be called on the runtime
    /// the member was started on.
    pub async fn answer_joining_member(&self, joining_member: JoiningMember) -> JoinReply {
        self.inner.pilot.answer(joining_member).await
    }

    /// True if `id` was removed and counts for no majority any more, so that its connections can be refused. Until then
    /// a removed member must still be let in.
    pub fn has_removed(&self, id: MemberId) -> bool {
        self.inner.raft.has_removed(id)
    }

    /// True if this member's vote counts, as far as it knows. A new voter may get it only after it has caught up.
    pub fn has_vote(&self) -> bool {
        self.inner.raft.has_vote(self.inner.raft.id)
    }

    /// True if this member has autopilot, and is a listed learner for which no vote is free.
    pub fn is_spare(&self) -> bool {
        self.inner.pilot.is_spare()
    }

    /// Changes the members of the cluster for `sender`, and returns them once the change is applied here and counts for the
    /// quorum. To be called on the runtime the member was started on.
    pub async fn change_members_for(
        &self,
        sender: Sender,
        change: MemberChange,
        rules: Reconfiguration,
    ) -> Result<Vec<machine::Member>, MemberChangeError> {
        self.inner.changes.change(sender, change, rules).await
    }

    /// Like [`Member::change_members_for`], for a change of the member's own, which needs no permission.
    pub async fn change_members(
        &self,
        change: MemberChange,
        rules: Reconfiguration,
    ) -> Result<Vec<machine::Member>, MemberChangeError> {
        self.change_members_for(Sender::Member, change, rules).await
    }

    /// Stops Raft, answers all waiting requests, and lets the workers finish. Does not transfer the leadership
    /// first. To be called on the runtime the member was started on.
    pub async fn shutdown(&self) {
        self.inner.shut_down().await;
    }

    /// Stops the member because of an error found outside of it, in a read of its state. The first error counts.
    pub fn fail(&self, error: FatalError) {
        self.inner.raft.stop.fail(error);
    }

    /// Resolves with the error that stopped the member, or that came up while it stopped. Never resolves while the
    /// member runs, or after a clean shutdown.
    pub fn fatal(&self) -> impl Future<Output = FatalError> + Send + 'static {
        let stop = self.inner.raft.stop.clone();
        async move { stop.wait_for_fatal().await }
    }
}
