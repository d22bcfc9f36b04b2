//! The loss of a whole cluster, and its replacement by empty members that restore by themselves.
//!
//! The empty members are a world of their own, and start while the old cluster still runs: for them it is behind a partition, and
//! they may be a test copy with production's flags. The old cluster may stop uploading and come back before it is lost for good.
//! Faults interrupt the restore. In the end the new cluster has to serve and to upload, and the operator does only what the
//! message of a waiting member asks for.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use kvorum_backup::{Current, Timelines};

use crate::machine_id::MachineId;
use crate::profile::Profile;
use crate::switches::{AutopilotSwitch, Switches};
use crate::workload::connection::ClientWorld;
use crate::world::disk_layout::DATA_DIR;
use crate::world::{World, nanos};

const LOOK: Duration = Duration::from_millis(50);

/// The number of heartbeats for which a restore watches the bucket.
const WATCHED_HEARTBEATS: u32 = 3;

/// The most restores that faults interrupt, and the most faults for each.
const INTERRUPTED_MAX: u64 = 2;
const FAULTS_MAX: u64 = 3;

/// The number of election timeouts for which a fault waits for the takeover of a restore that has begun.
const TAKEOVER_ELECTIONS: u32 = 4;

/// The number of watches, and of election timeouts, within which the new cluster has to serve.
const RECOVERY_WATCHES: u32 = 6;
const RECOVERY_ELECTIONS: u32 = 200;

impl World {
    /// Loses this cluster, and then each of its successors but the last.
    pub(super) async fn run_disasters(&self, count: u64) {
        // The flag stays in the unit files for all later restores.
        let cluster = self.state().backups.newest_claim.as_ref().map(|it| it.timeline.cluster);
        let named_cluster = cluster.filter(|_| self.random(2) == 0);
        let mut lost = self.clone();
        for _ in 0..count {
            let successor = self.empty_world(&lost);
            successor.state().backups.named_cluster = named_cluster;
            self.record_fault(
                "backups: disaster",
                format_args!("--backup-cluster {named_cluster:?}"),
            );
            successor.machines().into_iter().for_each(|id| successor.start(id));
            let deadline = self.now() + nanos(self.recovery_time());
            let faults = successor.interrupt_restores(deadline);
            join3(lost.die_slowly(), faults, successor.settle_ambiguity(&lost, deadline)).await;
            if !successor.await_service().await || !successor.await_saved().await {
                return;
            }
            if self.random(2) == 0 && !successor.lose_majority().await {
                return;
            }
            lost = successor;
        }
    }

    fn recovery_time(&self) -> Duration {
        RECOVERY_WATCHES * WATCHED_HEARTBEATS * self.heartbeat_interval()
            + RECOVERY_ELECTIONS * self.profile().election_timeout
    }

    /// Empty machines with autopilot and `--restore-from`, which report to this world.
    fn empty_world(&self, predecessor: &World) -> World {
        let member_count = [1, 3, 3, 3, 5][self.random(5) as usize];
        let voters = member_count as usize;
        let Switches { backups, disk_bytes, .. } = self.profile().switches;
        let autopilot =
            Some(AutopilotSwitch { voters, joining_count: 0, remove_after_elections: 20 });
        let switches =
            Switches { autopilot, restores: true, backups, disk_bytes, ..Switches::default() };
        let profile = self.profile().clone();
        let mut world = World::new(Profile {
            member_count,
            switches,
            auto_promote: false,
            patience: 1,
            ..profile
        });
        Arc::get_mut(&mut world.shared).expect("the world is new").parent = Some(self.clone());
        world.state().backups.bucket = self.bucket();
        world.state().backups.predecessor = Some(predecessor.clone());
        predecessor.state().backups.successor = Some(world.clone());
        world
    }

    /// Runs on for a while, may upload nothing for less or more than a restore wait, and is then lost.
    async fn die_slowly(&self) {
        let up_to_heartbeats = |count: u32| {
            Duration::from_nanos(self.random(nanos(count * self.heartbeat_interval())))
        };
        self.sleep(up_to_heartbeats(WATCHED_HEARTBEATS + 1)).await;
        if self.random(2) == 0 {
            let silence = up_to_heartbeats(WATCHED_HEARTBEATS + 1);
            self.cut_from_bucket(&self.machines(), silence);
            self.sleep(silence + up_to_heartbeats(1)).await;
        }
        self.record("all machines are lost");
        for id in self.machines() {
            self.kill(id);
            self.change_node(id, |node| node.is_switched_off = true);
        }
    }

    /// Names the right timeline whenever the members find the bucket ambiguous, as their message asks. The operator does that
    /// only once the old cluster is known to be gone.
    async fn settle_ambiguity(&self, lost: &World, deadline: u64) {
        while self.now() < deadline && !self.has_recovered() {
            self.sleep(LOOK).await;
            let is_gone = lost.machines().into_iter().all(|id| !lost.is_running(id));
            if !is_gone || !std::mem::take(&mut self.state().backups.is_ambiguous) {
                continue;
            }
            let timeline = self.expected_claim().expect("the lost cluster has uploaded").timeline;
            self.record_fault("backups: current timeline set", timeline);
            let location = self.calm_bucket();
            let timelines = Timelines::read(&location).expect("the bucket is calm");
            let record = timelines.record_for(Current::of(timeline), Some(timeline));
            timelines.replace_record(&location, &record).expect("the bucket is calm");
        }
    }

    /// True once the faults of the restore are over, and all members serve.
    fn has_recovered(&self) -> bool {
        let serves = |id| self.member(id).is_some_and(|member| !member.is_restoring());
        self.is_over() && self.machines().into_iter().all(serves)
    }

