//! A member's machine: its disk, its clock, and the member's current run.

use std::mem;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_backup::FreeSpace;
use kvorum_checkers::history::ClockJump;
use kvorum_consensus::Lobby;
use kvorum_disk::{FaultyDisk, Op};
use kvorum_types::{MemberId, Position};
use tokio::sync::watch;

use super::corrupt_files::CorruptFiles;
use super::disk_layout::{WAL_DIR, other_wal_dir};
use super::rot::Rot;
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::profile::Profile;
use crate::runtime::{GroupId, scheduler};
use crate::workload::connection::{ClientWorld, MemberConnection};

/// The capacity of a healthy disk. A smaller one means that a fault filled the disk.
pub(super) const LARGE_DISK_BYTES: u64 = 1 << 40;

/// A machine.
pub(super) struct Node {
    pub id: MachineId,
    /// The machine whose name its member has: itself, or the original of a copy.
    pub name: MachineId,
    /// The machine runs a copy beside the cluster, and is no part of it.
    pub is_apart: bool,
    /// The next start has `--force-new-cluster`.
    pub is_forced: bool,
    /// The member starts with `--initial-cluster-state existing`.
    pub must_join: bool,
    /// The disk is an empty directory in place of the member's volume.
    pub is_unmounted: bool,
    /// The directory of the log.
    pub wal_dir: &'static Path,
    /// `--wal-dir` names another directory.
    pub has_wrong_wal_dir: bool,
    /// The last entry that a reverted disk has in common with the history that it was taken from.
    pub shares_up_to: Option<Position>,
    /// The address of its peer port.
    pub url: String,
    /// The address that its flags name in place of `url`: a clone keeps that of its original.
    pub claimed_url: Option<String>,
    /// The id of its member. With autopilot it is that of the last start on this disk, and None before the first.
    pub member_id: Option<MemberId>,
    /// The members that it was given at its bootstrap or when it joined.
    pub first_members: Vec<MemberId>,
    /// The peer URLs in the `--initial-cluster` of its current run, with autopilot.
    pub listed_urls: Vec<String>,
    /// The newest entry that the disk was seen with.
    pub held: Option<Position>,
    /// Set if the member was started to bootstrap a cluster although one existed: the last entry applied in that one.
    pub bootstraps_beside: Option<Position>,
    /// The member has moved, and its new address is not listed yet.
    pub has_moved: bool,
    /// The disk is stale, and the member has not caught up with this index since.
    pub forgot_up_to: Option<u64>,
    /// The member was given an id that another disk has had, and has not been admitted under it.
    pub has_borrowed_id: bool,
    /// The id of the member on the volume that is not mounted.
    pub hidden_id: Option<MemberId>,
    /// Answers on the peer port while a member with autopilot looks for its cluster.
    pub lobby: Option<Arc<Lobby>>,
    /// An initial member is told to join, or an added one to bootstrap.
    pub has_wrong_flags: bool,
    /// The directory was wiped, so the member has to be refused.
    pub is_wiped: bool,
    /// The operator works on the machine, and nothing starts the member.
    pub is_switched_off: bool,
    /// The machine can open no connection.
    pub is_unplugged: bool,
    /// The world's time until which a fault breaks the machine's connections again and again.
    pub resets_until: u64,
    pub is_halted: bool,
    /// The group of the current or last run.
    pub group: GroupId,
    pub disk: FaultyDisk,
    /// The result of the member's last check of a small disk.
    pub free_space: Option<FreeSpace>,
    /// The world's time at which an outage of the backups' bucket ends for this machine.
    pub reaches_bucket_from: u64,
    /// True if the member runs or is about to.
    pub is_up: bool,
    pub member: Option<SimMember>,
    pub connection: Option<MemberConnection>,
    pub closed: watch::Sender<bool>,
    /// A fault was planned on the disk of this run, which may stop the member or keep it from starting.
    pub may_fail: bool,
    /// Corruption in the middle of the log.
    pub rot: Option<Rot>,
    /// Segments or manifests are corrupt, or are about to be.
    pub is_corrupt: bool,
    /// The files that such a fault has changed.
    pub corrupt_files: CorruptFiles,
    /// The member has stopped for a corrupt record that its peers have compacted.
    pub has_lost_record: bool,
    /// The disk was reverted, so the member has to stop once its peers have told it.
    pub is_put_back: bool,
    /// The time by which the clock jumped ahead, in nanoseconds.
    pub leapt: Arc<AtomicU64>,
    pub rate: u64,
    /// The machine has lost its power, so the clock starts anew with the next run.
    pub is_rebooted: bool,
    /// The added delay of each worker step, in nanoseconds.
    pub slow: Arc<AtomicU64>,
}

