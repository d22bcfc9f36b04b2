//! The state machine's interface to Raft. Everything that may block runs on a worker, and is awaited.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use kvorum_machine::{CheckpointInfo, Checkpoints, Machine};
use kvorum_types::Position;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{OptionalSend, RaftSnapshotBuilder};

use super::sole_member::SoleMember;
use crate::environment::Runtime;
use crate::peers::messages::{
    Entry, LogId, Node, Payload, SnapshotMeta, StoredMembership, TypeConfig, log_id, membership,
};
use crate::storage::{ApplierHandle, SnapshotData};

/// The most entries, and about the most bytes of them, that are applied before they are published.
const GROUP_ENTRIES_MAX: usize = 512;
const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) type RaftSnapshot = Snapshot<CommittedLeaderId<u64>, u64, Node, SnapshotData>;

/// Raft's access to the applier and the checkpoints.
///
/// - A snapshot is always a durable checkpoint. The log may be purged up to its index, never up to the applied index.
/// - `applied` only advances, by entries and by snapshots.
pub(crate) struct StateMachine {
    applier: ApplierHandle,
    checkpoints: Checkpoints,
    voters: Arc<SoleMember>,
    /// The last applied entry, as reported to Raft.
    applied: Option<LogId>,
    membership: StoredMembership,
}

/// Builds snapshots for Raft, each from a durable checkpoint.
pub(crate) struct SnapshotBuilder {
    newest: Option<CheckpointInfo>,
}

impl StateMachine {
    pub(crate) fn new(
        applier: ApplierHandle,
        checkpoints: Checkpoints,
        voters: Arc<SoleMember>,
        machine: &Machine,
    ) -> io::Result<StateMachine> {
        let applied = machine.applied().map(log_id);
        let membership = stored_membership(machine.membership())?;
        Ok(StateMachine { applier, checkpoints, voters, applied, membership })
    }

    /// The newest checkpoint of the applied state. A checkpoint that was received and is not installed may be ahead of
    /// that.
    fn newest(&self) -> Option<CheckpointInfo> {
        let applied = self.applied.map(|applied| applied.index);
        let mut checkpoints = self.checkpoints.newest_first().into_iter();
        checkpoints.find(|info| Some(info.position.index) <= applied)
    }

    /// Refuses a position that does not come after the applied one, by term and by index. Only another history has one.
    fn check_order(&self, next: LogId) -> io::Result<()> {
        match self.applied.filter(|applied| *applied >= next || applied.index >= next.index) {
            Some(applied) => Err(io::Error::other(format!("{next} does not follow {applied}"))),
            None => Ok(()),
        }
    }

    async fn apply_group(&mut self, group: &mut Group) -> io::Result<()> {
        let Group { entries, responders, .. } = std::mem::take(group);
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
        self.check_order(last)?;
        for entry in &entries {
            if let Payload::Membership(membership) = &entry.payload {
                let membership = crate::peers::messages::Membership::clone(membership);
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
        self.applier.apply(entries).await?;
        self.applied = Some(last);
        for respond in responders {
            respond();
        }
        Ok(())
    }
}

fn stored_membership(membership: Option<(Position, Bytes)>) -> io::Result<StoredMembership> {
    let Some((position, bytes)) = membership else { return Ok(StoredMembership::default()) };
    let membership = membership::decode(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(StoredMembership::new(Some(log_id(position)), membership))
}

/// Raft's description of a checkpoint.
pub(crate) fn snapshot_meta(
    position: Position,
    membership: Option<(Position, Bytes)>,
) -> io::Result<SnapshotMeta> {
    Ok(SnapshotMeta {
        last_log_id: Some(log_id(position)),
        last_membership: stored_membership(membership)?,
    })
}

fn own_snapshot(info: CheckpointInfo) -> io::Result<RaftSnapshot> {
    let meta = snapshot_meta(info.position, info.membership.clone())?;
    Ok(Snapshot { meta, snapshot: SnapshotData::Own(info) })
}

/// Entries that are applied together.
#[derive(Default)]
struct Group {
    entries: Vec<Entry>,
    responders: Vec<Box<dyn FnOnce() + Send>>,
    bytes: usize,
}

impl Group {
    fn push<R: Runtime>(&mut self, entry: Entry, responder: Option<ApplyResponder<TypeConfig<R>>>) {
        if let Payload::Commands(proposal) = &entry.payload {
            self.bytes += proposal.entry.len();
        }
        self.entries.push(entry);
        if let Some(responder) = responder {
            self.responders.push(Box::new(move || responder.send(())));
        }
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= GROUP_ENTRIES_MAX || self.bytes >= GROUP_BYTES_MAX
    }
}

impl<R: Runtime> RaftStateMachine<TypeConfig<R>> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig<R>>>> + Unpin + OptionalSend,
    {
        let mut group = Group::default();
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            group.push(entry, responder);
            if group.is_full() {
                self.apply_group(&mut group).await?;
            }
        }
        self.apply_group(&mut group).await
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder> {
        self.newest().map(|newest| SnapshotBuilder { newest: Some(newest) })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { newest: self.newest() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let SnapshotData::Received(checkpoint) = snapshot else {
            return Err(io::Error::other("cannot install this member's own checkpoint"));
        };
        if meta.last_log_id != Some(log_id(checkpoint.position())) {
            return Err(io::Error::other("the snapshot differs from the announced one"));
        }
        self.check_order(log_id(checkpoint.position()))?;
        self.voters.log_replaced();
        self.applier.install(checkpoint).await?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        self.newest().map(own_snapshot).transpose()
    }
}

impl<R: Runtime> RaftSnapshotBuilder<TypeConfig<R>> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let none = || io::Error::other("there is no checkpoint");
        own_snapshot(self.newest.take().ok_or_else(none)?)
    }
}