    async fn interrupt_restores(&self, deadline: u64) {
        for interrupted in 0..self.random(INTERRUPTED_MAX + 1) {
            let is_due = || self.state().backups.restore_count > interrupted || self.has_majority();
            while self.now() < deadline && !is_due() {
                self.sleep(LOOK).await;
            }
            if self.random(3) == 0 {
                self.wipe_learners_at_takeover().await;
            }
            for _ in 0..=self.random(FAULTS_MAX) {
                self.sleep(self.elections_up_to(2)).await;
                self.interrupt_restore().await;
            }
        }
        self.end();
    }

    /// Wipes the learners just before the leader promotes the first of them, so that it may give a vote to a member that is gone.
    /// That moment is too short for a fault at a random time.
    async fn wipe_learners_at_takeover(&self) {
        let count = self.state().backups.takeover_count;
        let deadline = self.now() + nanos(TAKEOVER_ELECTIONS * self.profile().election_timeout);
        while self.state().backups.takeover_count == count {
            if self.now() >= deadline {
                return;
            }
            self.sleep(LOOK / 10).await;
        }
        let Some(leader) = self.leader().filter(|_| !self.has_majority()) else { return };
        self.record_fault("backups: learners wiped at the takeover", leader);
        for id in self.machines().into_iter().filter(|id| *id != leader) {
            self.empty_disk(id);
            self.start(id);
        }
    }

    async fn interrupt_restore(&self) {
        let mut machines = self.machines();
        let kind = self.random(6);
        // Once a majority votes, the loss of some disks may be a loss of the quorum. The loss of all is another disaster.
        let is_wipe = kind == 0 || (kind <= 2 && !self.has_majority());
        if kind > 0 {
            machines.retain(|_| self.random(2) == 0);
        }
        let time = self.elections_up_to(3);
        self.record_fault(
            "backups: restore interrupted",
            format_args!("{machines:?}: {kind}, wiped: {is_wipe}"),
        );
        match kind {
            _ if is_wipe => machines.iter().for_each(|id| self.wipe_during_restore(*id)),
            4 => machines.iter().for_each(|id| self.set_halted(*id, true)),
            5 => self.cut_from_bucket(&machines, time),
            _ => machines.iter().for_each(|id| self.cut_power(*id)),
        }
        self.sleep(time).await;
        for id in self.machines() {
            self.set_halted(id, false);
            self.start(id);
        }
    }

    fn wipe_during_restore(&self, id: MachineId) {
        let member = self.member_id(id);
        self.state().backups.wiped_members.extend(member);
        self.empty_disk(id);
    }

    /// Wipes all members again if one waits for a member that was wiped before its URL was known. Nothing else ends that wait,
    /// and its message asks for it. False if there is no such wait.
    fn give_up_wiped_caller(&self) -> bool {
        let wiped = std::mem::take(&mut self.state().backups.wiped_members);
        let waits = |id: MachineId| {
            let file = self.on_disk(id, |disk| disk.contents(&Path::new(DATA_DIR).join("holders")));
            let file = file.and_then(Result::ok).unwrap_or_default();
            let lines = String::from_utf8_lossy(&file);
            lines.lines().any(|line| wiped.iter().any(|member| line.trim() == member.to_string()))
        };
        let machines = self.machines();
        if machines.iter().any(|id| self.member(*id).is_some())
            || !machines.iter().copied().any(waits)
        {
            return false;
        }
        self.record_fault("backups: all wiped again", format_args!("{machines:?}"));
        machines.iter().for_each(|id| self.empty_disk(*id));
        machines.iter().for_each(|id| self.start(*id));
        true
    }

    /// True if a leader has begun to give a majority its votes.
    fn has_majority(&self) -> bool {
        self.machines().into_iter().for_each(|id| self.see_log(id));
        self.known_voters().iter().any(|voters| 2 * voters.len() > self.machines().len())
    }

    /// Waits until all members are one cluster, and accept writes. False, and wrong, if they do not.
    async fn await_service(&self) -> bool {
        let mut deadline = self.now() + nanos(RECOVERY_ELECTIONS * self.profile().election_timeout);
        for id in self.machines() {
            let time_max = 4 * self.profile().election_timeout;
            while !self.has_recovered() || self.test_write(id, 0, time_max).await.is_err() {
                if self.now() >= deadline && self.give_up_wiped_caller() {
                    deadline = self.now() + nanos(self.recovery_time());
                } else if self.now() >= deadline {
                    self.record_error(format_args!("a restored cluster does not serve: {id}"));
                    return false;
                }
                self.sleep(LOOK).await;
            }
        }
        let cluster_of = |id: MachineId| self.member(id).map(|member| member.status().cluster);
        let clusters: Vec<_> = self.machines().into_iter().filter_map(cluster_of).collect();
        if clusters.iter().any(|cluster| *cluster != clusters[0]) {
            self.record_error(format_args!("a restore has made two clusters: {clusters:?}"));
        }
        self.write_anywhere().await;
        true
    }

    /// Forces the leader. That begins a timeline which the record lacks, and which no standing flag may pass over.
    async fn lose_majority(&self) -> bool {
        let Some((survivor, member)) = self.leader().and_then(|id| Some((id, self.member_id(id)?)))
        else {
            return true;
        };
        self.record_fault("backups: restored cluster forced", survivor);
        self.machines()
            .into_iter()
            .filter(|id| *id != survivor)
            .for_each(|id| self.destroy_machine(id));
        self.kill(survivor);
        self.force(survivor, member);
        self.await_service().await && self.await_saved().await
    }
}
