//! The usage of the store by folder, and its samples in the catalog.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_catalog::{Catalog, UsageSample};
use kvorum_consensus::{Clock, WallClock};
use kvorum_mvcc::{StoreReader, View};
use kvorum_peer::CoreMember;
use kvorum_types::{KeyRange, NamedUsage, Usage, UsageCounter, UsageSummary};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The time from a member's start to its first sample, and between two samples. None is taken while nothing changes.
const FIRST_SAMPLE_AFTER: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The interval at which the member's clock is read, since it may jump.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The levels of folders in a sample, the most folders, and the longest name.
const SAMPLE_DEPTH: usize = 4;
const SAMPLE_FOLDERS_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 512;

/// The number of keys whose folders a sample measures. A folder with less than this part of the store's usage may be missed.
const SAMPLED_KEYS: u64 = 8192;

/// A folder that a sample has left out counts as new if it is now this many times as large as it can have been.
const NEW_FACTOR: u64 = 20;

/// Takes samples of the usage, and finds them again.
pub(crate) struct UsageLog {
    catalog: Option<Catalog>,
    store: StoreReader,
    clock: Clock,
    wall_clock: WallClock,
}

impl UsageLog {
    pub(crate) fn new(
        member: &CoreMember,
        catalog: Option<Catalog>,
        clock: Clock,
        wall_clock: WallClock,
    ) -> Arc<UsageLog> {
        Arc::new(UsageLog { catalog, store: member.reader().store().clone(), clock, wall_clock })
    }

    /// Takes samples until the member stops.
    pub(crate) async fn run(self: Arc<UsageLog>) {
        let Some(catalog) = &self.catalog else { return };
        let mut due_at = self.clock.now() + FIRST_SAMPLE_AFTER;
        let mut sampled = (1, -1);
        loop {
            sleep(POLL_INTERVAL).await;
            let revisions = (self.store.revision(), self.store.compact_revision());
            if self.clock.now() < due_at || revisions == sampled {
                continue;
            }
            let catalog = catalog.clone();
            let view = self.store.view();
            let second = self.wall_clock.unix_seconds();
            let recorded =
                spawn_blocking(move || catalog.record_usage(sample(&view, second))).await;
            // A catalog that was discarded has been logged.
            if matches!(recorded, Ok(Ok(()))) {
                sampled = revisions;
            }
            due_at = self.clock.now() + SAMPLE_INTERVAL;
        }
    }

    /// Removes the folders that have neither keys nor history from the catalog. Blocks.
    pub(crate) fn erase_deleted_folders(&self) {
        let Some(catalog) = &self.catalog else { return };
        let is_deleted = |name: &[u8]| {
            let mut is_empty = true;
            self.store.view().visit_usage(&KeyRange::prefix(Bytes::copy_from_slice(name)), |_| {
                is_empty = false;
                ControlFlow::Break(())
            });
            // These two stand for the whole store.
            is_empty && !matches!(name, b"" | b"/")
        };
        // A catalog that was discarded has been logged, and holds nothing any more.
        let _ = catalog.erase_folders(is_deleted);
    }

    /// The last sample at or before a second since the Unix epoch, or else the first one. It may block for a second.
    pub(crate) fn at(&self, second: u64) -> Option<UsageSample> {
        self.catalog.as_ref()?.usage_at(second).ok()?
    }
}

/// Sums up the keys with a prefix for which `counts` is true.
pub(crate) fn summarize(
    view: &View,
    prefix: Bytes,
    mut counter: UsageCounter,
    counts: impl Fn(&[u8]) -> bool,
) -> UsageSummary {
    view.visit_usage(&KeyRange::prefix(prefix), |key| {
        if counts(key.key) {
            counter.add(key.key, key.usage());
        }
        ControlFlow::Continue(())
    });
    counter.finish()
}

/// The usage of all keys with a prefix, in a view without a meter.
pub(crate) fn total(view: &View, prefix: &Bytes) -> Usage {
    view.usage(&KeyRange::prefix(prefix.clone())).expect("only a meter refuses this")
}

/// The usage that a folder had in a sample. None if that does not tell.
pub(crate) fn earlier(sample: &UsageSample, now: &NamedUsage) -> Option<Usage> {
    let found = sample.folders.iter().find(|folder| folder.name == now.name);
    let depth = now.name.iter().skip(1).filter(|byte| **byte == b'/').count();
    let is_sampled = now.name.ends_with(b"/") && (1..=SAMPLE_DEPTH).contains(&depth);
    let is_new = is_sampled
        && now.name.len() <= NAME_BYTES_MAX
        && sample.omitted_bytes_max.saturating_mul(NEW_FACTOR) <= now.usage.rank_bytes();
    found.map(|folder| folder.usage).or_else(|| is_new.then(Usage::default))
}

/// Measures the largest folders. They are found by keys that are spread evenly over the store's usage, so the cost does not
/// depend on the number of keys or folders.
fn sample(view: &View, unix_seconds: u64) -> UsageSample {
    let total = total(view, &Bytes::new());
    let interval_bytes = total.rank_bytes() / SAMPLED_KEYS;
    let mut counter = UsageCounter::new(b"", SAMPLE_DEPTH, usize::MAX, 0);
    for key in view.sample_keys(interval_bytes).expect("only a meter refuses this") {
        counter.add(&key, Usage::default());
    }
    let mut folders = counter.finish().folders;
    folders.iter_mut().for_each(|folder| folder.usage = self::total(view, &folder.name));
    folders.sort_by_key(|folder| Reverse(folder.usage.rank_bytes()));
    let cut_bytes = folders.get(SAMPLE_FOLDERS_MAX).map_or(0, |cut| cut.usage.rank_bytes());
    let omitted_bytes_max = cut_bytes.max(interval_bytes.saturating_sub(1));
    folders.truncate(SAMPLE_FOLDERS_MAX);
    folders.retain(|folder| folder.name.len() <= NAME_BYTES_MAX);
    // As a prefix, a single slash selects the whole store of most users, but it is no folder.
    let slash = Bytes::from_static(b"/");
    let slash = NamedUsage { usage: self::total(view, &slash), name: slash };
    folders.extend([NamedUsage { name: Bytes::new(), usage: total }, slash]);
    UsageSample { unix_seconds, omitted_bytes_max, folders }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_a_sample_lacks_is_new_only_if_it_was_too_small_to_matter() {
        let named = |name: &'static str, live_bytes| NamedUsage {
            name: name.into(),
            usage: Usage { live_bytes, ..Usage::default() },
        };
        let sample =
            UsageSample { unix_seconds: 1, omitted_bytes_max: 10, folders: vec![named("/a/", 10)] };
        let bytes = |name, now| earlier(&sample, &named(name, now)).map(|usage| usage.live_bytes);
        assert_eq!(
            (bytes("/a/", 1), bytes("/b/", 200), bytes("/b/", 199)),
            (Some(10), Some(0), None)
        );
        assert_eq!((bytes("/b", 999), bytes("/a/b/c/d/e/", 999)), (None, None));
    }
}
