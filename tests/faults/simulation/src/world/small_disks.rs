//! Disks of a fixed size that the clients can fill, with the reserve and the watch that the server gives them.
//!
//! A member on such a disk may refuse writes, but must not stop. The disks grow when the faults are over.

use std::path::Path;
use std::sync::Arc;

use kvorum_backup::FreeSpace;
use kvorum_consensus::{DiskWatch, Disks};
use kvorum_disk::Disk;
use openraft_rt::AsyncRuntime;

use super::disk_layout::DATA_DIR;
use super::node::{LARGE_DISK_BYTES, Node};
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

impl Node {
    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk.total_bytes(Path::new("/data")).unwrap_or(LARGE_DISK_BYTES)
    }
}

impl World {
    /// The size of a disk without a fault, at this time.
    pub(super) fn small_disk_bytes(&self) -> Option<u64> {
        self.profile().switches.disk_bytes.filter(|_| !self.is_over())
    }

    /// Gives a starting machine its small disk, unless a fault has given it another size.
    pub(super) fn shrink_disk(&self, node: &mut Node) {
        let Some(bytes) = self.small_disk_bytes().filter(|_| node.disk_bytes() >= LARGE_DISK_BYTES)
        else {
            return;
        };
        // A disk that has grown beyond that during a fault stays large.
        let available = node.disk.available_bytes(Path::new("/data")).unwrap_or(0);
        if node.disk_bytes() - available < bytes / 2 {
            node.disk.set_capacity(Some(bytes));
        }
    }

    /// Lets the small disks grow.
    pub(super) fn grow_disks(&self) {
        let small_bytes = self.profile().switches.disk_bytes;
        let state = self.state();
        let small = state.nodes.values().filter(|node| Some(node.disk_bytes()) == small_bytes);
        small.for_each(|node| node.disk.set_capacity(None));
    }

    /// The disks with their ballast, for the next start on a machine. None if the seed has large disks.
    pub(super) fn disks_of(&self, node: &Node) -> Option<Arc<Disks>> {
        self.profile().switches.disk_bytes?;
        let disk = Arc::new(node.disk.clone());
        let wal_dir = node.configured_wal_dir();
        Some(Arc::new(Disks::new(disk, Path::new(DATA_DIR), wal_dir, &self.profile().wal)))
    }

    /// Runs in the process of a member, until its disk has grown. The doctor's faults report full disks from then on.
    pub(super) async fn watch_disks(self, id: MachineId, member: SimMember, disks: Arc<Disks>) {
        let mut watch = DiskWatch::default();
        loop {
            let check = disks.check(member.reader().store().sizes().disk_bytes);
            let space = check.as_ref().map(|check| FreeSpace {
                available_bytes: check.available_bytes,
                reserve_bytes: check.needed_bytes,
            });
            self.change_node(id, |node| node.free_space = space);
            let was_full = watch.is_full();
            let pause = watch.follow(&member, check.as_ref()).await;
            if watch.is_full() != was_full {
                let sign = if was_full { "small disk: space again" } else { "small disk: full" };
                self.record_fault(sign, id);
            }
            let is_ample = |it: FreeSpace| it.available_bytes >= 2 * it.reserve_bytes;
            if self.is_over() && !watch.is_full() && space.is_some_and(is_ample) {
                return;
            }
            SimRuntime::sleep(pause).await;
        }
    }
}
