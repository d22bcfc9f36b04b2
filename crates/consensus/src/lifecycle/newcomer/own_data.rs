//! The directories of a member with autopilot: whether it can use them, the id that it has drawn, and setting them aside.

use std::io;
use std::path::{Path, PathBuf};

use kvorum_disk::{Disk, OpenMode, write_atomically};
use kvorum_machine::{self as machine, LogEvidence};
use kvorum_proto::peer::FormerIdentity;
use kvorum_types::{ClusterId, MemberId};
use kvorum_wal::OpenError;

use super::holders::Holders;
use super::{Arrival, disk_error};
use crate::errors::{FatalError, StartError};
use crate::health::start_records;
use crate::settings::Autopilot;

/// The file with the id that a newcomer has drawn, in hexadecimal.
const ID_FILE: &str = "id";

/// The file that says why the data cannot be used, where a start would not find that out again.
const UNUSABLE_FILE: &str = "unusable";

/// The file with the [`Holders`] that a newcomer has heard of.
const HOLDERS_FILE: &str = "holders";

/// The file that exists while the directories are written from a backup.
const RESTORING_FILE: &str = "restoring";

/// The most bytes that are read of these files.
const FILE_BYTES_MAX: usize = 4096;

/// An old directory is kept if the disk has this many times its size free.
const FREE_TIMES: u64 = 2;

/// True if a member cannot start on its data, but may under a new id.
pub fn can_rejoin(autopilot: &Autopilot, error: &StartError) -> bool {
    autopilot.others().next().is_some() && reason_of(error).is_some()
}

/// True if the next start of a member with autopilot cures the error that has stopped it.
pub fn is_cured_by_restart(error: &FatalError) -> bool {
    matches!(error, FatalError::NotAdmitted) || reason_of_fatal(error).is_some()
}

/// Notes for the next start of a member with autopilot that it cannot use its data, if `error` says so.
pub fn prepare_rejoin(
    disk: &dyn Disk,
    member_dir: &Path,
    autopilot: &Autopilot,
    error: &FatalError,
) {
    if let Some(reason) = reason_of_fatal(error).filter(|_| autopilot.others().next().is_some()) {
        // Without the file the next start meets the error again.
        drop(write_atomically(disk, &member_dir.join(UNUSABLE_FILE), &[reason.as_bytes()]));
    }
}

/// Lets a member use its data again, which an operator forces to form a new cluster.
pub(in super::super) fn clear_unusable(disk: &dyn Disk, member_dir: &Path) -> io::Result<()> {
    remove(disk, &member_dir.join(UNUSABLE_FILE))
}

fn reason_of(error: &StartError) -> Option<String> {
    match error {
        StartError::Log(error @ (OpenError::Corrupt { .. } | OpenError::BadIdentity { .. })) => {
            Some(format!("its log is damaged: {error}"))
        }
        StartError::Removed => reason_of_fatal(&FatalError::Removed),
        StartError::Fatal(error) => reason_of_fatal(error),
        _ => None,
    }
}

fn reason_of_fatal(error: &FatalError) -> Option<String> {
    match error {
        FatalError::Removed => Some("it was removed from the cluster".to_owned()),
        FatalError::LogLost { peer } => {
            Some(format!("it has lost the log that member {peer} has seen"))
        }
        FatalError::Outdated { peer, what, .. } => {
            Some(format!("it is an older copy: member {peer} has seen {what}"))
        }
        FatalError::Machine(error) => match &**error {
            machine::FatalError::RecordLost { record, .. } => {
                Some(format!("an entry needs {record}, which is lost"))
            }
            _ => None,
        },
        _ => None,
    }
}

/// The content of a member's directories.
pub(super) enum Found {
    Usable(ClusterId, MemberId),
    /// No vote, no entry and no state.
    Empty,
    Unusable(Unusable),
}

pub(super) struct Unusable {
    pub(super) reason: String,
    pub(super) former: FormerIdentity,
    /// False if the directories hold nothing worth keeping.
    has_data: bool,
}

/// The directories of a member.
pub(super) struct OwnData<'a> {
    disk: &'a dyn Disk,
    member_dir: &'a Path,
    wal_dir: &'a Path,
}

