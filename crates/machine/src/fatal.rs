//! The errors that stop a member, and the distinction between such an error and a refused command.

use kvorum_mvcc as mvcc;
use kvorum_types::{Position, Revision};

use crate::command_error::CommandError;
use crate::range::RangeError;

/// The reason this member's state may no longer match the log. After such an error the machine applies and publishes
/// nothing more.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    /// The store failed, or found its data corrupt.
    #[error("the store failed: {0}")]
    Store(#[source] mvcc::ReadError),
    /// A command needs a record that is corrupt, and no copy of it exists.
    #[error(
        "entry {position} needs {record}, which is corrupt, and no other member has a copy. Check the disk. If other \
         members run, replace this one (`kvorumctl member remove`, an empty data directory, `kvorumctl member add`). \
         Otherwise restore a backup; `kvorum snapshot salvage DATA_DIR FILE` makes one of what is left"
    )]
    RecordLost {
        /// The position of the entry.
        position: Position,
        /// The key and revision of the record.
        record: mvcc::MissingRecord,
    },
    /// A range that passed its checks before the transaction wrote could not be read during it.
    #[error("a range within a transaction failed: {0}")]
    Range(#[source] RangeError),
    /// An entry was applied out of order: an index was skipped or repeated.
    #[error("entries are out of order: got entry {found}, expected index {expected}")]
    OutOfOrder {
        /// The index that should come next.
        expected: u64,
        /// The position of the entry received.
        found: Position,
    },
    /// An entry's payload is not an encoded `Entry`.
    #[error("entry {position} cannot be decoded: {source}")]
    MalformedEntry {
        /// The position of the entry.
        position: Position,
        /// The error from the decoder.
        source: prost::DecodeError,
    },
    /// The entry holds a command of a kind this version does not know: a newer member proposed it.
    #[error("entry {position} holds a command of kind {kind}, which this version does not know")]
    UnknownCommand {
        /// The position of the entry.
        position: Position,
        /// The number of the command's kind.
        kind: i32,
    },
    /// The entry holds a batch or command in a format version this version does not know.
    #[error(
        "entry {position} holds a {what} of unsupported format version {found}, the newest known is {known}"
    )]
    UnknownFormatVersion {
        /// The position of the entry.
        position: Position,
        /// `batch` or `command`.
        what: &'static str,
        /// The version found.
        found: u32,
        /// The newest version this member supports.
        known: u32,
    },
    /// The cluster now uses commands that this version does not know.
    #[error(
        "the cluster uses cluster version {cluster_version} from entry {position} on: this member needs kvorum {first_version} or newer"
    )]
    UnknownClusterVersion {
        /// The position of the entry.
        position: Position,
        /// The new cluster version.
        cluster_version: u32,
        /// The first release that supports this cluster version.
        first_version: String,
    },
    /// The machine was called after an earlier error had stopped it.
    #[error("the state machine stopped after an earlier error")]
    Stopped,
}

impl FatalError {
    /// The revision of the corrupt record, if that is the only cause.
    pub(crate) fn corrupt_revision(&self) -> Option<Revision> {
        match self {
            FatalError::Store(mvcc::ReadError::Corrupt { revision })
            | FatalError::Range(RangeError::Store(mvcc::ReadError::Corrupt { revision })) => {
                Some(*revision)
            }
            _ => None,
        }
    }
}

/// The reason a command did not succeed: either the command was refused, or the member must stop.
#[derive(Debug)]
pub(crate) enum Failure {
    Command(CommandError),
    Fatal(FatalError),
}

impl Failure {
    /// A store failure that no request can cause, so the member must stop.
    pub(crate) fn store(error: mvcc::ReadError) -> Failure {
        Failure::Fatal(FatalError::Store(error))
    }

    /// The failure of a range request that had passed its checks, so the member must stop.
    pub(crate) fn range(error: RangeError) -> Failure {
        Failure::Fatal(FatalError::Range(error))
    }
}

impl<E: Into<CommandError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Command(error.into())
    }
}
