//! Observes members from outside, between two turns of their tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_checkers::cluster::{Observation, Sighting};
use kvorum_checkers::history::Moment;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{CheckpointError, LogEvidence, LogExtent, MachineReader, RejectedState};
use kvorum_mvcc::{Read, StoreReader};
use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer;
use kvorum_types::{MemberId, Position};
use kvorum_wal::Recovered;
use kvorum_witness::WitnessId;

use super::disk_layout::{DATA_DIR, checkpoints};
use super::node::Node;
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::workload::connection::{ClientWorld, MemberConnection};

/// The interval at which members are observed.
const LOOK: Duration = Duration::from_millis(250);

/// One observation in this many hashes a member's whole state.
const LOOKS_A_HASH: u64 = 8;

/// The last observations of all logs.
#[derive(Debug, Default)]
pub(super) struct Logs {
    /// The newest entry that any member has applied.
    pub applied: Option<Position>,
    /// The members whose removal any member has applied.
    pub removed: Arc<BTreeSet<MemberId>>,
    /// The members whose data was destroyed or given up.
    pub gone: BTreeSet<MemberId>,
    /// The durable index of each member's log.
    pub durable: BTreeMap<MemberId, u64>,
    /// The voters that each member knows.
    pub voters: BTreeMap<MemberId, Vec<BTreeSet<MemberId>>>,
    /// The witness that votes beside them.
    pub witnesses: BTreeMap<MemberId, WitnessId>,
}

impl Logs {
    /// The newest index that any member has applied; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index)
    }
}

impl World {
    /// Called after each step of a member's worker. An entry that is applied for the first time anywhere must be
    /// durable on a quorum by now.
    pub(super) fn after_step(&self, id: MachineId) {
        self.check_witness(id);
        if self.node_is(id, |node| node.is_apart) {
            return;
        }
        self.check_bootstrap(id);
        self.check_tolerance(id);
        let Some((index, revision)) = self.newly_applied(id) else { return };
        for other in self.machines() {
            self.see_log(other);
        }
        self.see_witness();
        self.record_observation(id, Observation::Applied { index, revision });
    }

    fn newly_applied(&self, id: MachineId) -> Option<(u64, i64)> {
        let mut state = self.state();
        let connection = state.nodes.get(&id)?.connection.as_ref()?;
        let applied = connection.reader.applied()?;
        let (revision, removed) =
            (connection.reader.store().revision(), connection.reader.removed());
        if applied.index <= state.logs.applied_index() {
            return None;
        }
        state.logs.applied = Some(applied);
        state.logs.removed = removed;
        Some((applied.index, revision))
    }

    /// Records a running member's durable index and the voters that it knows, if they have changed.
    pub(super) fn see_log(&self, id: MachineId) {
        let Some((member, member_id)) = self.member(id).zip(self.checked_id(id)) else { return };
        let (durable, voters) = (member.durable_index(), member.voters());
        self.change_node(id, |node| {
            node.held = node.held.max(member.reader().applied());
            node.forgot_up_to.take_if(|index| member.has_caught_up() && durable >= Some(*index));
            node.has_borrowed_id &= !member.has_caught_up();
        });
        if member.has_vote() {
            self.state().answered.record_vote(member_id);
        }
        let witness = member.witness().filter(|it| it.has_vote).map(|it| WitnessId(it.id));
        let news = {
            let logs = &mut self.state().logs;
            let is_durable_news = logs.durable.get(&member_id).copied() != durable;
            logs.durable.extend(durable.map(|index| (member_id, index)));
            let is_witness_news = logs.witnesses.remove(&member_id) != witness;
            logs.witnesses.extend(witness.map(|witness| (member_id, witness)));
            let is_voters_news = is_witness_news || logs.voters.get(&member_id) != Some(&voters);
            if is_voters_news {
                logs.voters.insert(member_id, voters.clone());
            }
            (durable.filter(|_| is_durable_news), is_voters_news.then_some(voters))
        };
        if let Some(index) = news.0 {
            self.record_observation(id, Observation::Durable { index });
        }
        if let Some(voters) = news.1 {
            let number = |config: BTreeSet<MemberId>| {
                config.into_iter().chain(witness.map(|_| WITNESS)).map(|id| id.0).collect()
            };
            self.record_observation(
                id,
                Observation::Voters(voters.into_iter().map(number).collect()),
            );
        }
    }

    /// The voter configurations known to members whose machines exist.
    pub(super) fn known_voters(&self) -> Vec<BTreeSet<MemberId>> {
        let state = self.state();
        let known = state.own_nodes().filter_map(|node| state.logs.voters.get(&node.member_id?));
        known.flatten().cloned().collect()
    }

