//! The space that keys take, and its sums by folder.
//!
//! A folder is a prefix that ends with a slash. A slash at the very start of a name belongs to the name, so the first folder
//! of `/registry/pods/a` is `/registry/`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{AddAssign, SubAssign};

use bytes::Bytes;

/// The space that some keys take. Bytes are the lengths of keys and values, whatever the disk holds.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Usage {
    /// The number of live keys.
    pub key_count: u64,
    /// The bytes of live keys and their values.
    pub live_bytes: u64,
    /// The bytes of all changes after the compaction revision. A deletion counts its key.
    pub history_bytes: u64,
}

/// A folder or a key, with its usage.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct NamedUsage {
    /// The prefix of the folder, or the key.
    pub name: Bytes,
    /// For a folder, that of all keys in it and in the folders below.
    pub usage: Usage,
}

/// The usage of the keys with one prefix.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct UsageSummary {
    /// The usage of all these keys.
    pub total: Usage,
    /// The largest folders, the largest first.
    pub folders: Vec<NamedUsage>,
    /// The number of folders, listed or not.
    pub folder_count: u64,
    /// The largest keys, the largest first.
    pub keys: Vec<NamedUsage>,
}

/// Sums up keys, which must come in order. Its memory does not depend on their number.
#[derive(Debug)]
pub struct UsageCounter {
    depth: usize,
    /// The innermost open folder.
    path: Vec<u8>,
    /// The prefix and the open folders: the length of each, and its usage without that of the next.
    open: Vec<(usize, Usage)>,
    folders: Largest,
    folder_count: u64,
    keys: Largest,
}

/// The largest of what it is offered. Of equal ones the first stay.
#[derive(Debug)]
struct Largest {
    limit: usize,
    heap: BinaryHeap<(Reverse<u64>, NamedUsage)>,
}

impl Usage {
    /// The number by which usages are ranked.
    pub fn rank_bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.history_bytes)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        self.key_count += other.key_count;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Usage) {
        self.key_count -= other.key_count;
        self.live_bytes -= other.live_bytes;
        self.history_bytes -= other.history_bytes;
    }
}

impl UsageCounter {
    /// Counts folders up to `depth` levels below `prefix`, and keeps this many of the largest folders and keys.
    pub fn new(prefix: &[u8], depth: usize, folders_max: usize, keys_max: usize) -> UsageCounter {
        UsageCounter {
            depth,
            path: prefix.to_vec(),
            open: vec![(prefix.len(), Usage::default())],
            folders: Largest { limit: folders_max, heap: BinaryHeap::new() },
            folder_count: 0,
            keys: Largest { limit: keys_max, heap: BinaryHeap::new() },
        }
    }

    /// Adds the next key. It must have the prefix.
    pub fn add(&mut self, key: &[u8], usage: Usage) {
        while self.open.len() > 1 && !key.starts_with(&self.path) {
            self.close();
        }
        while self.open.len() <= self.depth {
            let start = self.path.len().max(1);
            let slash = key.get(start..).and_then(|rest| rest.iter().position(|it| *it == b'/'));
            let Some(slash) = slash else { break };
            self.path.extend_from_slice(&key[self.path.len()..=start + slash]);
            self.open.push((self.path.len(), Usage::default()));
        }
        self.open.last_mut().expect("the prefix stays open").1 += usage;
        self.keys.offer(key, usage);
    }

    /// Returns the sums.
    pub fn finish(mut self) -> UsageSummary {
        while self.open.len() > 1 {
            self.close();
        }
        UsageSummary {
            total: self.open[0].1,
            folders: self.folders.finish(),
            folder_count: self.folder_count,
            keys: self.keys.finish(),
        }
    }

    fn close(&mut self) {
        let (_, usage) = self.open.pop().expect("a folder is open");
        self.folders.offer(&self.path, usage);
        self.folder_count += 1;
        let (length, outer) = self.open.last_mut().expect("the prefix stays open");
        *outer += usage;
        self.path.truncate(*length);
    }
}

impl Largest {
    fn offer(&mut self, name: &[u8], usage: Usage) {
        let bytes = usage.rank_bytes();
        if self.heap.len() >= self.limit {
            if self.heap.peek().is_none_or(|(Reverse(least), _)| *least >= bytes) {
                return;
            }
            self.heap.pop();
        }
        self.heap.push((Reverse(bytes), NamedUsage { name: Bytes::copy_from_slice(name), usage }));
    }

    fn finish(self) -> Vec<NamedUsage> {
        self.heap.into_sorted_vec().into_iter().map(|(_, named)| named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [(&str, u64); 7] = [
        ("/a/", 1),
        ("/a/b/c/d", 2),
        ("/a/b/e", 4),
        ("/a/f", 8),
        ("/a/g/h", 16),
        ("/ab/i", 32),
        ("j", 64),
    ];

    fn summary(prefix: &str, depth: usize, limit: usize) -> UsageSummary {
        let mut counter = UsageCounter::new(prefix.as_bytes(), depth, limit, limit);
        for (key, live_bytes) in KEYS.into_iter().filter(|(key, _)| key.starts_with(prefix)) {
            counter.add(key.as_bytes(), Usage { key_count: 1, live_bytes, history_bytes: 0 });
        }
        counter.finish()
    }

    fn text(rows: &[NamedUsage]) -> String {
        let row = |it: &NamedUsage| format!("{}={} ", it.name.escape_ascii(), it.usage.live_bytes);
        rows.iter().map(row).collect()
    }

    #[test]
    fn a_folder_counts_all_below_it_and_the_largest_comes_first() {
        assert_eq!(text(&summary("", 0, 9).folders), "");
        assert_eq!(text(&summary("", 1, 9).folders), "/ab/=32 /a/=31 ");
        assert_eq!(text(&summary("", 2, 9).folders), "/ab/=32 /a/=31 /a/g/=16 /a/b/=6 ");
        assert_eq!(text(&summary("/a", 1, 9).folders), "/ab/=32 /a/=31 ");
        assert_eq!(text(&summary("/a/", 9, 9).folders), "/a/g/=16 /a/b/=6 /a/b/c/=2 ");
    }

    #[test]
    fn a_limit_shortens_the_lists_and_changes_no_sum() {
        let found = summary("", 3, 2);
        assert_eq!(found.total, Usage { key_count: 7, live_bytes: 127, history_bytes: 0 });
        assert_eq!((text(&found.folders).as_str(), found.folder_count), ("/ab/=32 /a/=31 ", 5));
        assert_eq!(text(&found.keys), "j=64 /ab/i=32 ");
        assert_eq!(summary("", 3, 0).keys, []);
    }
}
