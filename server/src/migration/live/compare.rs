//! Compares the data of two clusters: their live keys page by page, and their history by its hash.
//!
//! An etcd holds up its writes while it computes a hash: for seconds, with gigabytes of data. And equal data can have
//! different hashes, because versions of etcd keep different deletions at the revision of a compaction. So only a key that
//! differs is an error.

use std::fmt;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_types::key_after;

use super::error::{MigrateError, Result};
use super::remote::Remote;
use super::replica::Replica;
use crate::migration::relay::EVERY_KEY;

/// Number of attempts. One fails if a side is compacted meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// The result of comparing two hashes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum History {
    Equal,
    Compacted,
    HashesDiffer { source: u32, replica: u32 },
}

/// Compares everything up to the last replayed revision. Fails if a live key differs.
pub(super) async fn compare_all(source: &Remote, replica: &impl Replica) -> Result<History> {
    let history = compare_history(source, replica, replica.revision()).await?;
    if history != History::Equal {
        compare_keys(source, replica).await?;
    }
    Ok(history)
}

/// Compares the hashes up to a revision. The replica is compacted as the source is.
pub(super) async fn compare_history(
    source: &Remote,
    replica: &impl Replica,
    revision: i64,
) -> Result<History> {
    let Some(theirs) = source.hash(revision).await? else { return Ok(History::Compacted) };
    replica.compact(theirs.compact_revision).await?;
    Ok(match replica.hash(revision).await? {
        Some((hash, _)) if hash == theirs.hash => History::Equal,
        Some((hash, compacted)) if compacted.max(0) == theirs.compact_revision.max(0) => {
            History::HashesDiffer { source: theirs.hash, replica: hash }
        }
        Some(_) | None => History::Compacted,
    })
}

/// Compares all live keys at the last replayed revision, while both sides continue.
pub(super) async fn compare_keys(source: &Remote, replica: &impl Replica) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        if compare_keys_at(source, replica, replica.revision()).await? {
            return Ok(());
        }
    }
    Err(MigrateError::CompactedTooOften)
}

/// Returns false if a side has been compacted beyond the revision.
async fn compare_keys_at(source: &Remote, replica: &impl Replica, revision: i64) -> Result<bool> {
    let mut start = EVERY_KEY;
    loop {
        let Some(page) = replica.page(revision, start.clone()).await? else { return Ok(false) };
        let next = page.keys.last().filter(|_| !page.is_last).map(|last| key_after(&last.key));
        let request = RangeRequest {
            key: start,
            range_end: next.clone().unwrap_or(EVERY_KEY),
            revision,
            // One more, which must not exist.
            limit: page.keys.len() as i64 + 1,
            ..RangeRequest::default()
        };
        let Some(theirs) = source.range(request).await? else { return Ok(false) };
        if let Some(key) = first_difference(&page.keys, &theirs.kvs) {
            return Err(MigrateError::KeyDiffers { revision, key });
        }
        let Some(next) = next else { return Ok(true) };
        start = next;
    }
}

/// The first key that only one side has, or that has another value, revision, version or lease there.
fn first_difference(ours: &[KeyValue], theirs: &[KeyValue]) -> Option<Bytes> {
    let equal_count = ours.iter().zip(theirs).take_while(|(ours, theirs)| ours == theirs).count();
    let first = [ours, theirs].map(|keys| keys.get(equal_count).map(|found| found.key.clone()));
    first.into_iter().flatten().min()
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            History::Equal => write!(f, "the history is equal too"),
            History::Compacted => write!(f, "all keys are equal; their history is compacted"),
            History::HashesDiffer { source, replica } => write!(
                f,
                "warning: all keys are equal, but the hashes of their history are not: {source} and {replica}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(key: &'static str, value: &'static str, version: i64) -> KeyValue {
        KeyValue { key: key.into(), value: value.into(), version, ..KeyValue::default() }
    }

    #[test]
    fn the_first_key_that_differs_is_named() {
        let keys = [key("a", "1", 1), key("b", "2", 1), key("c", "3", 1)];
        let changed = |at: usize, changed: KeyValue| {
            let mut other = keys.clone();
            other[at] = changed;
            first_difference(&keys, &other)
        };
        assert_eq!(first_difference(&keys, &keys), None);
        assert_eq!(changed(1, key("b", "0", 1)), Some("b".into()), "another value");
        assert_eq!(changed(2, key("c", "3", 2)), Some("c".into()), "another version");
        assert_eq!(changed(1, key("bb", "2", 1)), Some("b".into()), "a key that they lack");
        assert_eq!(changed(1, key("aa", "2", 1)), Some("aa".into()), "a key that we lack");
        assert_eq!(first_difference(&keys[..2], &keys), Some("c".into()), "more keys there");
        assert_eq!(first_difference(&keys, &keys[..2]), Some("c".into()), "more keys here");
    }
}