impl Node {
    pub fn new(id: MachineId, profile: &Profile) -> Node {
        Node {
            id,
            name: id,
            is_apart: false,
            is_forced: false,
            must_join: false,
            is_unmounted: false,
            wal_dir: Path::new(WAL_DIR),
            has_wrong_wal_dir: false,
            shares_up_to: None,
            url: first_url(id),
            claimed_url: None,
            member_id: profile.switches.autopilot.is_none().then(|| id.assigned_member()),
            first_members: Vec::new(),
            listed_urls: Vec::new(),
            held: None,
            bootstraps_beside: None,
            has_moved: false,
            forgot_up_to: None,
            has_borrowed_id: false,
            hidden_id: None,
            lobby: None,
            has_wrong_flags: false,
            is_wiped: false,
            is_switched_off: false,
            is_unplugged: false,
            resets_until: 0,
            is_halted: false,
            group: scheduler::new_group(),
            disk: FaultyDisk::new(),
            free_space: None,
            reaches_bucket_from: 0,
            is_up: false,
            member: None,
            connection: None,
            closed: watch::Sender::new(false),
            may_fail: false,
            rot: None,
            is_corrupt: false,
            corrupt_files: CorruptFiles::default(),
            has_lost_record: false,
            is_put_back: false,
            leapt: Arc::default(),
            rate: 1000,
            is_rebooted: false,
            slow: Arc::default(),
        }
    }

    /// True if the member runs or starts, and need not be refused.
    pub fn takes_part(&self) -> bool {
        self.is_up && !self.is_halted && !self.is_wiped && !self.has_wrong_wal_dir
    }

    /// True if nothing on the machine keeps the member from working.
    pub fn is_healthy(&self) -> bool {
        let is_slow = self.slow.load(Ordering::Relaxed) > 0;
        let has_corruption = self.rot.is_some() || self.is_corrupt;
        !(self.may_fail || has_corruption || self.has_wrong_flags || self.has_moved || is_slow)
    }

    /// The address that `--initial-advertise-peer-urls` names.
    pub fn advertised_urls(&self) -> Vec<String> {
        vec![self.claimed_url.as_ref().unwrap_or(&self.url).clone()]
    }

    /// The directory that `--wal-dir` names.
    pub fn configured_wal_dir(&self) -> &'static Path {
        if self.has_wrong_wal_dir { other_wal_dir(self.wal_dir) } else { self.wal_dir }
    }

    /// True if a fault is at work on the data of this machine, so that no other may begin.
    pub fn is_under_fault(&self) -> bool {
        self.rot.is_some()
            || self.is_corrupt
            || self.is_switched_off
            || self.is_unmounted
            || self.has_wrong_wal_dir
    }

    /// The id of the member, if the disk has everything that it has voted for and acknowledged under that id.
    pub fn current_id(&self) -> Option<MemberId> {
        let has_lost = self.is_wiped || self.has_lost_record || self.forgot_up_to.is_some();
        self.own_id().filter(|_| !has_lost && self.rot.is_none())
    }

    /// The id of the member, unless its peers may refuse it for the log that another disk has had.
    pub fn own_id(&self) -> Option<MemberId> {
        self.member_id.filter(|_| !self.has_borrowed_id)
    }
}

/// The address of a machine that has not moved.
pub(super) fn first_url(id: MachineId) -> String {
    format!("http://{id}:2380")
}

impl World {
    /// Starts a stopped member with the data on its disk.
    pub fn start(&self, id: MachineId) {
        let mut state = self.state();
        let is_stopped = |node: &&mut Node| !node.is_up && !node.is_switched_off;
        let Some(node) = state.nodes.get_mut(&id).filter(is_stopped) else { return };
        (node.is_up, node.is_halted) = (true, false);
        // The machine's clock continues between two processes.
        let shown = if mem::take(&mut node.is_rebooted) {
            node.leapt = Arc::default();
            Duration::ZERO
        } else {
            scheduler::shown(node.group)
        };
        node.group = scheduler::new_group();
        scheduler::set_clock(node.group, shown, node.rate);
        node.closed = watch::Sender::new(false);
        self.shrink_disk(node);
        node.disk.set_hook(record_op);
        node.rot = node.rot.take().filter(|rot| rot.is_on(&node.disk));
        if node.is_corrupt {
            node.corrupt_files.forget_deleted(&node.disk);
        }
        let group = node.group;
        drop(state);
        self.record(format_args!("{id} starts"));
        let world = self.clone();
        let starting = async move { world.run_member(id).await };
        scheduler::spawn_in(group, starting.boxed());
    }

