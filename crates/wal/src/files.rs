//! The names of a log's files. Its directory may hold others, which are never touched.

/// The patterns of a log's files, for [`kvorum_disk::KnownFiles`]. The identity comes first: a log that has lost it never
/// opens, so an interrupted move or deletion leaves no shorter log.
pub const FILE_PATTERNS: &[&str] =
    &["identity", "identity.tmp", "????????????????.wal", "reused.tmp", "stopped", "stopped.tmp"];