impl<'a> OwnData<'a> {
    pub(super) fn of(arrival: &Arrival<'a>) -> OwnData<'a> {
        OwnData { disk: arrival.disk, member_dir: arrival.member_dir, wal_dir: arrival.wal_dir }
    }

    /// Changes no file.
    pub(super) fn examine(&self, arrival: &Arrival<'_>) -> Result<Found, StartError> {
        let stored = kvorum_wal::identity(self.disk, self.wal_dir).ok().flatten();
        let (has_data, damage) = match self.has_data() {
            Ok(has_data) => (has_data, None),
            Err(error) if can_rejoin(arrival.autopilot, &error) => (true, reason_of(&error)),
            Err(error) => return Err(error),
        };
        let marked = self.read(UNUSABLE_FILE).map_err(disk_error)?;
        let reason = marked.or(damage).or(arrival.failure.and_then(reason_of));
        let (cluster, member) = stored.map(|it| (it.cluster, it.member)).unwrap_or_default();
        let former = FormerIdentity { cluster_id: cluster.0, member_id: member.0 };
        Ok(match reason {
            Some(reason) => Found::Unusable(Unusable { reason, former, has_data }),
            None if has_data => Found::Usable(cluster, member),
            None => Found::Empty,
        })
    }

    fn has_data(&self) -> Result<bool, StartError> {
        let has_state = LogEvidence::read(self.disk, self.member_dir)?.has_state();
        if has_state && kvorum_wal::identity(self.disk, self.wal_dir)?.is_none() {
            let what =
                "there is no log here, though the data directory has a state (is --wal-dir right?)";
            return Err(OpenError::BadIdentity { path: self.wal_dir.to_owned(), what }.into());
        }
        Ok(has_state || !kvorum_wal::is_unused(self.disk, self.wal_dir)?)
    }

    /// The id of an empty member: the one that it has drawn before, or else `drawn`. Durable on return.
    pub(super) fn id(&self, drawn: MemberId) -> io::Result<MemberId> {
        let starts = start_records::path(self.member_dir);
        let has_log = kvorum_wal::identity(self.disk, self.wal_dir).is_ok_and(|it| it.is_some());
        // A log in another directory was wiped, and may have had votes under the saved id.
        if !has_log && self.disk.exists(&starts)? {
            remove(self.disk, &self.member_dir.join(ID_FILE))?;
            remove(self.disk, &starts)?;
        }
        let id = self.saved_id()?.unwrap_or(drawn);
        self.save_id(id).map(|()| id)
    }

    pub(super) fn holders(&self) -> io::Result<Holders> {
        Ok(Holders::parse(&self.read(HOLDERS_FILE)?.unwrap_or_default()))
    }

    pub(super) fn save_holders(&self, holders: &Holders) -> io::Result<()> {
        let path = self.member_dir.join(HOLDERS_FILE);
        match holders.first() {
            Some(_) => write_atomically(self.disk, &path, &[holders.to_string().as_bytes()]),
            None => remove(self.disk, &path),
        }
    }

    fn saved_id(&self) -> io::Result<Option<MemberId>> {
        let id = self.read(ID_FILE)?.and_then(|text| u64::from_str_radix(text.trim(), 16).ok());
        Ok(id.filter(|id| *id != 0).map(MemberId))
    }

    pub(super) fn save_id(&self, id: MemberId) -> io::Result<()> {
        if self.saved_id()? == Some(id) {
            return Ok(());
        }
        self.disk.create_dir_all(self.member_dir)?;
        write_atomically(self.disk, &self.member_dir.join(ID_FILE), &[format!("{id}\n").as_bytes()])
    }

    pub(super) fn begin_restore(&self) -> io::Result<()> {
        write_atomically(self.disk, &self.member_dir.join(RESTORING_FILE), &[])
    }

    pub(super) fn end_restore(&self) -> io::Result<()> {
        remove(self.disk, &self.member_dir.join(RESTORING_FILE))?;
        self.disk.sync_dir(self.member_dir)
    }

    /// Deletes what an interrupted restore has written. No member has run on it.
    pub(super) fn discard_unfinished_restore(&self) -> io::Result<()> {
        if !self.disk.exists(&self.member_dir.join(RESTORING_FILE))? {
            return Ok(());
        }
        for dir in [self.wal_dir, self.member_dir] {
            if self.disk.exists(dir)? {
                self.empty(dir, &[ID_FILE, RESTORING_FILE])?;
            }
        }
        self.end_restore()
    }

    fn empty(&self, dir: &Path, kept: &[&str]) -> io::Result<()> {
        for name in self
            .disk
            .list(dir)?
            .iter()
            .filter(|name| *name != "lost+found" && !kept.contains(&name.as_str()))
        {
            let path = dir.join(name);
            self.disk.remove(&path).or_else(|_| self.disk.remove_dir_all(&path))?;
        }
        self.disk.sync_dir(dir)
    }

    /// Moves the directories out of the way. The log goes first: a state without a log is never taken for usable.
    pub(super) fn set_aside(&self, unusable: &Unusable) -> io::Result<()> {
        let separate_log = Some(self.wal_dir).filter(|dir| !dir.starts_with(self.member_dir));
        let mut kept = Vec::new();
        for dir in separate_log.into_iter().chain([self.member_dir]) {
            if self.disk.exists(dir)? {
                kept.extend(self.move_away(dir, unusable.has_data)?);
            }
        }
        tracing::info!(?kept, "autopilot: set the old data aside: this member has a new id");
        Ok(())
    }

    /// Returns the new path of a directory, or None if it was emptied.
    fn move_away(&self, dir: &Path, has_data: bool) -> io::Result<Option<PathBuf>> {
        let aside = dir.with_added_extension("old");
        if has_data {
            if self.disk.exists(&aside)? {
                self.disk.remove_dir_all(&aside)?;
            }
            let has_space = self.disk.available_bytes(dir)? / FREE_TIMES >= self.bytes_in(dir);
            // A mount point cannot be renamed.
            if has_space && self.disk.rename(dir, &aside).is_ok() {
                return Ok(Some(aside));
            }
        }
        // The mark goes last, so that an interrupted deletion is repeated.
        if dir == self.member_dir {
            write_atomically(self.disk, &dir.join(UNUSABLE_FILE), &[b"it was being deleted"]).ok();
        }
        self.empty(dir, &[UNUSABLE_FILE])?;
        remove(self.disk, &dir.join(UNUSABLE_FILE)).map(|()| None)
    }

    /// The size of a file, or of all files in a directory.
    fn bytes_in(&self, path: &Path) -> u64 {
        match self.disk.list(path) {
            Ok(names) => names.iter().map(|name| self.bytes_in(&path.join(name))).sum(),
            Err(_) => self.disk.open(path, OpenMode::Read).and_then(|file| file.len()).unwrap_or(0),
        }
    }

    fn read(&self, name: &str) -> io::Result<Option<String>> {
        let path = self.member_dir.join(name);
        if !self.disk.exists(&path)? {
            return Ok(None);
        }
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let length = self.disk.open(&path, OpenMode::Read)?.read_at(0, &mut bytes)?;
        Ok(Some(String::from_utf8_lossy(&bytes[..length]).into_owned()))
    }
}

fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.exists(path)? { disk.remove(path) } else { Ok(()) }
}