    pub(super) fn may_fail(&self, id: MachineId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.may_fail)
    }

    /// Ends the run of a member as SIGKILL does: written data stays.
    pub fn kill(&self, id: MachineId) {
        self.see_log(id);
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        // Dropping the tasks of the run must not touch the data on the disk.
        node.disk = node.disk.fork();
        // The fork has no planned faults, but a full disk stays full.
        let disk_bytes = node.disk_bytes();
        node.may_fail =
            disk_bytes < LARGE_DISK_BYTES && Some(disk_bytes) != self.profile().switches.disk_bytes;
        node.is_up = false;
        node.lobby = None;
        let (group, member, connection) = (node.group, node.member.take(), node.connection.take());
        node.closed.send_replace(true);
        drop(state);
        scheduler::end(group);
        drop((member, connection));
    }

    /// Ends the run of a member as a loss of power does: unsynced data is lost, torn or kept.
    pub fn cut_power(&self, id: MachineId) {
        self.kill(id);
        let seed = self.random(u64::MAX);
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.disk.power_loss(seed);
        node.is_rebooted = true;
    }

    /// Reverts the disk of a stopped member to an earlier state.
    pub fn give_old_disk(&self, id: MachineId, copy: FaultyDisk) {
        let applied = self.state().logs.applied_index();
        if let Some(node) = self.state().nodes.get_mut(&id) {
            // The copy may have been taken while a fault filled the disk.
            copy.set_capacity(None);
            node.disk = copy;
            node.is_put_back = true;
            node.forgot_up_to = Some(applied);
        }
    }

    pub(super) fn change_node(&self, id: MachineId, change: impl FnOnce(&mut Node)) {
        self.state().nodes.get_mut(&id).map(change);
    }

    /// The directory of a member's log.
    pub(super) fn wal_dir(&self, id: MachineId) -> &'static Path {
        self.state().nodes.get(&id).map_or(Path::new(WAL_DIR), |node| node.wal_dir)
    }

    /// The directory that `--wal-dir` names on a machine.
    pub(super) fn configured_wal_dir(&self, id: MachineId) -> &'static Path {
        self.state().nodes.get(&id).map_or(Path::new(WAL_DIR), Node::configured_wal_dir)
    }

    /// True if the member on a machine has voted or taken an entry.
    pub(super) fn has_log(&self, id: MachineId) -> bool {
        self.node_is(id, |node| {
            matches!(kvorum_wal::is_unused(&node.disk.fork(), node.wal_dir), Ok(false))
        })
    }

    /// The machine whose name and flags a machine has.
    pub(super) fn name_of(&self, id: MachineId) -> MachineId {
        self.state().nodes.get(&id).map_or(id, |node| node.name)
    }

    /// True if a machine exists and `test` holds for it.
    pub(super) fn node_is(&self, id: MachineId, test: impl FnOnce(&Node) -> bool) -> bool {
        self.state().nodes.get(&id).is_some_and(test)
    }

    /// True if a member runs, or is about to.
    pub fn is_running(&self, id: MachineId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.is_up)
    }

    /// Plans a fault on a member's disk. From now on the disk excuses a stop of the member.
    pub fn plan_on_disk(&self, id: MachineId, plan: impl FnOnce(&FaultyDisk)) {
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.may_fail = true;
        plan(&node.disk);
    }

    /// Reads a member's disk, or changes something that a healthy member has to tolerate.
    pub fn on_disk<T>(&self, id: MachineId, look: impl FnOnce(&FaultyDisk) -> T) -> Option<T> {
        let state = self.state();
        // A fault may end while the volume has no pod.
        state.nodes.get(&id).or(state.statefulset.volumes.get(&id)).map(|node| look(&node.disk))
    }

    /// Halts or resumes a machine.
    pub fn set_halted(&self, id: MachineId, is_halted: bool) {
        let Some(group) = self.state().nodes.get(&id).map(|node| node.group) else { return };
        self.change_node(id, |node| node.is_halted = is_halted);
        if is_halted { scheduler::halt(group) } else { scheduler::resume(group) }
    }

    /// Sets the rate of a machine's clock, in thousandths.
    pub fn set_rate(&self, id: MachineId, rate: u64) {
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.rate = rate;
        scheduler::set_rate(node.group, rate);
    }

    /// Adds a delay of up to `time` to each worker step.
    pub fn set_slow(&self, id: MachineId, time: Duration) {
        if let Some(node) = self.state().nodes.get(&id) {
            node.slow.store(super::nanos(time), Ordering::Relaxed);
        }
    }

    /// Records that a machine's connections will break again and again for this time, so that the doctor may blame it.
    pub fn expect_resets(&self, id: MachineId, time: Duration) {
        let until = self.now() + super::nanos(time);
        if let Some(node) = self.state().nodes.get_mut(&id) {
            node.resets_until = node.resets_until.max(until);
        }
    }

    /// Lets the clock of a machine jump ahead, as after a suspension.
    pub fn leap(&self, id: MachineId, by: Duration) {
        let (at, by) = (self.now(), super::nanos(by));
        let mut state = self.state();
        if let Some(node) = state.nodes.get(&id) {
            node.leapt.fetch_add(by, Ordering::Relaxed);
            state.leaps.push(ClockJump { at, by });
        }
    }
}

/// Adds a disk operation to the hash of events. The world may be locked now, so it is not used.
fn record_op(op: &Op) {
    scheduler::record(&[op.kind as u8]);
    scheduler::record(op.path.as_os_str().as_encoded_bytes());
    scheduler::record(&op.offset.to_le_bytes());
    scheduler::record(&op.bytes.to_le_bytes());
}
