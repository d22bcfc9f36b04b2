//! Internal to kvorum: the jemalloc allocator of a process, with its memory statistics, its settings while running and for
//! the next start, and profiles of the call sites that allocate memory.
//!
//! This crate must never be global state for others: code that reads or changes the allocator is given a [`Heap`],
//! which exists only if the process allocates from jemalloc.
//!
//! ```text
//! mapped    = resident + mapped addresses without pages; retained = addresses retained after their pages were given back
//! resident  = active + dirty (freed recently, retained for reuse) + metadata
//! active    = pages that hold allocations
//! allocated = bytes that the program has allocated and not freed
//! ```
//!
//! A freed page is first dirty, then muzzy (the system may take it), then given back. The **decay** times say how long
//! each state lasts; a **purge** skips both. Background threads do this on time. Without them it happens with the next
//! allocation in the same arena.
//!
//! | module | content |
//! |---|---|
//! | [`heap`](Heap) | the handle, which applies one change at a time, completely or not at all |
//! | [`stats`](HeapStats) | the allocator's statistics and settings |
//! | [`change`](Change) | the settings of the running allocator, with their ranges |
//! | [`policy`](Policy) | named sets of settings |
//! | [`startup`](Startup) | the settings read when the process starts |
//! | [`settings`](Settings) | all of these together, and their text format for the next start: `docs/formats/heap.md` |
//! | [`profile`](pprof) | conversion of a profiler dump into a pprof file |
//!
//! Not supported: allocators other than jemalloc, additional arenas, and emptying the caches of other threads, which
//! only those threads can do.

mod change;
mod heap;
mod mallctl;
mod policy;
mod profile;
mod settings;
mod startup;
mod stats;

pub use change::{Change, ChangeError, DECAY_MS_MAX};
pub use heap::{Heap, HeapError, Target};
pub use policy::{Policy, UnknownPolicy};
pub use profile::{ProfileError, named_pprof, pprof};
pub use settings::{Settings, SettingsError};
pub use startup::{
    ARENAS_MAX, CONF_VARIABLE, Merged, Startup, StartupError, THREAD_CACHE_BYTES_MAX,
};
pub use stats::{ArenaStats, HeapStats, Profiling};
