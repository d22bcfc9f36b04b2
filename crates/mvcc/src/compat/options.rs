//! The options of the store as programs write them.

use std::time::Duration;

use crate::config::Config;

/// The number of batches that fill a segment.
const SEGMENT_BATCHES: u64 = 128;

/// The limits and intervals of a store. [`Config`] has the details of each.
// Programs name all fields in literals, so a new field would break them.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size at which a block of an export is full.
    pub block_bytes: usize,
    /// The size above which a record gets its own block of an export.
    pub value_block_bytes: usize,
    /// The size of the cache for records.
    pub block_cache_bytes: usize,
    /// The most bytes written in one step. A segment is full after 128 times as much.
    pub batch_bytes: usize,
    /// The most bytes of changes that wait in memory to be written.
    pub tail_bytes_max: usize,
    /// The longest time that a view may keep a replaced segment.
    pub view_age_max: Duration,
    /// The most bytes of replaced segments that views may keep for more than a tenth of that time.
    pub held_bytes_max: u64,
    /// The least bytes of tombstones that accumulate before older segments are cleaned.
    pub tombstone_bytes_min: u64,
    /// The number of changes checked in one step of a compaction.
    pub compaction_step_changes: usize,
    /// The shortest time between two steps of a compaction.
    pub compaction_pause: Duration,
    /// The pause after a maintenance step, as a multiple of the step's duration.
    pub maintenance_rest: u32,
}

impl Options {
    /// The size in bytes at which a segment is full.
    pub fn segment_bytes(&self) -> u64 {
        (self.batch_bytes as u64).saturating_mul(SEGMENT_BATCHES)
    }
}

impl Default for Options {
    fn default() -> Options {
        let config = Config::default();
        Options {
            block_bytes: config.block_bytes,
            value_block_bytes: config.value_block_bytes,
            block_cache_bytes: config.block_cache_bytes,
            batch_bytes: config.batch_bytes,
            tail_bytes_max: config.tail_bytes_max,
            view_age_max: config.view_age_max,
            held_bytes_max: config.held_bytes_max,
            tombstone_bytes_min: config.tombstone_bytes_min,
            compaction_step_changes: config.compaction_step_changes,
            compaction_pause: config.compaction_pause,
            maintenance_rest: config.maintenance_rest,
        }
    }
}

impl From<Options> for Config {
    fn from(options: Options) -> Config {
        Config {
            segment_bytes: options.segment_bytes(),
            block_bytes: options.block_bytes,
            value_block_bytes: options.value_block_bytes,
            block_cache_bytes: options.block_cache_bytes,
            batch_bytes: options.batch_bytes,
            tail_bytes_max: options.tail_bytes_max,
            view_age_max: options.view_age_max,
            held_bytes_max: options.held_bytes_max,
            tombstone_bytes_min: options.tombstone_bytes_min,
            compaction_step_changes: options.compaction_step_changes,
            compaction_pause: options.compaction_pause,
            maintenance_rest: options.maintenance_rest,
            ..Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_holds_128_batches() {
        assert_eq!(Config::from(Options::default()), Config::default());
        let small = Config::from(Options { batch_bytes: 10, ..Options::default() });
        assert_eq!(small, Config { batch_bytes: 10, segment_bytes: 1280, ..Config::default() });
    }
}
