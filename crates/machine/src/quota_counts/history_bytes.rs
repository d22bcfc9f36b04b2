//! The bytes of one prefix's changes by revision, so that a compaction can subtract them without a look at the keys.

use std::collections::BTreeMap;

/// The revisions in one bucket. A compaction drops whole buckets, and searches one.
const BUCKET_REVISIONS: i64 = 4096;

/// Changes, which may be added in any order.
#[derive(Debug, Default)]
pub(super) struct HistoryBytes {
    /// By the first revision that each may hold.
    buckets: BTreeMap<i64, Bucket>,
}

#[derive(Debug, Default)]
struct Bucket {
    bytes: u64,
    changes: Vec<(i64, u64)>,
}

impl HistoryBytes {
    pub(super) fn add(&mut self, revision: i64, bytes: u64) {
        let bucket = self.buckets.entry(revision - revision % BUCKET_REVISIONS).or_default();
        bucket.bytes += bytes;
        bucket.changes.push((revision, bytes));
    }

    /// Removes the changes up to a revision, and returns their bytes.
    pub(super) fn remove_up_to(&mut self, revision: i64) -> u64 {
        let mut removed_bytes = 0;
        while let Some(mut first) = self.buckets.first_entry() {
            if *first.key() + BUCKET_REVISIONS > revision {
                let bucket = first.get_mut();
                let removed = bucket.changes.extract_if(.., |(at, _)| *at <= revision);
                let bytes: u64 = removed.map(|(_, bytes)| bytes).sum();
                bucket.bytes -= bytes;
                return removed_bytes + bytes;
            }
            removed_bytes += first.remove().bytes;
        }
        removed_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_removes_the_changes_up_to_its_revision_in_all_buckets() {
        let mut history = HistoryBytes::default();
        (1..=20_000).rev().for_each(|revision| history.add(revision, 2));
        let mut last = 0;
        for revision in [1, 4095, 4096, 4097, 16_383, 20_000] {
            assert_eq!(history.remove_up_to(revision), 2 * revision.abs_diff(last), "{revision}");
            last = revision;
        }
        assert_eq!(history.remove_up_to(1 << 40), 0);
        assert!(history.buckets.is_empty());
    }
}
