//! The fault of a disk that is reverted, as with a restored volume or a cloned machine.
//!
//! The member has forgotten votes that it gave and entries that it acknowledged, so it must not vote again under its
//! id. It asks its peers for the last state that they saw of it, stops if that is ahead of its disk, and another member
//! replaces it. If all peers have been restarted since, it continues, with the number of a run that it has had before.

use std::time::Duration;

use kvorum_consensus::Reconfiguration;
use kvorum_disk::FaultyDisk;
use kvorum_wal::inspect;

use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The least age of the copy, and the range above it, in milliseconds.
const AGE_MILLIS: (u64, u64) = (500, 8_000);

/// The time in which the member has to notice that its disk is too old.
const NOTICED: Duration = Duration::from_secs(20);

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(50);

impl World {
    /// Copies a member's disk and starts the member on that copy some seconds later. Once the member has stopped,
    /// another one replaces it.
    pub async fn put_disk_back(&self, id: MachineId, rules: Reconfiguration) {
        let Some(copy) = self.on_disk(id, FaultyDisk::fork) else { return };
        copy.power_loss(self.random(u64::MAX));
        let (least, more) = AGE_MILLIS;
        self.sleep(Duration::from_millis(least + self.random(more))).await;
        self.cut_power(id);
        self.give_old_disk(id, copy);
        self.record(format_args!("{id}: its disk is an older copy"));
        let before = self.member_id(id);
        self.start(id);
        let deadline = self.now() + nanos(NOTICED);
        while self.now() < deadline {
            if !self.is_running(id) || self.member_id(id) != before {
                return self.replace(id, rules).await;
            }
            self.sleep(LOOK).await;
        }
        self.record_error(format_args!("a member goes on with an older copy of its disk: {id}"));
    }

    /// Copies a member's disk, lets the member run once more, and starts it on the copy when no other member counts on that
    /// run any more. It stays if the others were restarted, because none of them knows of that run. Otherwise it is replaced.
    pub async fn revert_disk(&self, id: MachineId, rules: Reconfiguration) {
        self.kill(id);
        let Some(copy) = self.on_disk(id, FaultyDisk::fork) else { return };
        let copied = self.member_id(id);
        copy.power_loss(self.random(u64::MAX));
        self.start(id);
        if kvorum_wal::is_unused(&copy.fork(), self.wal_dir(id)).unwrap_or(true) {
            // A return to this copy would be a wipe.
            return;
        }
        self.sleep(Duration::from_millis(self.random(AGE_MILLIS.1 / 2))).await;
        self.cut_power(id);
        self.change_node(id, |node| node.is_switched_off = true);
        let are_others_restarted = self.random(3) != 0;
        for other in self.machines().into_iter().filter(|_| are_others_restarted) {
            self.kill(other);
            self.start(other);
        }
        // With autopilot other losses may have happened meanwhile.
        let is_reverted = self.supersede(id).await
            && (!self.has_autopilot() || (self.member_id(id) == copied && self.can_do_without(id)));
        if is_reverted {
            self.give_old_disk(id, copy);
            self.record(format_args!("{id}: its disk is an older copy"));
        }
        self.change_node(id, |node| node.is_switched_off = false);
        self.start(id);
        if is_reverted && !are_others_restarted {
            self.sleep(Duration::from_millis(self.random(AGE_MILLIS.1))).await;
            self.replace(id, rules).await;
        }
    }

    /// Waits until all other members have applied an entry of a term that the stopped member `id` has not seen. Its votes and
    /// acknowledgements count for nothing then. False if that takes too long.
    async fn supersede(&self, id: MachineId) -> bool {
        let dir = self.wal_dir(id);
        let log = self.on_disk(id, |disk| inspect::verify(&disk.fork(), dir));
        let Some(Ok(log)) = log else { return false };
        let term = log.vote.map_or(0, |vote| vote.term);
        let is_ahead =
            |member: SimMember| member.reader().applied().is_some_and(|at| at.term > term);
        let deadline = self.now() + nanos(NOTICED / 2);
        while self.now() < deadline {
            let mut others = self.machines().into_iter().filter(|other| *other != id);
            if others.all(|other| self.member(other).is_some_and(is_ahead)) {
                return true;
            }
            if let Some(leader) = self.leader().filter(|_| self.newest_term() <= term) {
                self.hand_over(leader, None);
            }
            self.sleep(4 * LOOK).await;
        }
        false
    }
}
