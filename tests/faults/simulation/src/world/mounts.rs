//! Starts that do not find their data: a volume is not mounted yet, or `--wal-dir` names another place.

use std::mem;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_disk::{Disk, FaultyDisk};

use super::World;
use super::disk_layout::other_wal_dir;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The longest time until the operator notices, in election timeouts.
const UNNOTICED_ELECTIONS: u64 = 6;

impl World {
    /// Starts these machines on empty directories, and later on their volumes. Several have `--initial-cluster-state
    /// existing`, as the docs advise: without it they may rightly bootstrap a cluster.
    pub async fn forget_mounts(&self, ids: Vec<MachineId>) {
        let is_ready = |id: &MachineId| {
            self.reliable_id(*id).is_some()
                && self.has_log(*id)
                && (self.has_autopilot() || self.is_known_to_all(*id))
        };
        // One member with autopilot may be replaced meanwhile, so the others have to be a quorum.
        let is_possible = || match ids[..] {
            [id] if self.has_autopilot() => is_ready(&id) && self.can_do_without(id),
            _ => ids.iter().all(is_ready) && (ids.len() == 1 || ids == self.machines()),
        };
        if self.when_possible(|| is_possible().then_some(())).await.is_none() {
            return;
        }
        let must_join = ids.len() > 1 || self.profile().member_count == 1 || self.random(2) == 0;
        join_all(ids.into_iter().map(|id| self.run_unmounted(id, must_join))).await;
    }

    async fn run_unmounted(&self, id: MachineId, must_join: bool) {
        self.record_fault("start without the volume", format_args!("{id}, existing: {must_join}"));
        self.cut_power(id);
        let (has_autopilot, member) = (self.has_autopilot(), self.member_id(id));
        let mut volume = FaultyDisk::new();
        self.change_node(id, |node| {
            mem::swap(&mut node.disk, &mut volume);
            node.is_unmounted = true;
            node.must_join = must_join;
            node.is_wiped = !has_autopilot;
            node.hidden_id = node.member_id.take_if(|_| has_autopilot);
        });
        self.start(id);
        self.sleep(self.elections_up_to(UNNOTICED_ELECTIONS)).await;
        self.wait_while_held().await;
        if !has_autopilot && self.has_log(id) {
            self.record_error(format_args!(
                "a member has voted or taken entries without its volume: {id}"
            ));
        }
        // A member with autopilot may have joined anew. The volume hides that data, so the cluster must not need it.
        let successor = self.member_id(id).filter(|it| Some(*it) != member);
        if successor.is_some() && !self.can_do_without(id) {
            member.into_iter().for_each(|member| self.record_gone(member));
        } else {
            self.cut_power(id);
            self.record(format_args!("{id}: its volume is mounted"));
            successor.into_iter().for_each(|successor| self.record_gone(successor));
            volume.set_capacity(None);
            self.change_node(id, |node| {
                node.disk = volume;
                node.member_id = member;
                (node.is_wiped, node.has_borrowed_id) = (false, false);
            });
        }
        self.change_node(id, |node| {
            (node.is_unmounted, node.must_join) = (false, false);
            node.hidden_id = None;
        });
        self.start(id);
    }

    /// Adds or drops `--wal-dir`. The member has to refuse that. The operator then undoes it, or moves the log.
    pub async fn change_wal_dir(&self, id: MachineId) {
        self.kill(id);
        if self.reliable_id(id).is_none() || !self.has_log(id) {
            return self.start(id);
        }
        self.change_node(id, |node| node.has_wrong_wal_dir = true);
        self.start(id);
        self.sleep(self.elections_up_to(UNNOTICED_ELECTIONS) / 2).await;
        self.wait_while_held().await;
        if self.member(id).is_some() {
            self.record_error(format_args!("a member runs although its log is elsewhere: {id}"));
        }
        self.kill(id);
        let moves_log = self.random(2) == 0;
        self.change_node(id, |node| {
            node.has_wrong_wal_dir = false;
            let (from, to): (&Path, _) = (node.wal_dir, other_wal_dir(node.wal_dir));
            if moves_log && node.disk.rename(from, to).is_ok() {
                node.wal_dir = to;
            }
        });
        self.record(format_args!("{id}: its log is in {}", self.wal_dir(id).display()));
        self.sleep(Duration::from_millis(self.random(100))).await;
        self.start(id);
    }
}
