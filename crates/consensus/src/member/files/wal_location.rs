//! Notices at a start that the log is not where the settings say: `--wal-dir` was added, dropped or changed, or its volume is
//! missing. Such a member would look like an empty one until its first checkpoint.
//!
//! A member that opens its log outside of the default directory records that in a file. If the next start names another directory,
//! the two are compared. The log is never moved: the new directory may be a mount point without its volume.

use std::io;
use std::path::{Path, PathBuf};

use kvorum_disk::{Disk, KnownFiles, is_out_of_space};
use kvorum_machine::Layout;
use kvorum_types::{ClusterId, MemberId};
use kvorum_upgrade::old_layout;
use kvorum_wal::{Identity, OpenError};

use super::directory::{self, Directory};
use super::formats::{STARTS, WAL_LOCATION, WalLocation};
use super::owned::{self, DEFAULT_WAL_DIR};

/// The cause inside an [`OpenError::Io`] if the settings may name another directory than the one with the member's newest log.
#[derive(Debug, thiserror::Error)]
pub enum MisplacedLog {
    /// The newest log is in another directory.
    #[error(
        "this member's log is in {previous}, and not all of it is here. Nothing was changed: start the member with \
         --wal-dir {previous}, or move all files of the log from there to here{}",
        if *.may_be_copy { ". If this is a copy of a member, run `kvorum forget wal-location DATA_DIR`" } else { "" }
    )]
    Elsewhere {
        /// The directory in which the member has last opened its log.
        previous: PathBuf,
        /// True if the directory of the settings has a log too.
        may_be_copy: bool,
    },
    /// The directory has the log of another member than the one whose state is in the data directory.
    #[error(
        "this is the log of member {found}, and the data directory belongs to member {own}, or to another cluster. Nothing \
         was changed: mount the right volume, or correct --wal-dir. If the two do belong together, run `kvorum forget \
         wal-location DATA_DIR`"
    )]
    OtherOwner {
        /// The owner of the log.
        found: MemberId,
        /// The member that has last run in the data directory.
        own: MemberId,
    },
    /// The directory has no log, and the file that says where the log was last opened is corrupt.
    #[error(
        "there is no log here, and the file {0}, which says where the log was, is corrupt. Nothing was changed: start the \
         member with the --wal-dir that has its log. If the log is lost, run `kvorum forget wal-location DATA_DIR`"
    )]
    Unknown(PathBuf),
}

impl MisplacedLog {
    /// True if this is the cause of an error.
    pub fn is_in(error: &OpenError) -> bool {
        let OpenError::Io { source, .. } = error else { return false };
        source.get_ref().is_some_and(|inner| inner.is::<MisplacedLog>())
    }
}

/// The content of a directory for a log.
#[derive(Clone, Debug)]
enum Content {
    /// No log, or one without a record.
    Blank,
    Log {
        identity: Identity,
        newest_segment: Option<PathBuf>,
    },
    /// A corrupt log, or a part of one.
    Remains,
}

/// The directory in which the member has last opened its log.
pub fn last_wal_dir(disk: &dyn Disk, member_dir: &Path) -> io::Result<PathBuf> {
    let recorded = directory::read(disk, member_dir, &WAL_LOCATION)?;
    Ok(wal_dir_in(recorded.flatten().as_ref(), member_dir))
}

/// True if a member's directory holds data, or shows that the member has a log elsewhere. A start that failed early leaves files
/// that are neither. Corrupt files count as data.
pub fn has_member_data(disk: &dyn Disk, member_dir: &Path) -> bool {
    let is_blank = |dir: &Path| matches!(content(disk, dir), Ok(Content::Blank));
    let is_unused = last_wal_dir(disk, member_dir).is_ok_and(|dir| is_blank(&dir))
        && is_blank(&member_dir.join(DEFAULT_WAL_DIR))
        && kvorum_upgrade::log_evidence(disk, member_dir)
            .is_ok_and(|evidence| !evidence.has_state())
        && matches!(has_opened_state(disk, member_dir), Ok(false));
    !is_unused
}

