//! The state that a member's services share with the task that drives its migration.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_proto::admin::SetUpstreamRequest;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::upstream::Upstream;

/// Number of orders that may wait for the task.
const ORDERS_MAX: usize = 4;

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
