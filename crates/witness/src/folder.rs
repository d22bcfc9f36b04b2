//! Conditional writes in a folder, which may be on a network file system.
//!
//! An object is an empty file `NAME.TEXT`, and a write renames it. A rename is atomic on the file server, and fails once the old
//! name is gone. A lock would let a paused member block the failover. With numbered files, a slow writer could create a deleted
//! number again.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_disk::{Disk, OpenMode};

use crate::store::{Answer, Call, StoreError, Stored};

/// A listing during a rename may show both names or neither, so it is repeated this often.
const LISTINGS_MAX: usize = 3;

/// The objects in one folder. The folder is never created: it may be a missing mount.
pub struct Folder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl Folder {
    /// The objects in the folder `root`.
    pub fn new(disk: Arc<dyn Disk>, root: PathBuf) -> Folder {
        Folder { disk, root }
    }

    /// Makes a call, and blocks until it has ended.
    pub fn execute(&self, name: &str, call: Call) -> Answer {
        let text = match call {
            Call::Read => self.read(name),
            Call::Create(text) => match self.create(name, &text) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    return Err(StoreError::Conflict);
                }
                created => created.map(|()| Some(text)),
            },
            Call::Replace(expected, text) => {
                let from = self.path(name, &expected.tag.unwrap_or_default());
                match self.disk.rename(&from, &self.path(name, &text)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        return Err(StoreError::Conflict);
                    }
                    renamed => renamed.map(|()| Some(text)),
                }
            }
            Call::Delete => self.delete(name).map(|()| None),
        };
        let failure = |error| StoreError::Failed(format!("{}: {error}", self.root.display()));
        Ok(text.map_err(failure)?.map(Stored::of_text))
    }

    /// Several files, as a restore of the folder leaves them, count as none: each could be renamed by another member.
    fn read(&self, name: &str) -> io::Result<Option<String>> {
        for _ in 0..LISTINGS_MAX {
            if let Ok([text]) = <[String; 1]>::try_from(self.texts(name)?) {
                return Ok(Some(text));
            }
        }
        Ok(None)
    }

    fn create(&self, name: &str, text: &str) -> io::Result<()> {
        self.disk.open(&self.path(name, text), OpenMode::Create)?;
        self.disk.sync_dir(&self.root)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.texts(name)?.iter().try_for_each(|text| self.disk.remove(&self.path(name, text)))
    }

    fn texts(&self, name: &str) -> io::Result<Vec<String>> {
        let text = |file: &String| Some(file.strip_prefix(name)?.strip_prefix('.')?.to_owned());
        Ok(self.disk.list(&self.root)?.iter().filter_map(text).collect())
    }

    fn path(&self, name: &str, text: &str) -> PathBuf {
        self.root.join(format!("{name}.{text}"))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_disk::FaultyDisk;

    use super::*;

    fn folder() -> Folder {
        let folder = Folder::new(Arc::new(FaultyDisk::new()), "/share".into());
        folder.disk.create_dir_all(&folder.root).unwrap();
        folder
    }

    fn replace(folder: &Folder, old: &str, new: &str) -> Answer {
        folder.execute("w", Call::Replace(Stored::of_text(old.into()).version, new.into()))
    }

    #[test]
    fn a_slow_write_fails_after_any_number_of_others_and_after_a_delete() {
        let folder = folder();
        folder.execute("w", Call::Create("1".into())).unwrap();
        for (old, new) in [("1", "2"), ("2", "3")] {
            let written = replace(&folder, old, new).unwrap();
            assert_eq!(replace(&folder, "1", "2"), Err(StoreError::Conflict));
            assert_eq!(folder.execute("w", Call::Read), Ok(written));
        }
        folder.execute("w", Call::Delete).unwrap();
        assert_eq!(replace(&folder, "3", "4"), Err(StoreError::Conflict));
        assert_eq!(folder.execute("w", Call::Read), Ok(None));
    }

    #[test]
    fn a_restored_file_beside_the_current_one_hides_both() {
        let folder = folder();
        for (name, text) in [("w", "1"), ("w", "2"), ("w2", "1")] {
            folder.execute(name, Call::Create(text.into())).unwrap();
        }
        assert_eq!(folder.execute("w", Call::Read), Ok(None));
        assert!(folder.execute("w2", Call::Read).unwrap().is_some());
    }

    #[test]
    fn a_missing_folder_is_an_error_and_is_not_created() {
        let folder = Folder::new(Arc::new(FaultyDisk::new()), "/share".into());
        for call in [Call::Create("1".into()), Call::Read] {
            assert!(matches!(folder.execute("w", call), Err(StoreError::Failed(_))));
        }
    }
}
