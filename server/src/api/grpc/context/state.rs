//! The policy that all client calls have in common: which of them this member may answer, what
//! must be known before a read, and which error a client gets.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use http::{HeaderMap, HeaderName};
use kvorum_consensus::{Clock, FatalError, Leadership};
use kvorum_machine::{Alarm, AlarmKind, Member, RangeError};
use kvorum_mvcc as mvcc;
use kvorum_mvcc::StoreError;
use kvorum_proto::admin::CompareResponse;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::peer::ClusterView;
use kvorum_proto::wire::ResponseHeader;
use kvorum_types::{ClusterId, MemberId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tracing::error;

use super::guarded_hub::GuardedHub;
use super::guarded_member::{GuardedMember, PublicState};
use super::permit::Permit;
use super::queue_keys::QueueKeys;
use super::turns::Turns;
use crate::api::auth::Authenticator;
use crate::api::components::{Components, Maintenance, Resources, Telemetry};
use crate::api::errors::CallError;
use crate::config::MemberConfig;
use crate::migration::relay::Relay;
use crate::telemetry::metrics::Pages;
use crate::telemetry::traces;

const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
pub(crate) const CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// The policy for client calls, and the state that they share.
pub(crate) struct Context {
    pub(crate) config: Arc<MemberConfig>,
    /// True for a member that joins an existing cluster.
    pub(crate) is_joining: bool,
    pub(crate) clock: Clock,
    /// The time on `clock` at which the member began to answer calls.
    pub(super) opened_at: Duration,
    pub(crate) member: GuardedMember,
    pub(crate) hub: GuardedHub,
    pub(crate) authenticator: Arc<Authenticator>,
    /// The etcd that requests go to during a live migration.
    pub(crate) relay: Arc<Relay>,
    pub(crate) resources: Resources,
    pub(crate) telemetry: Telemetry,
    maintenance: Maintenance,
    /// The `/metrics` page.
    pub(crate) pages: Pages,
    pub(crate) member_id: MemberId,
    cluster_id: ClusterId,
    leadership: watch::Receiver<Leadership>,
    /// Runtime for work that must not end when the client cancels its call.
    pub(crate) core: Handle,
    /// Becomes true when the member stops accepting calls, and streams must end.
    pub(crate) is_closing: watch::Receiver<bool>,
    pub(crate) turns: Turns,
    /// Defragmentations; concurrent calls share one.
    pub(crate) defragmentations: SharedRuns<Result<(), CallError>>,
    /// Comparisons of all members' data; concurrent calls share one.
    pub(crate) comparisons: SharedRuns<Option<CompareResponse>>,
    /// Examinations of the cluster; concurrent calls share one.
    pub(crate) examinations: SharedRuns<Option<ClusterView>>,
    /// The queue keys of this member's calls that wait for a lock or a leadership.
    pub(crate) queue_keys: QueueKeys,
    /// Changes with users, roles and permissions.
    pub(crate) auth_state_changed: watch::Receiver<()>,
}

impl Context {
    /// Serves a member until `is_closing` becomes true. Call it on the member's core thread.
    pub(crate) fn new(
        components: Components,
        pages: Pages,
        is_closing: watch::Receiver<bool>,
    ) -> Context {
        let Components { member, resources, telemetry, .. } = components;
        let status = member.status();
        let (changed, auth_state_changed) = watch::channel(());
        member.reader().auth().on_change(Box::new(move || changed.send_replace(())));
        resources.memory_limit.set_has_users(member.reader().auth().is_enabled());
        let alerts = telemetry.metrics.limits.clone();
        Context {
            member_id: status.id,
            cluster_id: status.cluster,
            leadership: member.watch_status(),
            core: Handle::current(),
            is_closing,
            turns: Turns::new(resources.clients.clone(), alerts, member.request_timeout()),
            defragmentations: SharedRuns::default(),
            comparisons: SharedRuns::default(),
            examinations: SharedRuns::default(),
            queue_keys: QueueKeys::default(),
            auth_state_changed,
            config: components.config,
            is_joining: components.is_joining,
            opened_at: components.clock.now(),
            clock: components.clock,
            member: GuardedMember(member),
            hub: GuardedHub(components.hub),
            authenticator: components.authenticator,
            relay: components.relay,
            resources,
            telemetry,
            maintenance: components.maintenance,
            pages,
        }
    }

    /// The background work on the data.
    pub(crate) fn maintenance(&self, _: &Permit) -> &Maintenance {
        &self.maintenance
    }

    /// The last published state, without keys.
    pub(crate) fn reader(&self) -> PublicState<'_> {
        PublicState(self.member.0.reader())
    }

    /// The leader, as far as this member knows.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.leadership.borrow().leader
    }

    /// Finds a member by id in the applied member list.
    pub(crate) fn known(&self, id: MemberId) -> Option<Member> {
        let members = self.reader().members();
        members.iter().find(|member| member.id == id).cloned()
    }

    /// True if this member has no vote, as far as it knows. A joining member that does not find itself in the member
    /// list yet counts as a learner. A removed member does not: it is about to stop.
    pub(crate) fn is_learner(&self) -> bool {
        match self.known(self.member_id) {
            Some(own) => own.is_learner,
            None => self.is_joining && !self.reader().removed().contains(&self.member_id),
        }
    }

    /// True for a joining member that has not applied its own addition yet. Its state is empty, or older than the member itself.
    pub(crate) fn is_unlisted(&self) -> bool {
        self.is_learner() && self.known(self.member_id).is_none()
    }

    /// True if this member is an observer, or is about to become one.
    pub(crate) fn is_observer(&self) -> bool {
        let own = self.known(self.member_id);
        let is_declared = own.as_ref().is_some_and(|own| own.is_observer);
        is_declared || (self.config.role.is_observer && own.is_none_or(|own| own.is_learner))
    }

    /// True if this member refuses most calls, as etcd's learners do. With autopilot, clients do not choose who is one.
    pub(crate) fn refuses_as_learner(&self) -> bool {
        self.is_learner() && !self.is_observer() && self.config.role.autopilot.is_none()
    }

    /// True while authentication is off in spite of `--root-password-file`.
    pub(crate) fn awaits_auth(&self) -> bool {
        self.config.auth.has_root_password() && !self.reader().auth().is_enabled()
    }

    /// Refuses a write that would exceed the quota.
    pub(crate) async fn admit_bytes(&self, bytes: usize) -> Result<(), CallError> {
        let space = &self.resources.space;
        if space.admits(self.reader().in_use_bytes_min(), bytes) {
            return Ok(());
        }
        let own = Alarm { member: self.member_id, kind: AlarmKind::NoSpace };
        space.wait_for_alarm(|| self.reader().alarms().contains(&own)).await;
        Err(EtcdError::NoSpace.into())
    }

    /// Bytes that optional work such as a backup must leave free on the disk.
    pub(crate) async fn left_bytes(&self) -> Result<u64, CallError> {
        let space = self.resources.space.clone();
        let left_bytes = spawn_blocking(move || space.left_bytes()).await;
        Ok(left_bytes.map_err(|_| EtcdError::Stopped)?)
    }

    /// Runs `work` on the member's runtime. It continues when the client cancels the call.
    pub(crate) async fn on_core<T: Send + 'static, E: Into<CallError> + Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, CallError> {
        self.core.spawn(work).await.map_err(|error| self.task_error(error))?.map_err(Into::into)
    }

    /// Checks that etcd makes before any handler runs. `serves_learner` is true for calls that a learner may answer.
    pub(crate) fn admit(&self, headers: &HeaderMap, serves_learner: bool) -> Result<(), CallError> {
        if !serves_learner && self.refuses_as_learner() {
            return Err(EtcdError::NotSupportedForLearner.into());
        }
        if let Some(version) = headers.get(CLIENT_API_VERSION)
            && str::from_utf8(version.as_bytes()).is_err()
        {
            return Err(EtcdError::InvalidClientApiVersion.into());
        }
        if requires_leader(headers) && self.leader().is_none() {
            return Err(EtcdError::NoLeader.into());
        }
        Ok(())
    }

    /// Returns once this member's state includes every write acknowledged anywhere before the call.
    pub(crate) async fn read_barrier(&self) -> Result<(), CallError> {
        let trace = self.telemetry.tracer.as_ref().and_then(|_| traces::current());
        let trace = trace.map(|trace| (trace, SystemTime::now()));
        let done = self.member.0.read_barrier().await;
        if let Some((trace, began)) = trace {
            trace.add("read barrier", began);
        }
        if let Err(error) = &done {
            self.telemetry.metrics.events.count_read_failed(*error);
        }
        Ok(done?)
    }

    /// Returns once this member's keys may be read. A linearizable read also waits for the etcd that the cluster follows.
    ///
    /// A serializable read waits only if this member knows that its auth state may be old: it has not caught up since its start, or
    /// its log has a change of users that is not applied.
    pub(crate) async fn admit_read(&self, is_serializable: bool) -> Result<(), CallError> {
        if !is_serializable {
            self.read_barrier().await?;
            if self.phase().is_replaying {
                Box::pin(self.upstream_barrier()).await?;
            }
            return Ok(());
        }
        if !self.member.has_caught_up() {
            Box::pin(self.member.caught_up()).await?;
        }
        if self.member.0.has_unapplied_auth_change() {
            Box::pin(self.read_barrier()).await?;
        }
        Ok(())
    }

    /// Fills in the header fields that the state machine does not know.
    pub(crate) fn fill(&self, header: &mut Option<ResponseHeader>) {
        let header = header.get_or_insert_default();
        header.cluster_id = self.cluster_id.0;
        header.member_id = self.member_id.0;
        header.raft_term = self.leadership.borrow().term;
    }

    /// The header of a response at `revision`; 0 for responses without a revision.
    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let mut header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        self.fill(&mut header);
        header
    }

    /// The header of a response at the newest revision that is applied here.
    pub(crate) fn current_header(&self) -> Option<ResponseHeader> {
        self.header(self.reader().revision())
    }

    /// The client's error for a task that has panicked, or has ended with its runtime.
    pub(crate) fn task_error(&self, error: JoinError) -> CallError {
        if error.is_panic() { self.record_panic() } else { EtcdError::Stopped.into() }
    }

    /// The client's error for a failed read. An inconsistent store also stops the member.
    pub(crate) fn range_error(&self, error: RangeError) -> CallError {
        match error {
            RangeError::Compacted => EtcdError::Compacted.into(),
            RangeError::FutureRevision => EtcdError::FutureRev.into(),
            RangeError::Invalid(error) => error.into(),
            // The store is intact: it could not be reopened for lack of space, and will be once there is some.
            RangeError::Store(mvcc::ReadError::File(error)) if error.is_out_of_space() => {
                EtcdError::NoSpace.into()
            }
            RangeError::Store(mvcc::ReadError::File(error)) => {
                self.member.fail(FatalError::Store(StoreError(error).into()));
                EtcdError::Stopped.into()
            }
            RangeError::Store(_) => CallError::Internal,
        }
    }

    /// The client's error for a failed read of the store itself.
    pub(crate) fn read_error(&self, error: mvcc::ReadError) -> CallError {
        self.range_error(error.into())
    }

    /// Counts and logs the panic of a handler. It costs only that call: changes of state are proposed as a whole.
    pub(crate) fn record_panic(&self) -> CallError {
        let panic_count = self.telemetry.metrics.calls.count_panic();
        if let Some(suppressed) = self.telemetry.warnings.pass("panic of a request handler") {
            error!(
                panic_count,
                suppressed,
                "a request handler panicked, its client got an internal error: this is a bug, please report it"
            );
        }
        CallError::Internal
    }
}

