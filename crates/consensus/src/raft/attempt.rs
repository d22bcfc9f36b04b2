//! This member's part in an automatic restore that has not ended. `kvorum_policy::lifecycle::Attempt` has the rules.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

/// Makes a restored cluster the current one of its backup location. It is called again after [`TakeoverError::Failed`].
pub type Takeover = Arc<dyn Fn() -> BoxFuture<'static, Result<(), TakeoverError>> + Send + Sync>;

/// The reason why a restored cluster has not become current.
#[derive(Clone, Debug)]
pub enum TakeoverError {
    /// A request to the location has failed.
    Failed(String),
    /// Another cluster has written to the location since the restore began. The restored data is discarded.
    Overtaken(String),
}

/// The facts that the life cycle keeps, and that other components act on.
#[derive(Default)]
pub(crate) struct RestoreAttempt {
    /// The number of voters with which the attempt ends; 0 if there is no attempt.
    quorum: AtomicU32,
    /// True for the member that has restored the backup, until it has taken the location over. It promotes nobody meanwhile.
    must_take_over: AtomicBool,
    /// True once the life cycle stops Raft in order to give the attempt up.
    is_giving_up: AtomicBool,
    pub(crate) takeover: OnceLock<Takeover>,
    /// The reason why the attempt waits, for the operator. None until the life cycle has decided to wait.
    pub(crate) wait: Mutex<Option<String>>,
}

impl RestoreAttempt {
    pub(crate) fn quorum(&self) -> u32 {
        self.quorum.load(Ordering::Acquire)
    }

    pub(crate) fn set_quorum(&self, quorum: u32) {
        self.quorum.store(quorum, Ordering::Release);
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.quorum() > 0
    }

    pub(crate) fn is_giving_up(&self) -> bool {
        self.is_giving_up.load(Ordering::Acquire)
    }

    pub(crate) fn set_giving_up(&self) {
        self.is_giving_up.store(true, Ordering::Release);
    }

    pub(crate) fn must_take_over(&self) -> bool {
        self.must_take_over.load(Ordering::Acquire)
    }

    pub(crate) fn set_must_take_over(&self, must: bool) {
        self.must_take_over.store(must, Ordering::Release);
    }
}
