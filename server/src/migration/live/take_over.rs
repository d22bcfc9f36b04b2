//! Takes the steps of a [take-over](kvorum_policy::migration::take_over), and reports them to the operator.

use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_policy::migration::take_over::{LAG_MAX, Step, TakeOver};
use kvorum_policy::migration::{Outcome, PAUSE_MAX, Phase, StepResult, fence_id};
use tracing::warn;

use super::compare::{History, compare_all, compare_history, compare_keys};
use super::control::{Request, Requests};
use super::error::{MigrateError, Result};
use super::leader::Leader;
use super::progress::ProgressTracker;
use super::replica::{Replay, Replica};
use super::steps::Steps;
use super::target::Target;
use super::{clients, users};
use crate::migration::relay::Accounts;

/// Replays the etcd, and takes over on request. Returns once an attempt has interrupted the replay, with any outcome.
pub(super) async fn serve(
    leader: &Leader<'_>,
    requests: &mut Requests,
    progress: &ProgressTracker,
    data_dir: &Path,
) -> Result<()> {
    let mut replay = Replay::new(leader.etcd, &leader.target, usize::MAX);
    loop {
        // A take-over copies the users itself, so they are followed only between attempts.
        let next_request = async {
            tokio::select! {
                request = requests.next() => request,
                never = users::follow(leader.etcd, &leader.target, data_dir) => match never {},
            }
        };
        let request = leader.replay_during(&mut replay, next_request).await?;
        let mut policy = TakeOver::new(request.options);
        let mut steps = Steps::begin();
        let fence = fence_id(leader.target.cluster(), rand::random());
        let mut attempt = Attempt {
            leader,
            progress,
            data_dir,
            request,
            fence,
            accounts: None,
            revision: 0,
            history: None,
        };
        let outcome = loop {
            let step = policy.step();
            let limit = policy.time_limit(steps.now());
            let too_slow = || match step {
                Step::ReduceLag => Some(MigrateError::TooSlow(progress.current())),
                _ => Some(MigrateError::TimedOut(PAUSE_MAX)),
            };
            let result = if step.is_preparation() {
                let preparing = steps.run(attempt.prepare(step), limit, too_slow);
                leader.replay_during(&mut replay, requests.refuse_during(preparing)).await?
            } else {
                steps.run(attempt.switch(step, &mut replay), limit, too_slow).await
            };
            if step == Step::StopEtcd && result == StepResult::TimedOut {
                attempt.request.report("warning: the command that stops the etcd still runs");
            }
            if let Some(outcome) = policy.advance(result, steps.now()) {
                break outcome;
            }
        };
        attempt.finish(outcome, policy.paused_for(steps.now()), steps).await;
        if !policy.step().is_preparation() {
            return Ok(());
        }
    }
}

/// One attempt, with the results that its steps leave for later ones.
struct Attempt<'a> {
    leader: &'a Leader<'a>,
    progress: &'a ProgressTracker,
    data_dir: &'a Path,
    request: Request,
    fence: u64,
    /// The etcd's users and roles, once they are copied.
    accounts: Option<Accounts>,
    /// The etcd's last revision, once it is fenced.
    revision: i64,
    /// The result of the comparison in the pause, if there was one.
    history: Option<History>,
}

impl Attempt<'_> {
    /// Takes a step beside the replay.
    async fn prepare(&mut self, step: Step) -> Result<()> {
        let Leader { etcd, target } = self.leader;
        let request = &self.request;
        match step {
            Step::CheckHealth => {
                self.progress.record(etcd.revision(false).await?, target.revision());
                request.report(self.progress.current());
                target.check_alarms()?;
            }
            Step::CheckClients | Step::RecheckClients => {
                request.report("looking for clients of the etcd");
                for warning in clients::check(etcd).await? {
                    request.report(format!("warning: {warning}; make sure that no client uses it"));
                }
            }
            Step::Compare => {
                let begun = Instant::now();
                request.report("comparing all keys");
                compare_keys(etcd, target).await?;
                // The etcd needs about as long for its hash.
                target.hash(target.revision()).await?;
                let millis = begun.elapsed().as_millis();
                request.report(format!("both sides are equal, compared in {millis} ms"));
            }
            Step::CopyUsers => {
                let report = |step| request.report(step);
                self.accounts = Some(users::copy(etcd, target, self.data_dir, report).await?);
            }
            _ => unreachable!("{step:?} is no preparation"),
        }
        Ok(())
    }

    /// Takes a step in place of the replay.
    async fn switch(&mut self, step: Step, replay: &mut Replay<'_, Target>) -> Result<()> {
        let Leader { etcd, target } = self.leader;
        match step {
            Step::ReduceLag => {
                replay.sync_leases().await?;
                replay.reduce_lag(LAG_MAX, self.progress).await?;
                self.request.check_connected()?;
            }
            Step::Pause => target.set_phase(Phase::SWITCHING).await?,
            Step::Fence => etcd.raise_alarm(self.fence).await?,
            Step::Drain => {
                self.revision = replay.drain().await?;
                target.check_revision(self.revision)?;
                target.check_alarms()?;
                // The fence does not stop changes of users.
                if Some(etcd.accounts().await?) != self.accounts {
                    return Err(MigrateError::UsersChanged);
                }
            }
            Step::CompareInPause => self.history = Some(compare_all(etcd, target).await?),
            Step::Commit(phase) => target.set_phase(phase).await?,
            Step::ConfirmCommit => {
                if target.member.read_barrier().await.is_err() || target.phase().is_replaying {
                    return Err(MigrateError::Undecided);
                }
            }
            Step::StopEtcd => self.request.stop_etcd().await,
            Step::Resume => target.set_phase(Phase::SERVING).await?,
            Step::LiftFence => etcd.end_alarm(self.fence).await?,
            _ => unreachable!("{step:?} is a preparation"),
        }
        Ok(())
    }

    async fn finish(self, outcome: Outcome, pause: Duration, steps: Steps) {
        let error = match outcome {
            Outcome::Switched => return self.succeed(pause.as_millis()).await,
            Outcome::Aborted => steps.into_error(),
            Outcome::RolledBack => match steps.into_error() {
                MigrateError::NotLeader => MigrateError::Interrupted,
                error => MigrateError::RolledBack(Box::new(error)),
            },
            Outcome::StillStopped => MigrateError::StillFenced(Box::new(steps.into_error())),
            Outcome::Undecided => MigrateError::Undecided,
        };
        self.request.fail(&error);
    }

    /// Reports the take-over, and compares the history if the pause had no time for that.
    async fn succeed(self, millis: u128) {
        let Attempt { leader, request, revision, .. } = self;
        self.progress.set_replaying(false);
        request.report(format!(
            "took over at revision {revision}: nobody accepted writes for {millis} ms"
        ));
        match self.history {
            Some(History::Equal) => {}
            Some(history) => request.report(history),
            None if request.options.stops_etcd => {}
            None => {
                request.report("comparing the history, while clients write to the new cluster");
                match compare_history(leader.etcd, &leader.target, revision).await {
                    Ok(history) => request.report(history),
                    Err(error) => {
                        warn!(%error, "took over, but cannot confirm that the history before it is equal");
                        request
                            .report(format!("cannot confirm that the history is equal: {error}"));
                    }
                }
            }
        }
        request.succeed();
    }
}
