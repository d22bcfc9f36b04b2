//! Errors of the catalog, and of lookups by time.

/// The catalog gave no answer in time. The caller continues without it; a write may still take effect.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the catalog is unavailable")]
pub struct Unavailable;

/// The reason why a catalog was discarded.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// sled returned an error: its files are corrupt, or the disk failed or is full.
    #[error("{0}")]
    Database(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// sled panicked.
    #[error("sled panicked")]
    Panicked,
    /// A call into sled did not return.
    #[error("sled hangs")]
    Hung,
    /// A row cannot be decoded, or another version has written the catalog.
    #[error("a row has an unknown format")]
    UnknownFormat,
    /// The catalog was made from another history than the store's.
    #[error("it does not match the store")]
    Mismatch,
}

/// The reason why no revision is known for a time.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TimeError {
    /// The time lies before the last compaction's revision.
    #[error("the revision of that time has been compacted")]
    Compacted,
    /// Revisions without a time may have been written before the time, or after it.
    #[error("the revision of that time is unknown: revision {revision} was written without a time")]
    Unmarked {
        /// The first of these revisions.
        revision: i64,
    },
    /// A clock went back, so that two stretches of history claim the time.
    #[error(
        "the revision of that time is unknown: a clock went back, and both revisions {} to {} and revisions {} to {} claim it",
        earlier[0], earlier[1], later[0], later[1]
    )]
    Ambiguous {
        /// The first and the last revision of one stretch.
        earlier: [i64; 2],
        /// Those of a later one.
        later: [i64; 2],
    },
}

/// The catalog's thread has not ended in time, and may still have its files open.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the catalog's thread has not ended in time")]
pub struct LeftBehind;
