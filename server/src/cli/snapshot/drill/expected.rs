//! The HashKV that a member must have after a restore, computed from the backup alone.
//!
//! It does not use the store, so that an error there cannot hide itself. Of the changes up to the compaction, only those
//! count that a compaction at the last revision would keep. So the file is read twice: once to find them, and once to
//! hash. Each key takes some memory meanwhile, as it does in a member.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

use kvorum_mvcc::HashResult;
use kvorum_types::Revision;

use crate::cli::process::Failure;
use crate::cli::snapshot::{Change, Source};

/// The name of etcd's bucket for key-values, with which each hash begins.
const BUCKET: &[u8] = b"key";
/// The marker after the revision of a tombstone.
const TOMBSTONE_MARK: &[u8] = b"t";

/// Number of times that a file is read: for its digest, its checksums, and twice here.
const PASS_COUNT: u64 = 4;

/// Hash and size of the state in a backup.
#[derive(Debug, PartialEq)]
pub(crate) struct Expected {
    pub(crate) hash: HashResult,
    /// Live keys at the last revision.
    pub(super) key_count: usize,
    /// Changes in the file.
    pub(super) change_count: u64,
}

impl Expected {
    /// Verifies a backup that consists of these files and of those that they need, and computes its hash at a revision,
    /// or at the last one for 0.
    pub(crate) fn of(
        given: &[PathBuf],
        skip_hash_check: bool,
        at: i64,
    ) -> Result<Expected, Failure> {
        Expected::of_source(&Source::of_files(given, skip_hash_check, PASS_COUNT)?, at)
    }

    pub(super) fn of_source(source: &Source, at: i64) -> Result<Expected, Failure> {
        let (last, compact_revision) = source.revisions();
        // The texts are etcdutl's.
        let revision = match at {
            0 => last,
            _ if at > last => return Err("mvcc: required revision is a future revision".into()),
            _ if at < compact_revision => {
                return Err("mvcc: required revision has been compacted".into());
            }
            _ => at,
        };
        hash(revision, compact_revision, |take| source.each_change(take))
    }
}

/// The state of a key after the changes read so far.
#[derive(Default)]
struct Key {
    /// Its live version at the compaction.
    compacted: Option<Revision>,
    is_changed_since: bool,
    is_live: bool,
}

/// Computes the hash in two passes over all changes. Those after `revision` do not count.
fn hash(
    revision: i64,
    compact_revision: i64,
    every_change: impl Fn(&mut dyn FnMut(Change<'_>)) -> Result<(), Failure>,
) -> Result<Expected, Failure> {
    let each_change = |take: &mut dyn FnMut(Change<'_>)| {
        every_change(&mut |change| {
            if change.revision.main <= revision {
                take(change);
            }
        })
    };

    // First pass: find the version of each key that is live at the compaction.
    let mut keys: HashMap<Box<[u8]>, Key> = HashMap::new();
    let mut change_count = 0;
    each_change(&mut |change| {
        change_count += 1;
        let key = keys.entry(change.key.into()).or_default();
        key.is_live = !change.is_tombstone;
        if change.revision.main <= compact_revision {
            key.compacted = key.is_live.then_some(change.revision);
        } else {
            key.is_changed_since = true;
        }
    })?;

    // The empty key stands for the empty record of a revision that etcdutl has raised. No read returns it.
    let key_count = keys.iter().filter(|(name, key)| key.is_live && !name.is_empty()).count();

    // A compacted version counts only if its key has not changed since. As in etcd, all of them count if no key is live.
    let is_any_live = keys.values().any(|key| key.is_live);
    let counts = |key: &&Key| !is_any_live || !key.is_changed_since;
    let retained: BTreeSet<Revision> =
        keys.values().filter(counts).filter_map(|key| key.compacted).collect();
    drop(keys);

    // Second pass: hash those versions and all later changes, as etcd's database would store them.
    let mut hash = crc32c::crc32c(BUCKET);
    each_change(&mut |change| {
        if change.revision.main > compact_revision || retained.contains(&change.revision) {
            let mark = if change.is_tombstone { TOMBSTONE_MARK } else { &[] };
            let record = if change.key.is_empty() { &[] } else { change.record };
            for bytes in [&change.revision.to_bytes(), mark, record] {
                hash = crc32c::crc32c_append(hash, bytes);
            }
        }
    })?;
    Ok(Expected { hash: HashResult { hash, compact_revision, revision }, key_count, change_count })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash of a history: main revision, key, and true for a put.
    fn of(compact_revision: i64, history: &[(i64, &str, bool)]) -> Expected {
        at(9, compact_revision, history)
    }

    fn at(revision: i64, compact_revision: i64, history: &[(i64, &str, bool)]) -> Expected {
        let each_change = |take: &mut dyn FnMut(Change<'_>)| {
            for (main, key, is_put) in history {
                let (revision, key) = (Revision::new(*main, 0), key.as_bytes());
                take(Change { revision, is_tombstone: !is_put, key, record: key });
            }
            Ok(())
        };
        hash(revision, compact_revision, each_change).unwrap()
    }

    #[test]
    fn later_changes_do_not_count() {
        let all = [(2, "a", true), (3, "b", true), (4, "a", false), (5, "b", false)];
        for (revision, key_count) in [(2, 1), (3, 2), (4, 1), (5, 0)] {
            let until = all.partition_point(|change| change.0 <= revision);
            let found = at(revision, 2, &all);
            assert_eq!(found, at(revision, 2, &all[..until]), "{revision}");
            assert_eq!(found.key_count, key_count, "{revision}");
        }
    }

    #[test]
    fn superfluous_versions_do_not_count_and_all_others_do() {
        let all = [(2, "a", true), (3, "a", true), (4, "b", true), (5, "b", false), (6, "c", true)];
        let whole = of(-1, &all);
        assert_eq!((whole.key_count, whole.change_count), (2, 5));
        assert_ne!(whole.hash.hash, of(-1, &all[1..]).hash.hash);
        let compacted = of(5, &all);
        assert_eq!(compacted.hash, of(5, &[(3, "a", true), (6, "c", true)]).hash);
        assert_ne!(compacted.hash, of(5, &[(6, "c", true)]).hash);
        // The version of `a` at the compaction is superfluous once there is another.
        let changed = [&all[..], &[(7, "a", true)]].concat();
        assert_eq!(of(5, &changed).hash, of(5, &[(6, "c", true), (7, "a", true)]).hash);
        // Unless no key is left.
        let deleted = [(3, "a", true), (6, "a", false)];
        assert_ne!(of(5, &deleted).hash, of(5, &deleted[1..]).hash);
    }
}
