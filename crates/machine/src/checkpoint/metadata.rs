//! Facts about a snapshot, a backup or a manifest that are not part of the state in it.
//!
//! They follow the state's metadata in the header, as further fields of the same protobuf message. Versions that do not know
//! them skip them.

use bytes::{Bytes, BytesMut};
use kvorum_lease::{LeaseView, OwnerRuns};
use kvorum_mvcc::{Listing, TimeMark};
use kvorum_types::ClusterId;
use prost::Message;

use super::format::BACKUP_DIGEST_BYTES;

/// The digest that ends a backup, by which its increments name it.
pub type BackupDigest = [u8; BACKUP_DIGEST_BYTES];

/// Facts about a checkpoint or backup.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct BackupMetadata {
    /// The cluster that was backed up; 0 in snapshots and in backups by older versions.
    pub(crate) cluster: ClusterId,
    /// The backup that an increment continues. None in anything else.
    pub(super) base: Option<NamedBase>,
    /// The blocks have the tombstone of every deletion after this revision. None if it is the compaction revision.
    pub(crate) deletions_after: Option<i64>,
    /// The times of the changes in the blocks.
    pub(super) time_marks: Vec<TimeMark>,
}

/// Facts about a manifest.
#[derive(Clone, Debug)]
pub(super) struct ManifestMetadata {
    pub(super) listing: Listing,
    /// True if the member's log had synced the entry at the manifest's position.
    pub(super) is_in_log: bool,
}

/// The backup that an increment continues.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NamedBase {
    /// The digest that its file ends with.
    pub digest: BackupDigest,
    /// The revision of its state.
    pub revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct EncodedMetadata {
    #[prost(fixed64, tag = "13")]
    cluster: u64,
    #[prost(message, optional, tag = "14")]
    base: Option<EncodedBase>,
    #[prost(sfixed64, optional, tag = "15")]
    deletions_after: Option<i64>,
    #[prost(bytes = "vec", tag = "17")]
    time_marks: Vec<u8>,
    #[prost(bytes = "vec", tag = "18")]
    listing: Vec<u8>,
    #[prost(bool, tag = "19")]
    is_in_log: bool,
}

/// The owners of the leases that follow the header.
#[derive(Clone, PartialEq, Message)]
struct EncodedOwners {
    #[prost(string, repeated, tag = "24")]
    users: Vec<String>,
    #[prost(uint64, repeated, tag = "25")]
    runs: Vec<u64>,
}

/// Returns the encoded metadata with the owners of these leases behind it.
pub(super) fn with_lease_owners(state: &Bytes, leases: &LeaseView) -> Bytes {
    let OwnerRuns { users, runs } = leases.owner_runs();
    [state.as_ref(), &EncodedOwners { users, runs }.encode_to_vec()].concat().into()
}

/// Reads the owners of the leases behind the state's metadata. If they are missing or malformed, no lease has one.
pub(super) fn lease_owners(state: &[u8]) -> OwnerRuns {
    let EncodedOwners { users, runs } = EncodedOwners::decode(state).unwrap_or_default();
    OwnerRuns { users, runs }
}

impl EncodedMetadata {
    fn after(&self, state: &[u8]) -> Bytes {
        let mut bytes = BytesMut::with_capacity(state.len() + self.encoded_len());
        bytes.extend_from_slice(state);
        self.encode_raw(&mut bytes);
        bytes.freeze()
    }
}

#[derive(Clone, PartialEq, Message)]
struct EncodedBase {
    #[prost(bytes = "bytes", tag = "1")]
    digest: Bytes,
    #[prost(int64, tag = "2")]
    revision: i64,
}

impl BackupMetadata {
    /// Returns the state's encoded metadata with these fields behind it.
    pub(super) fn after(&self, state: &Bytes) -> Bytes {
        let base = self.base.map(|NamedBase { digest, revision }| EncodedBase {
            digest: Bytes::copy_from_slice(&digest),
            revision,
        });
        let BackupMetadata { cluster, deletions_after, .. } = *self;
        let cluster = cluster.0;
        let time_marks = TimeMark::encode_all(&self.time_marks);
        EncodedMetadata { cluster, base, deletions_after, time_marks, ..Default::default() }
            .after(state)
    }

    /// Reads these fields behind the state's metadata. None if they are malformed.
    pub(crate) fn decode(state: &[u8]) -> Option<BackupMetadata> {
        let EncodedMetadata { cluster, base, deletions_after, time_marks, .. } =
            EncodedMetadata::decode(state).ok()?;
        let base = match base {
            Some(EncodedBase { digest, revision }) => {
                Some(NamedBase { digest: digest.as_ref().try_into().ok()?, revision })
            }
            None => None,
        };
        let time_marks = TimeMark::decode_all(&time_marks)?;
        Some(BackupMetadata { cluster: ClusterId(cluster), base, deletions_after, time_marks })
    }
}

impl ManifestMetadata {
    /// Returns the state's encoded metadata with these fields behind it.
    pub(super) fn after(&self, state: &Bytes) -> Bytes {
        let listing = self.listing.encode();
        let is_in_log = self.is_in_log;
        EncodedMetadata { listing, is_in_log, ..Default::default() }.after(state)
    }

    /// Reads these fields behind the state's metadata. None if they are malformed.
    pub(super) fn decode(state: &[u8]) -> Option<ManifestMetadata> {
        let EncodedMetadata { listing, is_in_log, .. } = EncodedMetadata::decode(state).ok()?;
        Some(ManifestMetadata { listing: Listing::decode(&listing).ok()?, is_in_log })
    }
}
