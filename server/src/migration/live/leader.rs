//! The leader's work while the etcd is the upstream: it replays revisions, leases and compactions.

use std::pin::pin;
use std::time::Duration;

use kvorum_machine::MachineReader;
use kvorum_policy::migration::Phase;
use kvorum_policy::migration::member::{Action, LeaderFacts, lift_fences};
use tokio::time::sleep;
use tracing::{debug, info};

use super::back::Guard;
use super::error::{MigrateError, Result};
use super::remote::Remote;
use super::replica::{LeaseChanges, Replay, Replica};
use super::source::Source;
use super::target::Target;
use crate::migration::relay::{phase_of, wait_until};

/// Interval at which the etcd is asked for what a watch does not show.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Its leases and alarms are read in one of this many polls.
const POLLS_PER_LEASES: u64 = 20;

/// Both sides of a migration, during one term of this member's leadership.
pub(super) struct Leader<'a> {
    pub(super) etcd: &'a Remote,
    pub(super) target: Target,
}

/// The changes in the etcd that a watch does not show.
#[derive(Default)]
struct Polled {
    compact_revision: i64,
    leases: LeaseChanges,
    alarms: Vec<u64>,
}

impl Leader<'_> {
    pub(super) async fn facts(&self, source: &Source) -> Result<LeaderFacts> {
        let (guard, etcd) = source.log_in().await?;
        // The guard and the revision of another cluster at this address prove nothing.
        source.check_id(&etcd).await?;
        Ok(LeaderFacts {
            etcd_alarms: etcd.corrupt_alarms().await?,
            etcd_revision: etcd.revision(true).await?,
            is_guarded: guard == Guard::Closed,
            is_way_back: source.is_way_back,
            cluster: self.target.cluster(),
            phase: self.target.phase(),
            revision: self.target.revision(),
        })
    }

    pub(super) async fn carry_out(&self, actions: &[Action]) -> Result<()> {
        let Leader { etcd, target } = self;
        for action in actions {
            match *action {
                // The copy of a cluster with users has no guard.
                Action::OpenEtcd if target.reader().auth().state().users().next().is_some() => {}
                Action::OpenEtcd => Guard::remove(etcd).await?,
                Action::ConfirmLeadership => {
                    target.flush().await?;
                    target.check_replaying()?;
                }
                Action::LiftFence(fence) => {
                    etcd.end_alarm(fence).await?;
                    info!("an earlier take-over was interrupted: the etcd accepts writes again");
                }
                Action::Enter(phase) => {
                    if phase == Phase::REPLAYING {
                        target.check_replaying()?;
                    }
                    target.set_phase(phase).await?;
                }
            }
        }
        Ok(())
    }

    /// Replays until `work` is done. That never cancels an entry halfway.
    pub(super) async fn replay_during<T>(
        &self,
        replay: &mut Replay<'_, Target>,
        work: impl Future<Output = T>,
    ) -> Result<T> {
        let target = &self.target;
        let has_other_phase = |state: &MachineReader| phase_of(state) != Phase::REPLAYING;
        let mut phase_changed = pin!(wait_until(&target.member, has_other_phase));
        let mut work = Box::pin(work);
        let mut poll_count = 0;
        let mut polling = Box::pin(self.poll(poll_count));
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                revisions = replay.changes.next() => replay.apply(&revisions?).await?,
                polled = &mut polling => {
                    match polled {
                        Ok(polled) => self.apply_polled(polled).await?,
                        Err(error) => debug!(%error, "cannot poll the etcd"),
                    }
                    poll_count += 1;
                    polling.set(self.poll(poll_count));
                }
                () = target.deposed() => return Err(MigrateError::NotLeader),
                _ = &mut phase_changed => return target.check_replaying().and(Err(MigrateError::Interrupted)),
            }
        }
    }

    /// Waits for the next poll, and makes it. `count` polls came before.
    async fn poll(&self, count: u64) -> Result<Polled> {
        sleep(POLL_INTERVAL).await;
        let mut polled =
            Polled { compact_revision: self.compacted_at().await?, ..Polled::default() };
        if count.is_multiple_of(POLLS_PER_LEASES) {
            polled.leases = LeaseChanges::find(self.etcd, &self.target).await?;
            polled.alarms = self.etcd.corrupt_alarms().await?;
        }
        Ok(polled)
    }

    async fn apply_polled(&self, polled: Polled) -> Result<()> {
        self.target.compact(polled.compact_revision).await?;
        self.target.change_leases(polled.leases).await?;
        self.carry_out(&lift_fences(self.target.cluster(), &polled.alarms)).await
    }

    /// The revision at which the etcd was compacted last: the oldest one that it can still read. 0 if there is no news.
    async fn compacted_at(&self) -> Result<i64> {
        let mut oldest = self.target.reader().store().compact_revision().max(1);
        let mut newest = self.target.revision();
        if self.etcd.has_history_at(oldest).await? || !self.etcd.has_history_at(newest).await? {
            return Ok(0);
        }
        while oldest + 1 < newest {
            let middle = oldest + (newest - oldest) / 2;
            match self.etcd.has_history_at(middle).await? {
                true => newest = middle,
                false => oldest = middle,
            }
        }
        Ok(newest)
    }
}
