//! Continuous backups beside all other faults: the real uploader in every member, and the real automatic restore.
//!
//! All clusters of a seed have the same bucket: production, its copies, the second worlds, and the clusters that replace it.
//!
//! | module | job |
//! |---|---|
//! | `bucket` | objects in memory; requests take time, and fail during outages |
//! | `uploads` | the tasks of a member: the uploader, its hold on compacted changes, and its test of the bucket |
//! | `claims` | the rule that a revision which a cluster calls restorable restores that cluster's data |
//! | `restorer` | the automatic restore of a starting member, and the rules for it |
//! | `clones` | the fault of a cloned cluster with production's flags |
//! | `disasters` | the last phase: production is lost, and empty members replace it under faults |

mod bucket;
mod claims;
mod clones;
mod disasters;
mod restorer;
mod uploads;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_types::{ClusterId, MemberId};

use self::bucket::Bucket;
use self::claims::Claim;
use super::{World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

pub(super) use self::restorer::Restorer;

/// The wall clock at the start of a run, in seconds since the Unix epoch.
const START_SECONDS: u64 = 1_800_000_000;

/// The longest time between two outages of the bucket, and the longest outage, in election timeouts.
const OUTAGE_ELECTIONS_MAX: u64 = 20;

/// The facts about the backups of one world.
#[derive(Default)]
pub(super) struct Backups {
    pub(super) bucket: Arc<Bucket>,
    /// The newest state that the cluster of this world has called restorable.
    newest_claim: Option<Claim>,
    /// The world's time at which it has last called any state restorable.
    claimed_at: u64,
    /// The world's times at which it has put a sign of life into the bucket.
    alive_at: Vec<u64>,
    /// The world whose cluster this one replaces, and the one that replaces this one.
    predecessor: Option<World>,
    pub(super) successor: Option<World>,
    /// The value of `--backup-cluster`.
    named_cluster: Option<ClusterId>,
    /// The number of automatic restores that have begun.
    restore_count: u64,
    /// The number of those that have taken the location over.
    takeover_count: u64,
    /// True if the last look of an empty member has found the bucket ambiguous.
    is_ambiguous: bool,
    /// The members whose disks were wiped during a restore.
    wiped_members: Vec<MemberId>,
}

impl World {
    /// Starts the faults that concern backups, if the seed has that switch.
    pub fn start_backup_faults(&self) {
        let Some(switch) = self.profile().switches.backups else { return };
        self.spawn(self.clone().cut_from_bucket_repeatedly().boxed());
        if switch.has_clone {
            self.spawn(self.clone().run_clone().boxed());
        }
    }

    /// Checks that the backups have caught up, lets a disaster happen if the seed has one, and restores the claims.
    pub async fn finish_backups(&self) {
        let Some(switch) = self.profile().switches.backups else { return };
        if self.await_saved().await && switch.disaster_count > 0 {
            self.run_disasters(switch.disaster_count).await;
        }
        self.check_claims();
    }

    /// Half of the outages concern all machines, and the others only the leader.
    async fn cut_from_bucket_repeatedly(self) {
        loop {
            self.sleep(self.elections_up_to(OUTAGE_ELECTIONS_MAX)).await;
            if self.is_over() {
                return;
            }
            let leader = self.leader().filter(|_| self.random(2) == 0);
            let machines = leader.map_or_else(|| self.machines(), |id| vec![id]);
            self.cut_from_bucket(&machines, self.elections_up_to(OUTAGE_ELECTIONS_MAX));
            self.sleep(self.elections_up_to(OUTAGE_ELECTIONS_MAX)).await;
        }
    }

    fn cut_from_bucket(&self, machines: &[MachineId], time: Duration) {
        self.record_fault("backups: bucket unreachable", format_args!("{machines:?} for {time:?}"));
        let until = self.now() + nanos(time);
        for id in machines {
            self.change_node(*id, |node| node.reaches_bucket_from = until);
        }
    }

    fn bucket(&self) -> Arc<Bucket> {
        self.state().backups.bucket.clone()
    }

    /// The time between two uploads. A script may restore without uploads, and then any interval will do.
    fn backup_interval(&self) -> Duration {
        self.profile().switches.backups.map_or(Duration::from_secs(1), |switch| switch.interval)
    }

    fn heartbeat_interval(&self) -> Duration {
        kvorum_backup::heartbeat_interval(self.backup_interval())
    }

    fn unix_seconds(&self) -> u64 {
        START_SECONDS + Duration::from_nanos(self.now()).as_secs()
    }
}
