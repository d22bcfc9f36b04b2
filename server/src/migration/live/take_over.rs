//! The take-over: the etcd stops taking writes, and this cluster begins.

use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::warn;

use super::changes::Changes;
use super::compare::{History, Replica, compare_all, compare_history, compare_keys};
use super::control::{Options, Reporter, TakeOver};
use super::error::{MigrateError, Result};
use super::follower::Follower;
use super::{clients, fence, users};
use crate::api::relay::{Accounts, Phase};

/// Time limit for the steps during which nobody takes writes. After it the old side goes on.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(10);
/// If a comparison before the pause took no longer than this, it is repeated during the pause.
pub(super) const COMPARISON_IN_PAUSE_MAX: Duration = Duration::from_millis(300);
/// Time for which requests wait for the command that stops the etcd.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);
/// Time after which the etcd's clients are looked for again.
const CLIENTS_AGE_MAX: Duration = Duration::from_secs(5);
/// Number of revisions that may be missing when the pause begins, and the time to get there.
const LAG_MAX: i64 = 1000;
const LAG_TIME_MAX: Duration = Duration::from_secs(60);

/// The results of the steps before the pause.
pub(super) struct Prepared {
    /// True if the data is so small that it can be compared in the pause.
    is_small: bool,
    /// The etcd's users and roles, which this cluster has too.
    accounts: Accounts,
}

/// Looks for clients of the etcd, compares all keys, and copies the users. The etcd takes writes meanwhile.
pub(super) async fn prepare(
    follower: &Follower<'_>,
    options: Options,
    operator: Reporter,
) -> Result<Prepared> {
    let Follower { source, target, progress, data_dir } = *follower;
    progress.record(source.revision(false).await?, target.revision());
    operator.report(progress.current().to_string());
    target.check_alarms()?;
    let check_clients = async || {
        if options.is_forced || options.stops_etcd {
            return Ok(());
        }
        operator.report("looking for clients of the etcd");
        for warning in clients::check(source).await? {
            operator.report(format!("warning: {warning}; make sure that no client uses it"));
        }
        Ok::<_, MigrateError>(())
    };
    check_clients().await?;
    let begun = Instant::now();
    operator.report("comparing all keys");
    compare_keys(source, target).await?;
    // The etcd needs about as long for its hash.
    target.hash(target.revision()).await?;
    let comparison = begun.elapsed();
    operator.report(format!("both sides are equal, compared in {} ms", comparison.as_millis()));
    let accounts = users::copy(source, target, data_dir, &operator).await?;
    if begun.elapsed() > CLIENTS_AGE_MAX {
        check_clients().await?;
    }
    Ok(Prepared { is_small: comparison <= COMPARISON_IN_PAUSE_MAX, accounts })
}

impl Follower<'_> {
    /// Takes over. After an error the cluster may be paused, and the next [`Follower::run`] ends that.
    pub(super) async fn take_over(
        &self,
        changes: &mut Changes,
        request: &mut TakeOver,
        prepared: Prepared,
    ) -> Result<()> {
        let (target, operator) = (self.target, request.reporter());
        let nearing = timeout(LAG_TIME_MAX, self.reduce_lag(changes)).await;
        nearing.map_err(|_| MigrateError::TooSlow(self.progress.current()))??;
        if request.is_abandoned() {
            return Err(MigrateError::Abandoned);
        }
        let (begun, fence) = (Instant::now(), fence::new_id(target.cluster()));
        let finishing = timeout(PAUSE_MAX, self.finish(changes, fence, &prepared)).await;
        let history = match finishing.unwrap_or(Err(MigrateError::TimedOut(PAUSE_MAX))) {
            Ok(history) => history,
            // Only this attempt could make use of its fence, so it may be lifted without a quorum.
            Err(error) if self.source.end_alarm(fence).await.is_ok() => {
                return Err(match error {
                    MigrateError::NotLeader => MigrateError::Interrupted,
                    error => MigrateError::RolledBack(Box::new(error)),
                });
            }
            Err(error) => return Err(MigrateError::StillFenced(Box::new(error))),
        };
        let revision = target.revision();
        // From here on this cluster may take writes, so the etcd must not, whatever happens.
        let stops_etcd = request.options.stops_etcd;
        self.stop_following(Phase { is_following: false, is_paused: stops_etcd }).await?;
        if stops_etcd {
            if timeout(STOP_TIME_MAX, request.stop_etcd()).await.is_err() {
                operator.report("warning: the command that stops the etcd still runs");
            }
            // If this member has lost the leadership, the next leader ends the pause.
            drop(target.set_phase(Phase::default()).await);
        }
        let pause = begun.elapsed().as_millis();
        self.progress.set_following(false);
        operator
            .report(format!("took over at revision {revision}: nobody took writes for {pause} ms"));
        match history {
            Some(History::Equal) => {}
            Some(history) => operator.report(history.to_string()),
            None if stops_etcd => {}
            None => self.report_history(revision, &operator).await,
        }
        Ok(())
    }

    /// Applies changes until few are missing.
    async fn reduce_lag(&self, changes: &mut Changes) -> Result<()> {
        self.sync_leases().await?;
        loop {
            let newest = self.source.revision(false).await?;
            if newest - self.target.revision() <= LAG_MAX {
                return Ok(());
            }
            self.catch_up(changes, newest).await?;
        }
    }

    /// The steps during which neither side takes writes. Returns the history, if it was compared.
    async fn finish(
        &self,
        changes: &mut Changes,
        fence: u64,
        prepared: &Prepared,
    ) -> Result<Option<History>> {
        let (source, target) = (self.source, self.target);
        target.set_phase(Phase { is_following: true, is_paused: true }).await?;
        source.raise_alarm(fence).await?;
        let last = source.revision(true).await?;
        self.catch_up(changes, last).await?;
        if target.revision() != last {
            return Err(MigrateError::RevisionDiffers { expected: last, found: target.revision() });
        }
        while !self.sync_leases().await? {}
        target.check_alarms()?;
        // The fence does not stop changes of users.
        if source.accounts().await? != prepared.accounts {
            return Err(MigrateError::UsersChanged);
        }
        match prepared.is_small {
            true => compare_all(source, target).await.map(Some),
            false => Ok(None),
        }
    }

    /// Passes the point of no return. If the leadership is lost meanwhile, the next leader's state tells the outcome.
    async fn stop_following(&self, phase: Phase) -> Result<()> {
        if self.target.set_phase(phase).await.is_ok() {
            return Ok(());
        }
        let decided = timeout(PAUSE_MAX, self.target.member.read_barrier()).await;
        match decided.is_ok_and(|barrier| barrier.is_ok()) && !self.target.phase().is_following {
            true => Ok(()),
            false => Err(MigrateError::Undecided),
        }
    }

    /// Applies all changes up to a revision.
    async fn catch_up(&self, changes: &mut Changes, revision: i64) -> Result<()> {
        while self.target.revision() < revision {
            self.replay(&changes.next().await?).await?;
        }
        Ok(())
    }

    /// Compares the history that both sides have of the time before the take-over.
    async fn report_history(&self, revision: i64, operator: &Reporter) {
        operator.report("comparing the history, while clients write to the new cluster");
        match compare_history(self.source, self.target, revision).await {
            Ok(history) => operator.report(history.to_string()),
            Err(error) => {
                warn!(%error, "took over, but cannot confirm that the history before it is equal");
                operator.report(format!("cannot confirm that the history is equal: {error}"));
            }
        }
    }
}
