//! Finds the keys that a lease revoke has deleted, which its reply does not tell.
//!
//! A revoke deletes all keys of its lease in one revision, and that is the revision in its header.
//!
//! A revoke of a lease without keys gets the revision of the write before it. kvorum's reply says so, but that of an etcd in a
//! live migration does not. So the changes of that revision are checked: they must be deletions of keys that had this lease.

use bytes::Bytes;
use kvorum_mvcc::{Read, ReadError, View};
use kvorum_types::{LeaseId, Revision};

use super::content::KEYS_MAX;

/// The bytes of changes that are read at a time.
const PAGE_BYTES: usize = 256 << 10;

/// The keys that were deleted with a lease.
#[derive(Debug, Default)]
pub(super) struct DeletedKeys {
    /// The first [`KEYS_MAX`] of them.
    pub(super) keys: Vec<Bytes>,
    pub(super) count: usize,
}

/// Reads the keys that the revoke of `lease` has deleted, given the `revision` in its header. May wait for the disk.
///
/// The view must have reached that revision. Fails if the revision before it is compacted.
pub(super) fn deleted_keys(
    view: &View,
    lease: LeaseId,
    revision: i64,
) -> Result<DeletedKeys, ReadError> {
    let mut deleted = DeletedKeys::default();
    let mut next = Some(Revision::new(revision, 0));
    while let Some(from) = next.filter(|from| from.main == revision) {
        let page = view.changes(from, PAGE_BYTES)?;
        for change in page.changes.iter().take_while(|change| change.revision.main == revision) {
            if !change.is_tombstone {
                return Ok(DeletedKeys::default());
            }
            // Only the keys that are listed are checked, because each check reads a value.
            if deleted.count < KEYS_MAX {
                let key = change.record.key();
                if view.get(key, revision - 1)?.is_none_or(|before| before.lease() != lease.0) {
                    return Ok(DeletedKeys::default());
                }
                deleted.keys.push(Bytes::copy_from_slice(key));
            }
            deleted.count += 1;
        }
        next = page.next;
    }
    Ok(deleted)
}