/// Refuses a directory for the log if the member's newest log is elsewhere. Changes nothing.
pub(super) fn check(directory: &Directory) -> Result<(), OpenError> {
    let Directory { disk, member_dir, wal_dir } = directory;
    let path = member_dir.join(WAL_LOCATION.name);
    let refuse =
        |cause| Err(OpenError::Io { path: wal_dir.clone(), source: io::Error::other(cause) });
    let recorded = match directory.read(&WAL_LOCATION) {
        Err(source) => return Err(OpenError::Io { path: member_dir.clone(), source }),
        Ok(Some(None)) if matches!(content(&**disk, wal_dir)?, Content::Blank) => {
            return refuse(MisplacedLog::Unknown(path));
        }
        Ok(recorded) => recorded.flatten(),
    };
    let previous = wal_dir_in(recorded.as_ref(), member_dir);
    let recorded = recorded.map(|location| location.identity);
    if recorded.is_none() && previous == *wal_dir {
        return Ok(());
    }
    let here = content(&**disk, wal_dir)?;
    // Volumes may have been swapped. The entries of another member would be applied to this member's state.
    if let (Content::Log { identity, .. }, Some(own)) = (&here, recorded)
        && owner(*identity) != owner(own)
        && has_had_log(directory)?
    {
        return refuse(MisplacedLog::OtherOwner { found: identity.member, own: own.member });
    }
    if previous == *wal_dir {
        return Ok(());
    }
    if is_newest(&here, &content(&**disk, &previous)?, recorded) {
        return Ok(());
    }
    let may_be_copy = recorded.is_some() && matches!(here, Content::Log { .. });
    refuse(MisplacedLog::Elsewhere { previous, may_be_copy })
}

/// True if the member's directory shows that a start has opened a log, wherever that log is now.
pub(super) fn has_had_log(directory: &Directory) -> Result<bool, OpenError> {
    let Directory { disk, member_dir, .. } = directory;
    has_opened_state(&**disk, member_dir)
        .map_err(|source| OpenError::Io { path: member_dir.clone(), source })
}

impl Directory {
    /// Records the directory of a log that was just opened, if the directory or the log's owner has changed.
    pub(crate) fn record_wal_location(&self, identity: Identity) -> io::Result<()> {
        let is_default = self.wal_dir == self.member_dir.join(DEFAULT_WAL_DIR);
        let path = if is_default { PathBuf::new() } else { self.wal_dir.clone() };
        let is_known = match self.read(&WAL_LOCATION)? {
            Some(Some(known)) => known.path == path && owner(known.identity) == owner(identity),
            Some(None) => false,
            None => is_default,
        };
        if is_known {
            return Ok(());
        }
        match self.write(&WAL_LOCATION, &Some(WalLocation { identity, path })) {
            // A member has to start on a full disk. `has_had_log` guards it until a later start writes the file.
            Err(error) if is_out_of_space(error.kind()) => Ok(()),
            written => written,
        }
    }
}

fn wal_dir_in(location: Option<&WalLocation>, member_dir: &Path) -> PathBuf {
    let path = location.map(|it| it.path.clone()).filter(|path| !path.as_os_str().is_empty());
    path.unwrap_or_else(|| member_dir.join(DEFAULT_WAL_DIR))
}

/// True unless the previous directory has, or has had, more of the member's log than the directory in the settings.
fn is_newest(here: &Content, previous: &Content, recorded: Option<Identity>) -> bool {
    let is_outdated = |own: Identity| {
        recorded.is_some_and(|it| owner(it) == owner(own) && it.incarnation > own.incarnation)
    };
    let is_foreign = |log: Identity| recorded.is_some_and(|it| owner(it) != owner(log));
    match (here, previous) {
        (Content::Log { identity, .. }, _) if is_outdated(*identity) => false,
        (_, Content::Blank) => true,
        // Another member uses that directory now.
        (_, Content::Log { identity, .. }) if is_foreign(*identity) => true,
        (
            Content::Log { identity: own, newest_segment: own_segment },
            Content::Log { identity, newest_segment },
        ) => {
            owner(*own) == owner(*identity)
                && (own.incarnation, own_segment) >= (identity.incarnation, newest_segment)
        }
        (_, Content::Log { .. } | Content::Remains) => false,
    }
}

fn owner(identity: Identity) -> (ClusterId, MemberId) {
    (identity.cluster, identity.member)
}

/// True if a start has got as far as the state, which is opened after the log. The directory alone may be a mount point.
fn has_opened_state(disk: &dyn Disk, member_dir: &Path) -> io::Result<bool> {
    let state_dir = Layout { dir: member_dir.to_owned() }.state();
    let old_files = KnownFiles::find(disk, member_dir, old_layout::FILE_PATTERNS)?;
    Ok(!old_files.files().is_empty()
        || (disk.exists(&state_dir)? && disk.exists(&member_dir.join(STARTS.name))?))
}

