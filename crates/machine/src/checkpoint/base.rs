//! The backup that an increment continues, as the client describes it, and the conditions under which a member can write
//! the increment.

use bytes::Bytes;
use kvorum_mvcc::Read;
use kvorum_types::{ClusterId, Position};

use super::format::{Header, HeaderError};
use super::metadata::{BackupDigest, BackupMetadata, NamedBase};
use crate::pin::Pin;
use crate::state::{State, StateError};

/// A backup that a client has, and that an increment is to continue.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BackupBase {
    digest: BackupDigest,
    cluster: ClusterId,
    history: u64,
    position: Position,
    revision: i64,
}

/// The reason why a member cannot write an increment. Each text says what to do instead.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IncrementError {
    /// The backup does not name its cluster.
    #[error(
        "the earlier backup is of a version that kept no record of its cluster: a full backup is due"
    )]
    Unnamed,
    /// The backup is of a cluster with another id.
    #[error(
        "the earlier backup is of cluster {theirs}, this is cluster {ours}: a full backup is due"
    )]
    OtherCluster {
        /// The cluster in the backup.
        theirs: ClusterId,
        /// The cluster of this member.
        ours: ClusterId,
    },
    /// The cluster was bootstrapped again with the same settings.
    #[error(
        "the earlier backup is of a cluster with this one's id, but another history: a full backup is due"
    )]
    OtherHistory,
    /// The backup is newer than the state of this member.
    #[error(
        "the earlier backup is at revision {theirs}, this member at {ours}: either the member is behind, and another \
         one can make the increment, or its cluster has lost writes, and a full backup is due"
    )]
    Ahead {
        /// The revision of the backup.
        theirs: i64,
        /// The revision of this member.
        ours: i64,
    },
    /// Compactions have removed the record of deletions after the backup.
    #[error(
        "the earlier backup is at revision {theirs}, and this member does not know all keys that were deleted up to \
         revision {known_after}: another member may, otherwise a full backup is due"
    )]
    DeletionsDropped {
        /// The revision of the backup.
        theirs: i64,
        /// The revision after which all deletions are known.
        known_after: i64,
    },
}

/// The reason why the description of an earlier backup was refused.
#[derive(Debug, thiserror::Error)]
pub enum BaseError {
    /// The header was refused.
    #[error("the earlier backup cannot be used: {0}")]
    Header(#[from] HeaderError),
    /// The state in the header was refused.
    #[error("the earlier backup cannot be used: {0}")]
    State(#[from] StateError),
}

impl BackupBase {
    /// Reads the header and the digest of a backup file, as a client has sent them.
    pub fn parse(header: &Bytes, digest: &[u8]) -> Result<BackupBase, BaseError> {
        let digest = digest.try_into().map_err(|_| HeaderError::Malformed)?;
        let Header { position, revision, state, .. } = Header::parse(header)?;
        let BackupMetadata { cluster, .. } =
            BackupMetadata::decode(&state).ok_or(HeaderError::Malformed)?;
        let State { history, .. } = State::decode(&state)?;
        Ok(BackupBase { digest, cluster, history, position, revision })
    }

    /// The revision of the state in the backup.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The cluster that was backed up; 0 in a backup of version 0.1.0.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// True if the backup is of the cluster `ours`, which has the pinned state, or of one of its ancestors.
    pub fn is_ancestor_of(&self, pin: &Pin, ours: ClusterId) -> bool {
        let ancestors = pin.ancestors(ours).into_iter().map(|it| (it.cluster, it.history));
        ancestors.chain([(ours, pin.history())]).any(|it| it == (self.cluster, self.history))
    }

    /// Checks that the pinned state continues the backup, and still has everything that has happened since. Returns the
    /// name of the backup for [`Checkpoints::backup`](super::Checkpoints::backup).
    pub fn check(&self, pin: &Pin, ours: ClusterId) -> Result<NamedBase, IncrementError> {
        let theirs = self.cluster;
        if theirs == ClusterId::default() {
            return Err(IncrementError::Unnamed);
        }
        if theirs != ours {
            return Err(IncrementError::OtherCluster { theirs, ours });
        }
        let history = State::decode(&pin.state).map_or(0, |state| state.history);
        if self.history != history {
            return Err(IncrementError::OtherHistory);
        }
        let theirs = self.revision;
        let ours = pin.view.revision();
        if theirs > ours || self.position.index > pin.position.index {
            return Err(IncrementError::Ahead { theirs, ours });
        }
        if self.position.term > pin.position.term {
            return Err(IncrementError::OtherHistory);
        }
        let known_after = pin.view.deletions_after();
        if known_after > theirs {
            return Err(IncrementError::DeletionsDropped { theirs, known_after });
        }
        Ok(NamedBase { digest: self.digest, revision: self.revision })
    }
}
