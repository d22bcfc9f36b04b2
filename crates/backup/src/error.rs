//! Errors of a location. None of them shows a credential.

use std::io;

/// The reason why a location could not be used, or a state could not be read from it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A URL, a key or the credentials cannot be used.
    #[error("{0}")]
    Setting(String),
    /// A request has failed.
    #[error("{0}")]
    Request(String),
    /// A request is not permitted: a permission is missing, the object is locked, or the file system is read-only.
    #[error("{0}")]
    Refused(String),
    /// A listed object is gone.
    #[error("the object {0} is missing")]
    Gone(String),
    /// The chain of changes is broken.
    #[error(
        "an object is missing: {line}/changes-{index:012}-..., with the changes after revision {revision}; \
         that revision is the last one that can be restored from this chain"
    )]
    Missing {
        /// The folder of the cluster.
        line: String,
        /// The index at which the chain ends.
        index: u64,
        /// The revision at which it ends.
        revision: i64,
    },
    /// An object does not match its digest or its name.
    #[error("the object {name} is damaged: {what}")]
    Damaged {
        /// Its name.
        name: String,
        /// The check that has failed.
        what: String,
    },
    /// An object is encrypted to other keys.
    #[error(
        "the object {0} is encrypted, and no key opens it: give the right one with --backup-identity"
    )]
    WrongKey(String),
    /// The location has no backups.
    #[error("there are no backups")]
    Empty,
    /// The location has backups, but not the one that was asked for.
    #[error("{0}")]
    NotFound(String),
    /// The member's state or a local file could not be read or written.
    #[error("{0}")]
    Local(io::Error),
    /// The caller has stopped.
    #[error("stopped")]
    Cancelled,
}

/// An error of this crate passes through readers and writers unchanged.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        error.downcast().unwrap_or_else(Error::Local)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::other(error)
    }
}
