//! The handle to the allocator.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use crate::change::{Change, ChangeError, Facts};
use crate::mallctl::{self, ALL_ARENAS, Jemalloc, MallctlError};
use crate::stats::{HeapStats, Profiling};

/// The size of the allocation that reveals whether the process uses jemalloc.
const PROBE_BYTES: usize = 64 * 1024;

/// A handle to the allocator of this process. Clones refer to the same allocator.
///
/// - It exists only if the process really allocates from jemalloc.
/// - Changes and purges run one at a time. Reading the stats never waits for them.
#[derive(Clone, Debug)]
pub struct Heap {
    changes: Arc<Mutex<()>>,
}

/// The arenas to purge.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Target {
    /// Every arena.
    All,
    /// The arena with this index.
    Arena(u32),
}

/// The error for an operation that the allocator did not carry out.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum HeapError {
    /// A change was refused.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The allocator returned an error.
    #[error(transparent)]
    Allocator(#[from] MallctlError),
}

impl Heap {
    /// Returns a handle to the allocator, or `None` if the process does not allocate from jemalloc. This is found out
    /// with a test allocation.
    pub fn of_process() -> Option<Heap> {
        let counted = || mallctl::read_wide("thread.allocated").ok();
        let before = counted()?;
        drop(std::hint::black_box(Vec::<u8>::with_capacity(PROBE_BYTES)));
        let is_ours = counted()?.saturating_sub(before) >= PROBE_BYTES as u64;
        is_ours.then(|| Heap { changes: Arc::default() })
    }

    /// The allocator's current statistics and settings.
    pub fn stats(&self) -> Result<HeapStats, HeapError> {
        Ok(HeapStats::take()?)
    }

    /// Applies a change completely or not at all, and returns the stats after it.
    pub fn change(&self, change: &Change) -> Result<HeapStats, HeapError> {
        let _alone = self.alone();
        let facts = Facts {
            arenas: mallctl::initialised_arenas()?,
            has_profiler: Profiling::take()?.available,
        };
        change.check_against(&facts)?;
        change.make(&Jemalloc)?;
        Ok(HeapStats::take()?)
    }

    /// Gives back freed pages whose decay time is over. Call this regularly: after a decay time was changed, it counts
    /// from the first call.
    ///
    /// Without background threads, the pages have been given back when this returns. With background threads, this only
    /// wakes them if they would otherwise sleep although much work is due. That happens after a long decay time was
    /// shortened, and without this call only an allocation or a free in the same arena would wake them.
    pub fn decay(&self) -> Result<(), HeapError> {
        let _alone = self.alone();
        Ok(mallctl::call(&format!("arena.{ALL_ARENAS}.decay"))?)
    }

    /// Gives all freed pages back to the system. The caches of other threads are not emptied.
    pub fn purge(&self, target: Target) -> Result<(), HeapError> {
        let _alone = self.alone();
        let index = match target {
            Target::All => ALL_ARENAS,
            Target::Arena(arena) => {
                let arenas = mallctl::initialised_arenas()?;
                if !arenas.contains(&arena) {
                    return Err(ChangeError::NoArena { arena, arenas }.into());
                }
                arena as usize
            }
        };
        // Flushes this thread's own cache first, so that its pages are purged as well. Flushing fails if thread caches
        // are disabled.
        if mallctl::read_switch("thread.tcache.enabled")? {
            mallctl::call("thread.tcache.flush")?;
        }
        Ok(mallctl::call(&format!("arena.{index}.purge"))?)
    }

    /// Writes the profiler's samples to a file, in the allocator's own format. [`pprof`](crate::pprof) converts it into
    /// a profile.
    pub fn dump_profile(&self, path: &Path) -> Result<(), HeapError> {
        if !Profiling::take()?.available {
            return Err(ChangeError::NoProfiler.into());
        }
        Ok(mallctl::dump_profile(path)?)
    }

    fn alone(&self) -> std::sync::MutexGuard<'_, ()> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