    /// Checks that the log up to the member's durable index would survive a loss of power at this moment.
    fn check_durable(&self, id: MachineId, member: &SimMember) {
        let Some(durable) = member.durable_index() else { return };
        let Some((recovered, checkpoint)) = self.left_without_power(id) else { return };
        // Recovery must have wiped the torn end: whole records in it would seem to follow the next writes.
        if let Some(torn) = recovered.torn {
            self.record_error(format_args!("{id} runs on a log with a torn end: {torn:?}"));
        }
        // After a snapshot the log is dropped before the durable index says so; the checkpoint replaces it.
        let last = recovered.last.max(recovered.purged).map(|last| last.index).max(checkpoint);
        if last < Some(durable) {
            self.record_error(format_args!(
                "{id} calls its log durable: up to {durable}, but would recover only up to {last:?}"
            ));
        }
    }

    /// Checks that a manifest calls its entry synced only if it is: a start refuses a log that ends before that entry.
    pub(super) fn check_manifest(&self, id: MachineId) {
        let Some(member) = self.member(id) else { return };
        let durable = member.durable_index();
        if member.reader().applied().map(|applied| applied.index) <= durable {
            return;
        }
        // A halted disk returns errors, but its copy does not.
        let read =
            |disk: &FaultyDisk| LogEvidence::read(&disk.fork(), Path::new(DATA_DIR), &[]).ok();
        let synced = self.on_disk(id, read).flatten().and_then(|evidence| evidence.synced_index());
        if synced > durable {
            self.record_error(format_args!(
                "{id} has a manifest that is ahead of its log: at {synced:?}, durable up to {durable:?}"
            ));
        }
    }

    /// Checks that the segments of a member's newest manifest would survive a loss of power at this moment.
    fn check_segments(&self, id: MachineId) {
        let Some(disk) = self.on_disk(id, FaultyDisk::fork) else { return };
        disk.power_loss_taking_all();
        let (dir, options) = (Path::new(DATA_DIR), self.profile().mvcc.clone());
        let opened = kvorum_machine::open(Arc::new(disk), dir, options, LogExtent::default());
        let is_of_segment = |why: &RejectedState| !matches!(why.0, CheckpointError::Corrupt { .. });
        let found = opened.map(|opened| {
            let damaged_count = opened.machine.reader().store().corrupt_segment_count();
            (damaged_count, opened.refused.into_iter().find(is_of_segment))
        });
        if !matches!(found, Ok((0, None))) {
            self.record_error(format_args!("{id} would not open its segments: {found:?}"));
        }
    }

    /// Checks that segments are corrupt only after a fault, and counts the signs of the store's background work.
    fn look_at_store(&self, id: MachineId, store: &StoreReader) {
        // A record that cannot be read counts as corrupt. Regression, seed 25: the disk had lost its power.
        if store.corrupt_segment_count() > 0 && !self.is_corrupt(id) && !self.may_fail(id) {
            self.record_error(format_args!("{id} has a damaged segment without a fault"));
        }
        let sizes = store.sizes();
        let signs = [
            ("seen: replaced segments", store.retired_bytes() > 0),
            ("seen: dropped tombstones", store.view().deletions_after() > 0),
            (
                "seen: compressed segments",
                2 * (sizes.disk_bytes + sizes.tail_bytes) < sizes.stored_bytes,
            ),
        ];
        signs.iter().filter(|(_, is_seen)| *is_seen).for_each(|(sign, _)| self.count_fault(sign));
    }

    /// Counts the signs of the features that a seed switches on.
    fn look_at_features(&self, reader: &MachineReader) {
        let signs = [
            ("seen: observers", reader.members().iter().any(|member| member.is_observer)),
            ("seen: quotas", !reader.quotas().is_empty()),
            ("seen: users", reader.auth().is_enabled()),
        ];
        signs.iter().filter(|(_, is_seen)| *is_seen).for_each(|(sign, _)| self.count_fault(sign));
    }

    /// Checks that a vote which a member gives would survive a loss of power at this moment; otherwise the member could
    /// vote twice. A leader of the same term may have replaced it, because no other candidate gets a vote then.
    pub(super) fn check_vote(&self, id: MachineId, given: &peer::Vote) {
        if self.may_lose(id) {
            return;
        }
        let Some((recovered, _)) = self.left_without_power(id) else { return };
        let kept = recovered.vote.unwrap_or_default();
        let is_it = kept.term == given.term && kept.candidate == Some(MemberId(given.candidate));
        let is_led = kept.term == given.term && kept.committed;
        if !is_it && !is_led && kept.term <= given.term {
            self.record_error(format_args!(
                "{id} gives its vote: {given:?}, but would recover {kept:?}"
            ));
        }
    }

