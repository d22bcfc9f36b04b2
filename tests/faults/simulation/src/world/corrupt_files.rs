//! The segments and manifests of a member that a fault has corrupted.

use std::collections::BTreeSet;
use std::path::PathBuf;

use kvorum_disk::{Disk, FaultyDisk};

/// The paths of corrupt files, some of which may be deleted.
#[derive(Default)]
pub(super) struct CorruptFiles(BTreeSet<PathBuf>);

impl CorruptFiles {
    pub fn insert(&mut self, path: PathBuf) {
        self.0.insert(path);
    }

    /// Adds the files that stray writes have corrupted.
    pub fn take_from(&mut self, disk: &FaultyDisk) {
        self.0.extend(disk.take_damage().into_iter().map(|op| op.path));
    }

    /// Those that still exist.
    pub fn left_on(&self, disk: &FaultyDisk) -> BTreeSet<PathBuf> {
        // A planned fault of the disk must not hit this look.
        let copy = disk.fork();
        self.0.iter().filter(|path| copy.exists(path).unwrap_or(false)).cloned().collect()
    }

    /// Forgets the deleted files. Call it before a start: the new run may use their names again.
    pub fn forget_deleted(&mut self, disk: &FaultyDisk) {
        self.take_from(disk);
        self.0 = self.left_on(disk);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_new_file_with_the_name_of_a_deleted_one_is_not_corrupt() {
        let (disk, dir) = (FaultyDisk::new(), Path::new("/state"));
        let [kept, deleted] = ["segment-8", "segment-9"].map(|name| dir.join(name));
        let mut files = CorruptFiles([kept.clone(), deleted.clone()].into());
        disk.create_dir_all(dir).expect("a directory");
        disk.set_contents(&kept, b"damaged").expect("a file");
        files.forget_deleted(&disk);
        disk.set_contents(&deleted, b"new").expect("a file");
        assert_eq!(files.left_on(&disk), [kept].into());
    }
}
