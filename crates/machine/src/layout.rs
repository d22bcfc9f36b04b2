//! The machine's directories.

use std::path::{Path, PathBuf};

/// The paths below a member's directory.
///
/// ```text
/// member/
///   state/
///     segment-000000000007                    changes of consecutive revisions
///     manifest-00000000000000104221-000012    the state after applying that index, and its segments
///     manifest-00000000000000052113-000011    its predecessor
/// ```
#[derive(Clone, Debug)]
pub struct Layout {
    /// The member's directory.
    pub dir: PathBuf,
}

/// The patterns of the files that a crash may leave incomplete.
pub(crate) const TEMPORARY_PATTERNS: &[&str] = &["state/new-manifest-#.tmp", "state/backup-#.tmp"];

impl Layout {
    /// The patterns of the state's files below a member's directory, for [`kvorum_disk::KnownFiles`]. Manifests come first,
    /// so that an interrupted deletion leaves none without its segments.
    pub const FILE_PATTERNS: &[&str] =
        &["state/manifest-#-#", "state/segment-#", TEMPORARY_PATTERNS[0], TEMPORARY_PATTERNS[1]];

    /// True for the file of a manifest that is being written.
    pub fn is_new_manifest(path: &Path) -> bool {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"new-manifest-"))
    }

    /// The directory of the segments and manifests.
    pub fn state(&self) -> PathBuf {
        self.dir.join("state")
    }
}
