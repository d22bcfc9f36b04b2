//! The task beside every member of the executable. It carries out the member's [`Duty`], and the orders of a hand-over.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_machine::AlarmKind;
use kvorum_peer::CoreMember;
use kvorum_policy::migration::Phase;
use kvorum_policy::migration::member::{self as policy, Action, Duties, Duty, Facts};
use kvorum_proto::admin::SetUpstreamRequest;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::control::{Control, Request, Requests};
use super::error::{BackError, MigrateError, Result};
use super::leader::Leader;
use super::progress::{Progress, ProgressTracker};
use super::remote::Remote;
use super::source::Source;
use super::target::Target;
use super::{origin, take_over};
use crate::config::{MemberConfig, ServerUrl};
use crate::migration::access::{SourceSettings, SourceUser};
use crate::migration::relay::{
    Order, OrderKind, Refusal, Relay, UpstreamSlot, has_other_alarm, phase_of,
};

/// Interval at which the phase is read during a migration.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which it is read otherwise: the pause of a failed hand-over may arrive at any time.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before the etcd is asked again that did not answer.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Number of times that a member asks for the leadership.
const LEADERSHIP_REQUESTS_MAX: usize = 5;

/// The status of a cluster that neither replays nor accepts writes.
const FENCED: &str = "follows no etcd, and refuses writes: it has handed over with --force, or see `kvorumctl alarm list`";

/// The migration of one member.
struct Task<'a> {
    member: &'a CoreMember,
    /// The runtime of the member's consensus.
    core: &'a Handle,
    options: &'a MemberConfig,
    relay: &'a Relay,
    source: Option<Source>,
    progress: Arc<ProgressTracker>,
    /// Open from the first moment at which the member knows an etcd.
    control: Option<Control>,
    take_overs: Requests,
    orders: mpsc::Receiver<Order>,
}

/// Runs on a member that is ready, until the migration cannot continue. `from` is the etcd that the command line names.
pub(crate) async fn run(
    member: &CoreMember,
    core: &Handle,
    options: &MemberConfig,
    from: Option<&SourceSettings>,
    relay: &Relay,
    orders: mpsc::Receiver<Order>,
) -> MigrateError {
    let mut task = Task {
        member,
        core,
        options,
        relay,
        source: None,
        progress: Arc::default(),
        control: None,
        take_overs: Requests::new(),
        orders,
    };
    match task.run(from).await {
        Err(MigrateError::Stopped) => pending().await,
        Err(error) if error.needs_backup() && !task.can_start_again() => {
            MigrateError::StartAllAgain(Box::new(error))
        }
        Err(error) => error,
    }
}

