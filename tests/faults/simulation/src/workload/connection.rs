//! The interface between clients and the world they live in: time, random numbers, and connections to members.
//!
//! A client never holds on to a member. It asks the world for a [`MemberConnection`], makes one call through it, and
//! drops it. The member may stop at any moment; the outcome of a pending request is unknown then.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use kvorum_consensus::{Environment, LeaseError, Member, ProposeError, ReadBarrierError};
use kvorum_machine::{MachineReader, Reply};
use kvorum_proto::entry::CommandKind;
use kvorum_types::{LeaseId, MemberId};
use kvorum_watch::Hub;
use tokio::sync::watch;

use crate::machine_id::MachineId;

/// The world as clients see it. Everything in it follows from the world's seed.
pub trait ClientWorld: Clone + Send + Sync + 'static {
    /// Nanoseconds since the world began.
    fn now(&self) -> u64;

    /// A number below `bound`, which is not 0.
    fn random(&self, bound: u64) -> u64;

    /// Sleeps for this much of the world's time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;

    /// Starts a task that outlives every member.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// The machines that clients know, running or not.
    fn machines(&self) -> Vec<MachineId>;

    /// A connection to the member on a machine, if it runs.
    fn connection(&self, id: MachineId) -> Option<MemberConnection>;

    /// The rates of the slowest and the fastest clock of a member, in thousandths of the world's.
    fn clock_rates(&self) -> (u64, u64);

    /// True if clients should stop.
    fn is_over(&self) -> bool;

    /// True if the leader compacts, so that clients have to leave it some history.
    fn compacts_by_itself(&self) -> bool;

    /// Called for each member that works again in the last phase, after a write and a linearizable read.
    fn has_served(&self, _: MachineId) {}
}

/// A connection to one run of a member.
#[derive(Clone)]
pub struct MemberConnection {
    /// The member's id.
    pub id: MemberId,
    /// The member's request interface.
    pub served: Arc<dyn Served>,
    /// The member's state.
    pub reader: MachineReader,
    /// The member's watch hub.
    pub hub: Hub,
    /// True once this run of the member is over.
    pub closed: watch::Receiver<bool>,
}

/// The calls that the server makes on a member for its clients.
pub trait Served: Send + Sync {
    /// Replicates a command through the log.
    fn propose(
        &self,
        kind: CommandKind,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Reply, ProposeError>>;

    /// Waits until a read of the member's state is linearizable.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>>;

    /// Waits until a started member has caught up; before that it answers no serializable reads.
    fn caught_up(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>>;

    /// Keeps a lease alive. Returns the TTL in seconds, 0 if the lease does not exist.
    fn keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<i64, LeaseError>>;

    /// The remaining TTL of a lease in seconds; None if the lease does not exist.
    fn time_to_live(&self, id: LeaseId) -> BoxFuture<'_, Result<Option<i64>, LeaseError>>;
}

impl<E: Environment> Served for Member<E> {
    fn propose(
        &self,
        kind: CommandKind,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Reply, ProposeError>> {
        Member::propose(self, kind, request).boxed()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>> {
        Member::read_barrier(self).boxed()
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>> {
        Member::caught_up(self).boxed()
    }

    fn keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<i64, LeaseError>> {
        Member::keep_alive(self, id).boxed()
    }

    fn time_to_live(&self, id: LeaseId) -> BoxFuture<'_, Result<Option<i64>, LeaseError>> {
        let found = Member::time_to_live(self, id);
        found.map_ok(|found| found.map(|lease| lease.ttl)).boxed()
    }
}
