//! The followers of a store, and the views that compactions keep for them.
//!
//! A follower reads slightly behind the writer. A compaction raises the compaction revision of new views immediately,
//! possibly beyond what the follower has read. So each compaction leaves a **kept view** for the follower: the state
//! published with it, but with the previous compaction revision.
//!
//! ```text
//!   published     .. 40 .. 50, compact to 45 .. 60
//!   kept view      [ 1          .. 50 ]             for a follower that is at 44 or before
//!   newest view                      [ 45 .. 60 ]
//! ```
//!
//! A kept view is dropped once the follower has passed it. There are at most [`KEPT_MAX`]. A follower that is so far
//! behind that one was dropped early gets [`ReadError::Compacted`](crate::ReadError::Compacted).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};

use crate::view::View;

/// A callback that wakes another thread because there is work for it.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The number of compactions that a follower may be behind without losing changes.
const KEPT_MAX: usize = 8;

/// The store's data about one follower.
pub(crate) struct FollowerState {
    notify: Wake,
    pub is_resting: AtomicBool,
    /// The kept views, in the order they were published.
    pub kept: Mutex<VecDeque<View>>,
}

/// All followers of a store.
pub(crate) struct Followers {
    all: ArcSwap<Vec<Arc<FollowerState>>>,
    /// Held while a compaction takes effect, so that no follower sees the new state without the matching kept view.
    cutting: Mutex<()>,
}

impl Followers {
    pub fn new() -> Followers {
        Followers { all: ArcSwap::default(), cutting: Mutex::new(()) }
    }

    /// Adds an active follower, which is notified by `notify`.
    pub fn add(&self, notify: Wake) -> Arc<FollowerState> {
        let kept = Mutex::new(VecDeque::new());
        let followed = Arc::new(FollowerState { notify, is_resting: AtomicBool::new(false), kept });
        self.all.rcu(|all| {
            let mut all = Vec::clone(all);
            all.push(followed.clone());
            all
        });
        followed
    }

    /// Removes a follower.
    pub fn remove(&self, followed: &Arc<FollowerState>) {
        self.all.rcu(|all| {
            let others = all.iter().filter(|other| !Arc::ptr_eq(other, followed));
            others.cloned().collect::<Vec<_>>()
        });
    }

    /// Locks the followers while history is removed from new views and the kept views are created.
    pub fn cut(&self) -> MutexGuard<'_, ()> {
        self.cutting.lock()
    }

    /// Adds a kept view to every active follower.
    pub fn keep(&self, view: &View) {
        for followed in self.all.load().iter() {
            if !followed.is_resting.load(Ordering::SeqCst) {
                let mut kept = followed.kept.lock();
                if kept.len() >= KEPT_MAX {
                    kept.pop_front();
                }
                kept.push_back(view.clone());
            }
        }
    }

    /// Notifies every active follower of new changes.
    pub fn notify(&self) {
        for followed in self.all.load().iter() {
            if !followed.is_resting.load(Ordering::SeqCst) {
                (followed.notify)();
            }
        }
    }
}