    /// The log that a member would recover after a loss of power now, and its newest checkpoint.
    fn left_without_power(&self, id: MachineId) -> Option<(Recovered, Option<u64>)> {
        let disk = self.on_disk(id, FaultyDisk::fork)?;
        disk.power_loss_taking_all();
        disk.set_capacity(None);
        let checkpoint = checkpoints(&disk).last().copied();
        let (dir, options) = (self.wal_dir(id), self.profile().wal.clone());
        let status = self.member(id)?.status();
        let opened = kvorum_wal::open(Arc::new(disk), dir, status.cluster, status.id, options);
        match opened {
            Ok(wal) => Some((wal.recovered, checkpoint)),
            Err(error) => {
                self.record_error(format_args!("{id} would not open its log: {error}"));
                None
            }
        }
    }

    /// True if a fault of its disk excuses lost data.
    fn may_lose(&self, id: MachineId) -> bool {
        let may_lose = |node: &Node| node.may_fail || node.rot.is_some();
        self.state().nodes.get(&id).is_some_and(may_lose)
    }

    /// The size of a member's log on its disk, in bytes.
    pub fn log_bytes(&self, id: MachineId) -> u64 {
        let dir = self.wal_dir(id);
        let size_of = |disk: &FaultyDisk, name: &String| {
            disk.contents(&dir.join(name)).map_or(0, |bytes| bytes.len() as u64)
        };
        let sizes = |disk: &FaultyDisk| {
            disk.list(dir).unwrap_or_default().iter().map(|name| size_of(disk, name)).sum()
        };
        self.on_disk(id, sizes).unwrap_or_default()
    }

    /// Observes all members periodically from now on.
    pub fn look_on(&self) {
        let world = self.clone();
        let looking = async move {
            for look in 0_u64.. {
                world.sleep(LOOK).await;
                world.see_faults();
                for id in world.machines() {
                    let Some(connection) = world.connection(id) else { continue };
                    world.look_at(id, &connection, look % LOOKS_A_HASH == 0);
                    if look % LOOKS_A_HASH == id.0 % LOOKS_A_HASH {
                        world.look_at_disk(id);
                    }
                }
            }
        };
        self.spawn(looking.boxed());
    }

    fn look_at_disk(&self, id: MachineId) {
        if let Some(member) = self.member(id).filter(|_| !self.may_lose(id)) {
            self.check_durable(id, &member);
            if !self.is_corrupt(id) {
                self.check_segments(id);
            }
        }
    }

    fn look_at(&self, id: MachineId, connection: &MemberConnection, with_hash: bool) {
        let store = connection.reader.store();
        self.see_log(id);
        self.see_address(id);
        if let Some(applied) = connection.reader.applied() {
            let (index, revision) = (applied.index, store.revision());
            self.record_observation(id, Observation::Applied { index, revision });
        }
        if !with_hash {
            return;
        }
        self.look_at_store(id, store);
        self.look_at_features(&connection.reader);
        let view = store.view();
        if let Ok(found) = view.hash(0) {
            let (revision, compact_revision) = (view.revision(), view.compact_revision());
            self.record_observation(
                id,
                Observation::Hashed { revision, compact_revision, hash: found.hash.into() },
            );
        }
    }

    /// Records an observation of the member on a machine.
    pub(super) fn record_observation(&self, id: MachineId, what: Observation) {
        if let Some(member) = self.checked_id(id) {
            self.record_sighting(member, what);
        }
    }

    /// The id of the member on a machine, unless that is apart.
    fn checked_id(&self, id: MachineId) -> Option<MemberId> {
        self.state().nodes.get(&id).filter(|node| !node.is_apart)?.member_id
    }

    /// Records that no machine has a member's data any more.
    pub(super) fn record_gone(&self, id: MemberId) {
        self.state().logs.voters.remove(&id);
        self.state().logs.gone.insert(id);
        self.record_sighting(id, Observation::Removed);
    }

    /// True if the data of a member is gone, or on a volume that is not mounted.
    pub(super) fn is_gone_or_hidden(&self, id: MemberId) -> bool {
        let state = self.state();
        state.logs.gone.contains(&id) || state.own_nodes().any(|node| node.hidden_id == Some(id))
    }

    pub(super) fn record_sighting(&self, id: MemberId, what: Observation) {
        let at = self.now();
        let mut state = self.state();
        let place = u64::try_from(state.sightings.len()).unwrap_or(u64::MAX);
        state.sightings.push(Sighting { at: Moment { at, place }, member: id.0, what });
    }
}
