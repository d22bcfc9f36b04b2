//! The fault of a directory that is wiped, after which the operator tries one flag and the other.
//!
//! The member has forgotten its votes and entries. No start may let it vote or acknowledge under its id, whatever the starts
//! before have left in the directory.

use std::time::Duration;

use kvorum_consensus::Reconfiguration;
use kvorum_disk::FaultyDisk;

use super::World;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The most starts after a wipe.
const STARTS_MAX: u64 = 4;

/// The longest time for which one of them runs, in microseconds. Some are killed in their first moments.
const RUN_MICROS_MAX: [u64; 3] = [2_000, 200_000, 4_000_000];

impl World {
    /// True if every other machine has saved that a member has started. Only then can any majority refuse it.
    pub fn is_known_to_all(&self, id: MachineId) -> bool {
        let mut others = self.machines().into_iter().filter(|other| *other != id);
        let id = id.assigned_member();
        others.all(|other| self.member(other).is_some_and(|it| it.has_recorded_start(id)))
    }

    /// Wipes a member's directory, starts the member a few times, and replaces it.
    pub async fn wipe(&self, id: MachineId, rules: Reconfiguration) {
        self.cut_power(id);
        self.change_node(id, |node| (node.disk, node.is_wiped) = (FaultyDisk::new(), true));
        // With its own flags, the only first member begins a cluster of its own, and serves clients until a peer calls.
        let began_alone = self.profile().member_count == 1 && id == MachineId(1);
        for _ in 0..=self.random(STARTS_MAX) {
            self.restart_with_flags(id, self.random(2) == 0 || began_alone);
            let micros_max = RUN_MICROS_MAX[self.random(3) as usize];
            self.sleep(Duration::from_micros(self.random(micros_max))).await;
            if self.has_log(id) {
                self.record_error(format_args!("a wiped member has voted or taken entries: {id}"));
            }
            if self.random(3) == 0 {
                self.cut_power(id);
            }
        }
        self.replace(id, rules).await;
    }
}
