//! A clone of the whole cluster, with production's flags, in a network of its own. Only the bucket connects the two.

use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The latest start of the clone, and the longest time for which it runs, in election timeouts.
const START_ELECTIONS_MAX: u64 = 15;
const RUN_ELECTIONS_MAX: u64 = 12;

impl World {
    /// A clone can take the timeline over only if production has uploaded nothing since the copy. Production is busy, so in most
    /// seeds it is cut from the bucket meanwhile.
    pub(super) async fn run_clone(self) {
        self.sleep(self.elections_up_to(START_ELECTIONS_MAX)).await;
        if self.random(4) > 0 {
            self.cut_from_bucket(&self.machines(), self.elections_up_to(RUN_ELECTIONS_MAX));
        }
        let nodes = self.when_possible(|| self.copy_all()).await;
        let Some(clone) = nodes.and_then(|nodes| self.second_world(nodes)) else { return };
        self.record_fault("backups: clone started", format_args!("{:?}", clone.machines()));
        clone.machines().into_iter().for_each(|id| clone.start(id));
        for _ in 0..RUN_ELECTIONS_MAX {
            clone.write_anywhere().await;
            self.sleep(self.elections_up_to(1)).await;
        }
        self.close(&clone);
    }
}