impl Task<'_> {
    async fn run(&mut self, from: Option<&SourceSettings>) -> Result<Infallible> {
        let data_dir = &self.options.storage.data_dir;
        let mut duties = Duties::default();
        if let Some(saved) = origin::read_upstream(data_dir)? {
            self.source = Some(self.source_of(&saved)?);
        } else if let Some(from) = from {
            self.source = Some(Source::new(Remote::new(from)?, origin::read(data_dir)?, false));
            duties.has_replayed = true;
        }
        if self.source.is_some() {
            self.open_control()?;
        }
        let begun = Instant::now();
        loop {
            let phase = phase_of(self.member.reader());
            self.progress.set_replaying(phase.is_replaying);
            if self.source.is_none() {
                self.relay.set_upstream(UpstreamSlot::Missing);
                self.relay.set_armed(phase.is_migrating());
            }
            let is_leader = self.member.status().is_leader;
            let facts = Facts { phase, is_leader, knows_upstream: self.source.is_some() };
            match Box::pin(self.carry_out(duties.decide(facts, begun.elapsed()))).await {
                Ok(()) | Err(MigrateError::Interrupted) => {}
                Err(MigrateError::NotLeader) => sleep(POLL_INTERVAL).await,
                // Waiting does not help a member whose flags lack the right user.
                Err(error) if error.is_denial() && !self.has_connected() => return Err(error),
                Err(error @ MigrateError::Call { .. }) => {
                    warn!(%error, "lost the connection to the etcd that this member follows, trying again");
                    self.take_overs.refuse_waiting(&error);
                    sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn carry_out(&mut self, duty: Duty) -> Result<()> {
        let interval = if self.relay.is_armed() { POLL_INTERVAL } else { IDLE_INTERVAL };
        match duty {
            Duty::Replay => self.replay().await?,
            Duty::Relay => {
                self.connect().await?;
                tokio::select! {
                    request = self.take_overs.next() => self.ask_to_lead(request).await,
                    () = sleep(interval) => {}
                }
            }
            Duty::AvoidLeadership => self.pass_leadership_on().await,
            Duty::EndPause => self.end_pause().await?,
            Duty::ForgetUpstream => {
                info!("the cluster has taken over from the etcd: it serves, and follows nobody");
                self.source = None;
                origin::remove(&self.options.storage.data_dir.join(origin::UPSTREAM))?;
            }
            Duty::AwaitOrders => tokio::select! {
                Some(order) = self.orders.recv() => self.obey(order).await,
                request = self.take_overs.next() => request.fail(&MigrateError::NotReplaying),
                () = sleep(interval) => {}
            },
        }
        Ok(())
    }

    fn open_control(&mut self) -> Result<()> {
        if self.control.is_none() {
            let data_dir = &self.options.storage.data_dir;
            let progress = self.progress.clone();
            let state = self.member.reader().clone();
            let status = move || match progress.current() {
                Progress::TakenOver if has_other_alarm(&state, AlarmKind::Corrupt) => FENCED.into(),
                progress => progress.to_string(),
            };
            let opened = Control::open(data_dir, Arc::new(status), &self.take_overs);
            self.control = Some(opened.map_err(MigrateError::of_file(data_dir))?);
        }
        Ok(())
    }

    /// Checks the etcd and lets requests go there, unless that has been done.
    async fn connect(&mut self) -> Result<()> {
        if let Some(source) = self
            .source
            .as_mut()
            .filter(|source| !source.is_connected() || source.needs_confirmation())
        {
            let cluster = source.check(self.member).await?;
            self.relay.set_upstream(source.connect(cluster, self.member, &self.progress));
        }
        Ok(())
    }

    async fn replay(&mut self) -> Result<()> {
        self.connect().await?;
        let source = self.source.as_ref().expect("only a member that knows the etcd replays it");
        let leader = Leader { etcd: &source.remote, target: Target::begin(self.member).await? };
        // An entry of the last leader may have changed the phase just now.
        if !leader.target.phase().is_replaying {
            return Ok(());
        }
        leader.target.end_quota_alarms().await?;
        let facts = leader.facts(source).await?;
        let actions = policy::recover(&facts);
        leader.carry_out(&actions).await?;
        if actions.contains(&Action::Enter(Phase::SERVING)) {
            warn!(
                revision = facts.revision,
                etcd_revision = facts.etcd_revision,
                "the etcd lacks writes, so the hand-over is undone and this cluster accepts writes: run `kvorum migrate back` again"
            );
            return Ok(());
        }
        info!(from = facts.revision + 1, etcd = leader.etcd.endpoints(), "following the etcd");
        let data_dir = &self.options.storage.data_dir;
        let doubted = async {
            while !source.needs_confirmation() {
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            served = take_over::serve(&leader, &mut self.take_overs, &self.progress, data_dir) => served,
            () = doubted => Err(MigrateError::Interrupted),
        }
    }

    /// Gets the leadership for a take-over, which the member then finds as its next request.
    async fn ask_to_lead(&mut self, request: Request) {
        if self.member.status().is_learner {
            return request.fail(&MigrateError::Learner);
        }
        request.report("asking for the leadership of the new cluster");
        for _ in 0..LEADERSHIP_REQUESTS_MAX {
            let member = self.member.clone();
            drop(self.core.spawn(async move { member.request_leadership().await }).await);
            if self.member.status().is_leader {
                return self.take_overs.requeue(request);
            }
            sleep(RETRY_DELAY).await;
        }
        request.fail(&MigrateError::NotLeader);
    }

    async fn pass_leadership_on(&self) {
        sleep(RETRY_DELAY).await;
        let status = self.member.status();
        let reachable = self.member.reachable();
        let voters = self.member.voters().into_iter().flatten().filter(|id| reachable.contains(id));
        let next = policy::next_leader(status.id, voters);
        if status.is_leader && next.is_some() && phase_of(self.member.reader()).is_replaying {
            let member = self.member.clone();
            let passing = self.core.spawn(async move { member.transfer_leadership(next).await });
            debug!(result = ?passing.await, "passed the leadership on: this member knows no etcd");
        }
    }

    async fn end_pause(&self) -> Result<()> {
        let target = Target::begin(self.member).await?;
        // An entry of the last leader may have changed the phase just now.
        if target.phase() == Phase::PAUSED {
            target.set_phase(Phase::SERVING).await?;
            warn!(
                "a migration has left writes paused, and this cluster takes them again: run the command again if it was `kvorum migrate back`"
            );
        }
        Ok(())
    }

    async fn obey(&mut self, Order { kind, reply }: Order) {
        // An order whose sender is gone may belong to a pause that is over.
        if reply.is_closed() {
            return;
        }
        let done = match kind {
            OrderKind::SetUpstream(request) => self.set_upstream(&request).await,
            OrderKind::HandOver => self.commit_hand_over().await,
        };
        drop(reply.send(done.map_err(|error| match error {
            MigrateError::NotLeader | MigrateError::Stopped => Refusal::NotLeader,
            error => Refusal::Failed(error.to_string()),
        })));
    }

    /// The etcd of an order. The member calls it with the certificate of its own client port.
    fn source_of(&self, request: &SetUpstreamRequest) -> Result<Source> {
        let endpoints = ServerUrl::parse_list(&request.endpoints.join(","));
        let user = SourceUser { name: request.user.clone(), password: request.password.clone() };
        let settings = SourceSettings {
            endpoints: endpoints.map_err(MigrateError::setup)?,
            tls: self.options.security.clients.tls.clone().unwrap_or_default(),
            user: Some(user).filter(|user| !user.name.is_empty()),
        };
        Ok(Source::new(Remote::new(&settings)?, Some(request.cluster_id), true))
    }

    async fn set_upstream(&mut self, request: &SetUpstreamRequest) -> Result<()> {
        let mut source = self.source_of(request)?;
        let cluster = source.check(self.member).await?;
        let (_, etcd) = source.log_in().await?;
        // Only root may read these.
        etcd.accounts().await?;
        origin::record_upstream(&self.options.storage.data_dir, request)?;
        self.open_control()?;
        self.relay.set_upstream(source.connect(cluster, self.member, &self.progress));
        self.relay.set_armed(true);
        self.source = Some(source);
        Ok(())
    }

    async fn commit_hand_over(&self) -> Result<()> {
        let target = Target::begin(self.member).await?;
        let source = self.source.as_ref().ok_or(BackError::NotPaused)?;
        let leader = Leader { etcd: &source.remote, target };
        let facts = leader.facts(source).await?;
        let actions = policy::commit_hand_over(&facts).map_err(|refusal| match refusal {
            policy::Refusal::NotPaused => BackError::NotPaused,
            policy::Refusal::RevisionsDiffer => {
                BackError::ChangedByOthers { found: facts.etcd_revision, expected: facts.revision }
            }
        })?;
        leader.carry_out(&actions).await?;
        info!(
            revision = facts.revision,
            etcd = leader.etcd.endpoints(),
            "handing over to the etcd"
        );
        Ok(())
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
