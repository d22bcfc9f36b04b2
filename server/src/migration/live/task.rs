//! The task beside every member of the executable. It does what the phase of the migration and the member's role ask for.
//!
//! | phase | leader | other members |
//! |---|---|---|
//! | following | replays the etcd; if it knows no etcd, passes the leadership on | ask to lead for a take-over |
//! | paused only | hands over on order, or ends the pause after a time limit | wait |
//! | neither | waits for the order to prepare a hand-over | the same |

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_machine::{Alarm, AlarmKind};
use kvorum_peer::CoreMember;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::control::{Control, TakeOver, TakeOvers};
use super::error::{MigrateError, Result};
use super::follower::Follower;
use super::progress::{Progress, ProgressTracker};
use super::remote::Remote;
use super::source::Source;
use super::take_over::PAUSE_MAX;
use super::target::Target;
use super::{back, origin};
use crate::api::relay::{Order, Phase, Relay, UpstreamSlot, is_migration_alarm};
use crate::config::{MemberConfig, SourceSettings};
use crate::embed::server::Server;

/// Interval at which the phase is looked at during a migration.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before the etcd is asked again that did not answer.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time after which a leader ends a pause that nobody else has ended.
const ABANDONED_PAUSE: Duration = PAUSE_MAX.saturating_add(Duration::from_secs(5));
/// Number of times that a member asks for the leadership.
const LEADERSHIP_REQUESTS_MAX: usize = 5;

/// The status of a cluster that neither follows nor takes writes.
const FENCED: &str = "follows no etcd, and refuses writes: it has handed over with --force, or see `kvorumctl alarm list`";

/// The migration of one member.
pub(super) struct Task<'a> {
    server: &'a Server,
    pub(super) member: &'a CoreMember,
    pub(super) options: &'a MemberConfig,
    pub(super) relay: &'a Relay,
    pub(super) source: Option<Source>,
    pub(super) progress: Arc<ProgressTracker>,
    /// Open from the first moment at which the member knows an etcd.
    control: Option<Control>,
    take_overs: TakeOvers,
    /// True if the cluster has followed `source`, so that the end of that is a take-over.
    has_followed: bool,
    paused_since: Option<Instant>,
}

/// Runs until the migration cannot go on. `from` is the etcd that the command line names.
pub(crate) async fn run(
    server: &Server,
    (options, from): (&MemberConfig, Option<&SourceSettings>),
    (relay, orders): (&Relay, mpsc::Receiver<Order>),
) -> MigrateError {
    // The caller notices if the member ends.
    if server.ready().await.is_err() {
        return pending().await;
    }
    let mut task = Task {
        server,
        member: server.member(),
        options,
        relay,
        source: None,
        progress: Arc::new(ProgressTracker::new()),
        control: None,
        take_overs: TakeOvers::new(),
        has_followed: false,
        paused_since: None,
    };
    match task.run(from, orders).await {
        Err(MigrateError::Stopped) => pending().await,
        Err(error) if error.needs_backup() && !task.can_start_again() => {
            MigrateError::StartAllAgain(Box::new(error))
        }
        Err(error) => error,
    }
}

