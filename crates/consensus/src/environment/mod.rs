//! The exchange between a member and the program that runs it: settings, runtime, transport and clocks come in, and
//! workers, observations and errors go out.

mod clock;
mod errors;
mod observe;
mod raft_runtime;
mod repeat_limit;
mod runtime;
mod settings;
mod stop;
mod transport;
mod watchdog;
mod worker;

use std::time::Duration;

use openraft::async_runtime::Select2;

pub use self::clock::{Clock, WallClock};
pub use self::errors::{
    Divergence, EraseError, FatalError, LeaseError, ProposeError, ReadBarrierError, StartError,
    TransferError,
};
pub(crate) use self::errors::{file_error, log_error};
pub(crate) use self::observe::{CommandTimer, Heartbeat, Observers, SnapshotTransfer};
pub use self::observe::{Decision, Direction, Observation, SnapshotSaved};
pub(crate) use self::raft_runtime::RaftRuntime;
pub use self::repeat_limit::RepeatLimit;
pub use self::runtime::{Runtime, TokioRuntime};
pub(crate) use self::runtime::{random, spawn};
pub use self::settings::{
    Autopilot, DEFAULT_LEADER_PRIORITY, InitialMember, Limits, MemberSetup, Settings,
    WitnessSettings,
};
pub(crate) use self::stop::Stop;
pub use self::transport::{
    Channel, MESSAGE_BYTES_MAX, OtherCluster, PipeRx, PipeTx, Removed, Transport,
};
pub(crate) use self::watchdog::{CHECKPOINT_WORKER, LOG_WRITER, OnHang, Watchdog};
pub use self::worker::{Notifier, Step, Worker, Workers};

/// The surroundings of a member: the runtime of its tasks, and the connections to other members. A pair of the two is an
/// environment.
pub trait Environment: 'static {
    /// The asynchronous runtime of Raft and of all tasks.
    type Runtime: Runtime;
    /// The connections to other members.
    type Transport: Transport;

    /// Starts a task without keeping a handle to it.
    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        spawn::<Self::Runtime>(task);
    }

    /// Waits for `duration`.
    fn sleep(duration: Duration) -> <Self::Runtime as Runtime>::Sleep {
        Self::Runtime::sleep(duration)
    }

    /// Waits for `future`, at most for `duration`.
    fn timeout<A, F: Future<Output = A> + Send>(
        duration: Duration,
        future: F,
    ) -> <Self::Runtime as Runtime>::Timeout<A, F> {
        Self::Runtime::timeout(duration, future)
    }

    /// Waits for the first of two futures to end, and drops the other.
    fn select2<A, B>(a: A, b: B) -> impl Future<Output = Select2<A::Output, B::Output>> + Send
    where
        A: Future + Send,
        B: Future + Send,
    {
        Self::Runtime::select2(a, b)
    }
}

impl<R: Runtime, T: Transport> Environment for (R, T) {
    type Runtime = R;
    type Transport = T;
}