/// True if the client's `hasleader` header requires a leader.
pub(crate) fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true")
}

/// Runs of one kind of work, one after the other.
///
/// - A caller gets the result of a run that started after the call.
/// - However many callers there are, at most one run is active and one is pending.
pub(crate) struct SharedRuns<T: Clone> {
    running: Arc<tokio::sync::Mutex<()>>,
    /// The pending run.
    next: Arc<Mutex<Option<Run<T>>>>,
}

type Run<T> = Shared<BoxFuture<'static, Option<T>>>;

impl<T: Clone> Default for SharedRuns<T> {
    fn default() -> SharedRuns<T> {
        SharedRuns { running: Arc::default(), next: Arc::default() }
    }
}

impl<T: Clone + Send + Sync + 'static> SharedRuns<T> {
    /// Starts a run of `work`, or joins the pending run of an earlier caller. The run continues when its callers are
    /// dropped. `None` if the runtime has ended or the work has panicked.
    pub(crate) async fn join(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let run = self.next.lock().get_or_insert_with(|| self.begin(work)).clone();
        run.await
    }

    fn begin(&self, work: impl Future<Output = T> + Send + 'static) -> Run<T> {
        let running = self.running.clone();
        let next = self.next.clone();
        let task = tokio::spawn(async move {
            let _running = running.lock_owned().await;
            // Later callers need a new run: this one may miss what they have just changed.
            *next.lock() = None;
            work.await
        });
        async move { task.await.ok() }.boxed().shared()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use tokio::sync::Semaphore;
    use tokio::task::yield_now;

    use super::*;

    /// Lets all tasks run as far as they can without the gate.
    async fn settle() {
        for _ in 0..100 {
            yield_now().await;
        }
    }

    #[tokio::test]
    async fn callers_during_a_run_share_the_next_one() {
        let runs = Arc::new(SharedRuns::default());
        let (begun, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let ask = || {
            let (runs, begun, gate) = (runs.clone(), begun.clone(), gate.clone());
            tokio::spawn(async move {
                let work = async move {
                    let number = begun.fetch_add(1, Ordering::SeqCst);
                    gate.acquire().await.unwrap().forget();
                    number
                };
                runs.join(work).await
            })
        };
        let first = ask();
        settle().await;
        let others: Vec<_> = (0..50).map(|_| ask()).collect();
        settle().await;
        assert_eq!(begun.load(Ordering::SeqCst), 1, "the others wait");
        gate.add_permits(2);
        assert_eq!(first.await.unwrap(), Some(0));
        for other in join_all(others).await {
            assert_eq!(other.unwrap(), Some(1));
        }
        assert_eq!(begun.load(Ordering::SeqCst), 2);
        gate.add_permits(1);
        assert_eq!(ask().await.unwrap(), Some(2), "and later ones have runs of their own");
    }

    #[tokio::test]
    async fn a_run_completes_for_the_others_when_its_first_caller_is_gone() {
        let runs = Arc::new(SharedRuns::default());
        let gate = Arc::new(Semaphore::new(0));
        let ask = |number: usize| {
            let (runs, gate) = (runs.clone(), gate.clone());
            tokio::spawn(async move {
                let work = async move {
                    gate.acquire().await.unwrap().forget();
                    number
                };
                runs.join(work).await
            })
        };
        let _running = ask(0);
        settle().await;
        let gone = ask(1);
        settle().await;
        let stays = ask(2);
        settle().await;
        gone.abort();
        gate.add_permits(2);
        assert_eq!(stays.await.unwrap(), Some(1));
    }
}
