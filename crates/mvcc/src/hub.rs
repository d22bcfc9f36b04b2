//! The state that a store, its readers and its followers share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::{ArcSwap, ArcSwapOption};

use crate::engine::Engine;
use crate::followers::{Followers, Wake};
use crate::maintainer::Requests;

/// Points to the current engine, so that readers and the maintainer switch over when the content of another store is
/// adopted.
pub(crate) struct Hub {
    pub engine: ArcSwap<Engine>,
    pub requests: Arc<Requests>,
    pub followers: Followers,
    /// Wakes the maintainer.
    pub wake: ArcSwapOption<Wake>,
    /// True once compactions are hashed.
    pub hashes_compactions: AtomicBool,
    /// The logical size of all changes that were published since the start.
    pub published_bytes: AtomicU64,
}

impl Hub {
    pub fn new(engine: Arc<Engine>) -> Hub {
        Hub {
            engine: ArcSwap::new(engine),
            requests: Arc::default(),
            followers: Followers::new(),
            wake: ArcSwapOption::empty(),
            hashes_compactions: AtomicBool::new(false),
            published_bytes: AtomicU64::new(0),
        }
    }

    /// Wakes the maintainer because there is work for it.
    pub fn notify(&self) {
        if let Some(wake) = self.wake.load().as_ref() {
            wake();
        }
    }
}
