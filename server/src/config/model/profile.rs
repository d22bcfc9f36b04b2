//! `--profile`: the sizes that suit a machine, in one place.
//!
//! | | `standard` | `small` |
//! |---|---|---|
//! | for | a server | a board with 512 MB of memory and an SD card |
//! | log segments, at least two; longer if two of the largest requests need it | 32 MiB | 4 MiB |
//! | log between two checkpoints, and retained for lagging followers | 32 and 512 MiB | 32 MiB each |
//! | cache for records of the store | 32 MiB | 8 MiB |
//! | changes that wait to be written to the store | 64 MiB | 8 MiB |
//! | requests that wait for their outcome | 64 MiB | 8 MiB |
//! | idle buffers | 64 MiB | 2 MiB |
//! | threads for clients | half of the cores | 1 |
//! | threads that build the index | the cores, up to 8 | 1 |
//! | allocator | policy `balanced`, its own number of arenas | policy `compact`, 1 arena, no threads of its own |
//!
//! A profile only changes defaults: a flag, a variable or a key of the configuration file wins.

use std::num::NonZero;
use std::str::FromStr;
use std::thread;

use kvorum_heap::{Policy, Settings as MemorySettings};

use super::maintenance::MaintenanceConfig;
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;
use crate::config::flags::table::PROFILE;

const MIB: usize = 1 << 20;

/// Each thread that builds the index holds a whole key table and a copy of its keys, so their number limits the memory.
const INDEX_THREADS_MAX: usize = 8;

/// A set of defaults for a kind of machine.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Profile {
    /// A server.
    #[default]
    Standard,
    /// A board with 512 MB of memory and an SD card.
    Small,
}

impl FromStr for Profile {
    type Err = BadValue;

    fn from_str(name: &str) -> Result<Profile, BadValue> {
        match name {
            "standard" => Ok(Profile::Standard),
            "small" => Ok(Profile::Small),
            _ => Err(BadValue::Choice("standard, small")),
        }
    }
}

/// The sizes of a profile.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Sizes {
    /// Length of a log segment. The log always has the current one and the next.
    pub(crate) segment_bytes: u64,
    /// Recent log entries in memory, and those that stay when all members have them.
    pub(crate) log_tail_bytes: usize,
    pub(crate) log_idle_tail_bytes: usize,
    /// The reserve: disk space that the log and puts leave for deletes, and for the rewrite of a segment.
    pub(crate) left_bytes: u64,
    /// Log between two checkpoints, at least.
    pub(crate) checkpoint_bytes: u64,
    /// Log that is retained for followers that fell behind, at most.
    pub(crate) catchup_bytes: u64,
    /// Cache for records of the store.
    pub(crate) block_cache_bytes: usize,
    /// Changes that are written to the store at once.
    pub(crate) store_batch_bytes: usize,
    /// Length at which a segment of the store is full.
    pub(crate) store_segment_bytes: u64,
    /// Changes that wait to be written to the store, at most.
    pub(crate) store_tail_bytes: usize,
    /// Replaced segments that are retained on the disk for readers, at most.
    pub(crate) held_bytes: u64,
    /// Requests that wait for their outcome, at most.
    pub(crate) request_bytes: usize,
    /// Idle buffers, at most.
    pub(crate) pool_bytes: usize,
    /// Threads that serve clients.
    pub(crate) client_thread_count: usize,
    /// Threads that build the index at a start, and from a full snapshot.
    pub(crate) index_thread_count: usize,
}

impl Profile {
    /// The sizes for a member that takes requests of up to `request_bytes_max` bytes.
    pub(crate) fn sizes(self, request_bytes_max: usize) -> Sizes {
        match self {
            Profile::Standard => standard(request_bytes_max),
            Profile::Small => small(request_bytes_max),
        }
    }

    /// The settings of the allocator.
    pub(crate) fn memory(self) -> MemorySettings {
        match self {
            Profile::Standard => MemorySettings::default(),
            Profile::Small => MemorySettings {
                policy: Some(Policy::Compact),
                background_threads: Some(false),
                arenas: Some(1),
                quiet_purge_ms: Some(5_000),
                ..MemorySettings::default()
            },
        }
    }
}

impl Sizes {
    /// The options of the write-ahead log.
    pub(crate) fn wal(&self) -> kvorum_wal::Options {
        kvorum_wal::Options {
            segment_bytes: self.segment_bytes,
            tail_bytes: self.log_tail_bytes,
            idle_tail_bytes: self.log_idle_tail_bytes,
            left_bytes: self.left_bytes,
            ..kvorum_wal::Options::default()
        }
    }

    /// The options of the store, with the steps of compactions that the configuration has.
    pub(crate) fn store(&self, config: &MaintenanceConfig) -> kvorum_mvcc::Config {
        kvorum_mvcc::Config {
            block_cache_bytes: self.block_cache_bytes,
            batch_bytes: self.store_batch_bytes,
            segment_bytes: self.store_segment_bytes,
            tail_bytes_max: self.store_tail_bytes,
            held_bytes_max: self.held_bytes,
            compaction_step_changes: config.compaction_batch_limit,
            compaction_pause: config.compaction_sleep_interval,
            index_threads: kvorum_mvcc::Threads::new(self.index_thread_count, run_on_threads),
            ..kvorum_mvcc::Config::default()
        }
    }
}