impl Task<'_> {
    async fn run(
        &mut self,
        from: Option<&SourceSettings>,
        mut orders: mpsc::Receiver<Order>,
    ) -> Result<Infallible> {
        let data_dir = &self.options.storage.data_dir;
        if let Some(saved) = origin::read_upstream(data_dir)? {
            self.source = Some(self.source_of(&saved)?);
        } else if let Some(from) = from {
            self.source = Some(Source::new(Remote::new(from)?, origin::read(data_dir)?, false));
            self.has_followed = true;
        }
        if self.source.is_some() {
            self.open_control()?;
        }
        loop {
            let phase = Phase::of(&self.member.reader().alarms());
            self.enter(phase)?;
            if phase.is_following {
                match self.follow().await {
                    Ok(()) => {}
                    Err(MigrateError::NotLeader) => sleep(LOOK_INTERVAL).await,
                    // Waiting does not help a member whose flags lack the right user.
                    Err(error) if error.is_denial() && !self.has_connected() => return Err(error),
                    Err(error @ MigrateError::Call { .. }) => {
                        warn!(%error, "lost the connection to the etcd that this member follows, trying again");
                        self.take_overs.refuse_waiting(&error);
                        sleep(RETRY_DELAY).await;
                    }
                    Err(error) => return Err(error),
                }
                continue;
            }
            tokio::select! {
                Some(order) = orders.recv() => self.carry_out(order).await,
                request = self.take_overs.next() => request.finish(Err(MigrateError::NotFollowing)),
                () = sleep(LOOK_INTERVAL), if self.relay.is_armed() => self.end_abandoned_pause().await,
            }
        }
    }

    /// Brings the relay and the member's files in line with the phase.
    fn enter(&mut self, phase: Phase) -> Result<()> {
        self.progress.set_following(phase.is_following);
        self.paused_since = match phase.is_paused && !phase.is_following {
            true => self.paused_since.or(Some(Instant::now())),
            false => None,
        };
        self.has_followed |= phase.is_following;
        if self.has_followed && !phase.is_migrating() {
            info!("the cluster has taken over from the etcd: it serves, and follows nobody");
            (self.source, self.has_followed) = (None, false);
            origin::remove_upstream(&self.options.storage.data_dir)?;
        }
        if self.source.is_none() {
            self.relay.set_upstream(UpstreamSlot::Missing);
            self.relay.set_armed(phase.is_migrating());
        }
        Ok(())
    }

    pub(super) fn open_control(&mut self) -> Result<()> {
        if self.control.is_none() {
            let data_dir = &self.options.storage.data_dir;
            let (progress, reader) = (self.progress.clone(), self.member.reader().clone());
            let is_fence =
                |alarm: &Alarm| alarm.kind == AlarmKind::Corrupt && !is_migration_alarm(alarm);
            let status = move || match progress.current() {
                Progress::TakenOver if reader.alarms().iter().any(is_fence) => FENCED.to_owned(),
                progress => progress.to_string(),
            };
            let opened = Control::open(data_dir, Arc::new(status), &self.take_overs);
            self.control = Some(opened.map_err(MigrateError::of_file(data_dir))?);
        }
        Ok(())
    }

    /// Does the next step in a cluster that follows.
    async fn follow(&mut self) -> Result<()> {
        let Some(source) = &mut self.source else {
            self.pass_leadership_on().await;
            return Ok(());
        };
        if !source.is_connected() {
            let etcd = back::sign_in(&source.remote, source.is_way_back).await?;
            let cluster = source.check(&etcd, self.member).await?;
            self.relay.set_upstream(UpstreamSlot::Ready(source.connect(
                cluster,
                self.member,
                &self.progress,
            )));
        }
        if !self.member.status().is_leader {
            tokio::select! {
                request = self.take_overs.next() => self.ask_to_lead(request).await,
                () = sleep(LOOK_INTERVAL) => {}
            }
            return Ok(());
        }
        let target = &Target::begin(self.member).await?;
        let phase = target.phase();
        if !phase.is_following {
            return Ok(());
        }
        if source.is_way_back && target.reader().auth().rules().users().next().is_none() {
            back::open_guard(&source.remote, phase.is_paused).await?;
        }
        let (progress, data_dir) = (&*self.progress, &*self.options.storage.data_dir);
        Follower { source: &source.remote, target, progress, data_dir }
            .run(&mut self.take_overs)
            .await
    }

    /// Gets the leadership for a take-over, which the member then finds as its next request.
    async fn ask_to_lead(&mut self, request: TakeOver) {
        if self.member.status().is_learner {
            return request.finish(Err(MigrateError::Learner));
        }
        request.reporter().report("asking for the leadership of the new cluster");
        for _ in 0..LEADERSHIP_REQUESTS_MAX {
            let member = self.member.clone();
            drop(self.server.core().spawn(async move { member.request_leadership().await }).await);
            if self.member.status().is_leader {
                return self.take_overs.put_back(request);
            }
            sleep(RETRY_DELAY).await;
        }
        request.finish(Err(MigrateError::NotLeader));
    }

    /// Passes the leadership to the next voter by id, so that it reaches one that knows the etcd.
    async fn pass_leadership_on(&self) {
        sleep(RETRY_DELAY).await;
        let (status, reachable) = (self.member.status(), self.member.reachable());
        let voters = self.member.voters().into_iter().flatten().filter(|id| reachable.contains(id));
        let next = voters.min_by_key(|id| (*id < status.id, *id));
        if status.is_leader
            && next.is_some()
            && Phase::of(&self.member.reader().alarms()).is_following
        {
            let member = self.member.clone();
            let passing =
                self.server.core().spawn(async move { member.transfer_leadership(next).await });
            debug!(result = ?passing.await, "passed the leadership on: this member knows no etcd");
        }
    }

    /// Lets the cluster take writes again if the command that has paused it is gone.
    async fn end_abandoned_pause(&self) {
        if self.paused_since.is_none_or(|since| since.elapsed() < ABANDONED_PAUSE) {
            return;
        }
        let Ok(target) = Target::begin(self.member).await else { return };
        if !target.phase().is_following && target.set_phase(Phase::default()).await.is_ok() {
            warn!(
                "a migration has left writes paused, and this cluster takes them again: run the command again if it was `kvorum migrate back`"
            );
        }
    }

    /// True if the etcd has accepted this member's user: in this run, or at the order of a hand-over.
    fn has_connected(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is_connected() || source.is_way_back)
    }

    /// True if this member alone can start again from a new backup.
    fn can_start_again(&self) -> bool {
        self.member.reader().members().len() == 1
            && self.options.storage.data_dir.join(origin::FILE).exists()
            && self.source.as_ref().is_some_and(|source| !source.is_way_back)
    }
}
