//! The way from one member to a witness in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_witness::{Call, Memory, PendingAnswer, Store, StoreError};

/// Passes a member's calls on, unless the test has cut it off.
#[derive(Debug)]
pub(crate) struct WitnessLink {
    memory: Arc<Memory>,
    is_cut: AtomicBool,
}

impl WitnessLink {
    pub(crate) fn new(memory: Arc<Memory>) -> Arc<WitnessLink> {
        Arc::new(WitnessLink { memory, is_cut: AtomicBool::new(false) })
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::Relaxed);
    }
}

impl Store for WitnessLink {
    fn call(&self, name: &str, call: Call) -> PendingAnswer {
        if self.is_cut.load(Ordering::Relaxed) {
            return Box::pin(async {
                Err(StoreError::Failed("the test has cut it off".to_owned()))
            });
        }
        self.memory.call(name, call)
    }
}