/// Calls `work` on this thread and on `thread_count - 1` new ones, and waits for all of them.
fn run_on_threads(thread_count: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        for _ in 1..thread_count {
            // If the system refuses a thread, the others do its share.
            let _ = thread::Builder::new().name("kvorum-index".into()).spawn_scoped(scope, work);
        }
        work();
    });
}

fn standard(request_bytes_max: usize) -> Sizes {
    let wal = kvorum_wal::Options::default();
    let mvcc = kvorum_mvcc::Config::default();
    let consensus = kvorum_consensus::Limits::default();
    let core_count = thread::available_parallelism().map_or(1, NonZero::get);
    Sizes {
        segment_bytes: request_bytes_max.saturating_mul(2).max(32 * MIB) as u64,
        log_tail_bytes: wal.tail_bytes,
        log_idle_tail_bytes: wal.idle_tail_bytes,
        left_bytes: 96 * MIB as u64,
        checkpoint_bytes: 32 * MIB as u64,
        catchup_bytes: 512 * MIB as u64,
        block_cache_bytes: mvcc.block_cache_bytes,
        store_batch_bytes: mvcc.batch_bytes,
        store_segment_bytes: mvcc.segment_bytes,
        store_tail_bytes: mvcc.tail_bytes_max,
        held_bytes: mvcc.held_bytes_max,
        request_bytes: consensus.bytes,
        pool_bytes: 64 * MIB,
        client_thread_count: core_count.div_ceil(2),
        index_thread_count: core_count.min(INDEX_THREADS_MAX),
    }
}

fn small(request_bytes_max: usize) -> Sizes {
    Sizes {
        // A request that fits into half of a segment never has to wait for the next one.
        segment_bytes: request_bytes_max.saturating_mul(2).max(4 * MIB) as u64,
        log_tail_bytes: 4 * MIB,
        log_idle_tail_bytes: MIB / 4,
        left_bytes: 16 * MIB as u64,
        checkpoint_bytes: 32 * MIB as u64,
        catchup_bytes: 32 * MIB as u64,
        block_cache_bytes: 8 * MIB,
        store_batch_bytes: MIB / 16,
        store_segment_bytes: 8 * MIB as u64,
        store_tail_bytes: 8 * MIB,
        held_bytes: 64 * MIB as u64,
        request_bytes: 8 * MIB,
        pool_bytes: 2 * MIB,
        client_thread_count: 1,
        index_thread_count: 1,
    }
}

/// The profile that the flag names.
pub(crate) fn read(settings: &Settings) -> Result<Profile, ConfigError> {
    Ok(settings.read(PROFILE, str::parse)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_heap::Policy;

    use super::*;
    use crate::config::tests::values::{refusal, serve};

    #[test]
    fn every_way_to_set_the_profile_is_read() {
        assert_eq!(serve("", &[]).resources.profile, Profile::Standard);
        assert_eq!(serve("--profile=standard", &[]).resources.profile, Profile::Standard);
        assert_eq!(serve("--profile small", &[]).resources.profile, Profile::Small);
        assert_eq!(serve("", &[("KVORUM_PROFILE", "small")]).resources.profile, Profile::Small);
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kvorum.yaml");
        fs::write(&file, "profile: small\n").unwrap();
        let line = format!("--config-file {}", file.display());
        assert_eq!(serve(&line, &[]).resources.profile, Profile::Small);
        fs::write(&file, "name: a\n").unwrap();
        assert_eq!(serve(&line, &[("KVORUM_PROFILE", "small")]).resources.profile, Profile::Small);
    }

    #[test]
    fn an_unknown_profile_is_refused_with_the_known_ones() {
        let refused = refusal("--profile tiny", &[]);
        assert!(refused.contains("--profile") && refused.contains("standard, small"), "{refused}");
    }

    #[test]
    fn flags_win_over_the_profile() {
        let unset = serve("--profile small", &[]).resources.memory;
        assert_eq!(unset, Profile::Small.memory());
        let line = "--profile small --heap-policy latency --heap-arenas 3";
        let memory = serve(line, &[]).resources.memory;
        assert_eq!((memory.policy, memory.arenas), (Some(Policy::Latency), Some(3)));
        assert_eq!(memory.quiet_purge_ms, unset.quiet_purge_ms, "it was not given");
        assert_eq!(serve("", &[]).resources.memory, MemorySettings::default());
    }

    #[test]
    fn the_small_sizes_are_smaller_and_fit_the_largest_request() {
        let (small, standard) =
            (Profile::Small.sizes(1536 << 10), Profile::Standard.sizes(1536 << 10));
        assert_eq!((small.segment_bytes, standard.segment_bytes), (4 << 20, 32 << 20));
        assert!(small.store_tail_bytes as u64 <= small.left_bytes, "the store can be written");
        assert!(small.block_cache_bytes < standard.block_cache_bytes);
        for profile in [Profile::Small, Profile::Standard] {
            assert_eq!(profile.sizes(32 << 20).segment_bytes, 64 << 20, "{profile:?}");
        }
    }
}
