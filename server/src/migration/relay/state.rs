//! The phase of a live migration, and the state that a member's services share with the task that drives the migration.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_consensus::ReadBarrierError;
use kvorum_machine::{Alarm, AlarmKind, MachineReader};
use kvorum_peer::CoreMember;
use kvorum_policy::migration::{PAUSED_ALARM, Phase, REPLAYING_ALARM};
use kvorum_proto::admin::SetUpstreamRequest;
use kvorum_types::MemberId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::upstream::Upstream;

/// Number of orders that may wait for the task.
const ORDERS_MAX: usize = 4;
/// Pause before the state is looked at again if the member takes no more waiters.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The migration of one member. The default is that of an embedded member, which takes part in none.
#[derive(Default)]
pub(crate) struct Relay {
    /// False only while the cluster is known not to migrate. Requests then skip all other checks.
    is_armed: AtomicBool,
    upstream: Mutex<UpstreamSlot>,
    orders: Option<mpsc::Sender<Order>>,
}

/// The upstream of a member.
#[derive(Clone, Default)]
pub(crate) enum UpstreamSlot {
    /// The member knows no etcd.
    #[default]
    Missing,
    /// The member is starting, or has not reached its etcd yet.
    Pending,
    Ready(Arc<Upstream>),
}

/// A request of `kvorum migrate back` to the task.
pub(crate) struct Order {
    pub(crate) kind: OrderKind,
    pub(crate) reply: oneshot::Sender<Result<(), Refusal>>,
}

pub(crate) enum OrderKind {
    SetUpstream(SetUpstreamRequest),
    HandOver,
}

/// Reasons why an order was not carried out.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the member is embedded in a program, and passes no requests on")]
    Unsupported,
    #[error("not the leader")]
    NotLeader,
    #[error("the member is busy with another migration, or stops")]
    Busy,
    #[error("{0}")]
    Failed(String),
}

impl Relay {
    /// A relay with a task, which gets its orders from the receiver. It is armed until the task has seen the phase.
    pub(crate) fn with_task() -> (Arc<Relay>, mpsc::Receiver<Order>) {
        let (orders, receiver) = mpsc::channel(ORDERS_MAX);
        let relay = Relay {
            is_armed: AtomicBool::new(true),
            upstream: Mutex::new(UpstreamSlot::Pending),
            orders: Some(orders),
        };
        (Arc::new(relay), receiver)
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.is_armed.load(Ordering::Acquire)
    }

    pub(crate) fn set_armed(&self, is_armed: bool) {
        self.is_armed.store(is_armed, Ordering::Release);
    }

    pub(crate) fn upstream(&self) -> UpstreamSlot {
        self.upstream.lock().clone()
    }

    pub(crate) fn set_upstream(&self, upstream: UpstreamSlot) {
        *self.upstream.lock() = upstream;
    }

    /// Passes an order to the task, and waits for its result.
    pub(crate) async fn order(&self, kind: OrderKind) -> Result<(), Refusal> {
        let orders = self.orders.as_ref().ok_or(Refusal::Unsupported)?;
        let (reply, replied) = oneshot::channel();
        orders.try_send(Order { kind, reply }).map_err(|_| Refusal::Busy)?;
        replied.await.unwrap_or(Err(Refusal::Busy))
    }
}

/// The phase that the alarms record.
pub(crate) fn phase_of(state: &MachineReader) -> Phase {
    let alarms = state.alarms();
    Phase::of(|id| alarms.contains(&corrupt_alarm(id)))
}

/// True while the member must not compact by itself: a cluster that replays an etcd is compacted as that is.
pub(crate) fn is_suspended(member: &CoreMember) -> bool {
    phase_of(member.reader()).is_migrating()
}

/// True for an alarm that records a phase, and reports no fault.
pub(crate) fn is_migration_alarm(alarm: &Alarm) -> bool {
    [REPLAYING_ALARM, PAUSED_ALARM].map(corrupt_alarm).contains(alarm)
}

/// True if an alarm of this kind is raised that records no phase.
pub(crate) fn has_other_alarm(state: &MachineReader, kind: AlarmKind) -> bool {
    state.alarms().iter().any(|alarm| alarm.kind == kind && !is_migration_alarm(alarm))
}

/// Waits until the applied state meets a condition. Returns false if the member stops before.
pub(crate) async fn wait_until(
    member: &CoreMember,
    is_met: impl Fn(&MachineReader) -> bool,
) -> bool {
    loop {
        let next = member.reader().applied().map_or(0, |applied| applied.index + 1);
        if is_met(member.reader()) {
            return true;
        }
        match member.applied_up_to(next).await {
            Ok(()) => {}
            Err(ReadBarrierError::Stopped) => return false,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

pub(crate) fn corrupt_alarm(member: u64) -> Alarm {
    Alarm { member: MemberId(member), kind: AlarmKind::Corrupt }
}