fn content(disk: &dyn Disk, dir: &Path) -> Result<Content, OpenError> {
    let files = owned::of_log(disk, dir)
        .map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
    if files.files().is_empty() {
        return Ok(Content::Blank);
    }
    let is_segment = |file: &&PathBuf| file.extension().is_some_and(|end| end == "wal");
    let newest_segment = files.files().iter().filter(is_segment).max().cloned();
    let examine = || match kvorum_wal::identity(disk, dir)? {
        Some(_) if kvorum_wal::is_unused(disk, dir)? => Ok(Content::Blank),
        Some(identity) => Ok(Content::Log { identity, newest_segment }),
        None if kvorum_wal::has_records(disk, dir)? => Ok(Content::Remains),
        None => Ok(Content::Blank),
    };
    match examine() {
        Err(error @ OpenError::Io { .. }) => Err(error),
        examined => Ok(examined.unwrap_or(Content::Remains)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_types::Incarnation;

    use super::Content::{Blank, Remains};
    use super::*;

    fn identity(member: u64, run: u64) -> Identity {
        Identity { cluster: ClusterId(12), member: MemberId(member), incarnation: Incarnation(run) }
    }

    fn directory(disk: &FaultyDisk, wal_dir: &str) -> Directory {
        Directory {
            disk: Arc::new(disk.clone()),
            member_dir: "/member".into(),
            wal_dir: wal_dir.into(),
        }
    }

    fn log(member: u64, run: u64, segment: &str) -> Content {
        Content::Log { identity: identity(member, run), newest_segment: Some(segment.into()) }
    }

    #[test]
    fn another_directory_is_accepted_only_with_the_whole_and_newest_log() {
        let recorded = Some(identity(1, 5));
        for (case, here, previous, recorded, is_accepted) in [
            ("a first start", Blank, Blank, None, true),
            ("left behind", Blank, log(1, 7, "2"), None, false),
            ("left behind and corrupt", Blank, Remains, recorded, false),
            ("moved", log(1, 7, "2"), Blank, recorded, true),
            ("copied", log(1, 7, "2"), log(1, 7, "2"), recorded, true),
            ("half copied", log(1, 7, "1"), log(1, 7, "2"), recorded, false),
            ("copied without its identity", Remains, log(1, 7, "2"), recorded, false),
            ("half moved", log(1, 7, "1"), Remains, recorded, false),
            ("copied before the last run", log(1, 6, "2"), log(1, 7, "2"), recorded, false),
            ("an old copy, and a missing volume", log(1, 4, "2"), Blank, recorded, false),
            ("the log of another member", log(2, 9, "2"), log(1, 7, "2"), recorded, false),
            ("another member took the place", log(1, 7, "2"), log(2, 9, "3"), recorded, true),
        ] {
            assert_eq!(is_newest(&here, &previous, recorded), is_accepted, "{case}");
        }
    }

    #[test]
    fn the_file_has_the_documented_lines_and_only_another_directory_needs_it() {
        let (disk, dir) = (FaultyDisk::new(), Path::new("/member"));
        let text_after = |wal_dir: &str, run| {
            directory(&disk, wal_dir).record_wal_location(identity(11, run)).unwrap();
            assert_eq!(last_wal_dir(&disk, dir).unwrap(), Path::new(wal_dir));
            disk.contents(&dir.join(WAL_LOCATION.name))
                .ok()
                .map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(text_after("/member/wal", 1), None);
        assert_eq!(text_after("/log", 2).unwrap(), "c b 2\n/log\n");
        assert_eq!(text_after("/log", 3).unwrap(), "c b 2\n/log\n");
        assert_eq!(text_after("/member/wal", 4).unwrap(), "c b 4\n\n");
    }

    #[test]
    fn with_a_corrupt_file_a_member_does_not_start_without_its_log() {
        let disk = FaultyDisk::new();
        disk.create_dir_all(Path::new("/member")).unwrap();
        disk.set_contents(Path::new("/member/wal-location"), b"\0\0\0").unwrap();
        let error = check(&directory(&disk, "/member/wal")).unwrap_err();
        assert!(MisplacedLog::is_in(&error) && error.to_string().contains("/member/wal-location"));
    }
}
