//! The files that a newcomer keeps before it has a log: its id, the members with data, and the mark of a restore.

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, write_atomically};
use kvorum_types::MemberId;
use kvorum_wal::{Identity, OpenError};

use super::Arrival;
use super::holders::Holders;
use crate::environment::small_file::{self, remove};
use crate::health::start_records;
use crate::member::directory::member_files::{self, HOLDERS, ID, RESTORING};

/// The small files in the directory of a member with autopilot.
pub(super) struct SmallFiles<'a> {
    disk: &'a dyn Disk,
    member_dir: &'a Path,
    wal_dir: &'a Path,
}

impl<'a> SmallFiles<'a> {
    pub(super) fn of(arrival: &Arrival<'a>) -> SmallFiles<'a> {
        SmallFiles { disk: arrival.disk, member_dir: arrival.member_dir, wal_dir: arrival.wal_dir }
    }

    /// The id of an empty member: the one that it has drawn before, or else `drawn`. Durable on return.
    pub(super) fn id(&self, drawn: MemberId) -> io::Result<MemberId> {
        let starts = start_records::path(self.member_dir);
        let has_log = readable_identity(self.disk, self.wal_dir)?.is_some();
        // A log that was wiped may have had votes under the saved id.
        if !has_log && self.disk.exists(&starts)? {
            remove(self.disk, &self.member_dir.join(ID))?;
            remove(self.disk, &starts)?;
        }
        let id = self.saved_id()?.unwrap_or(drawn);
        self.save_id(id).map(|()| id)
    }

    pub(super) fn save_id(&self, id: MemberId) -> io::Result<()> {
        if self.saved_id()? == Some(id) {
            return Ok(());
        }
        self.disk.create_dir_all(self.member_dir)?;
        write_atomically(self.disk, &self.member_dir.join(ID), &[format!("{id}\n").as_bytes()])
    }

    pub(super) fn holders(&self) -> io::Result<Holders> {
        Ok(Holders::parse(&self.read(HOLDERS)?.unwrap_or_default()))
    }

    pub(super) fn save_holders(&self, holders: &Holders) -> io::Result<()> {
        let path = self.member_dir.join(HOLDERS);
        match holders.first() {
            Some(_) => write_atomically(self.disk, &path, &[holders.to_string().as_bytes()]),
            None => remove(self.disk, &path),
        }
    }

    pub(super) fn begin_restore(&self) -> io::Result<()> {
        write_atomically(self.disk, &self.member_dir.join(RESTORING), &[])
    }

    pub(super) fn end_restore(&self) -> io::Result<()> {
        remove(self.disk, &self.member_dir.join(RESTORING))?;
        self.disk.sync_dir(self.member_dir)
    }

    /// Deletes what an interrupted restore has written. No member has run on it.
    pub(super) fn discard_unfinished_restore(&self) -> io::Result<()> {
        if !self.disk.exists(&self.member_dir.join(RESTORING))? {
            return Ok(());
        }
        // A restore writes its log under the saved id. Another log is on a volume that was missing then.
        let owner = readable_identity(self.disk, self.wal_dir)?;
        let is_restored = match owner {
            Some(identity) => Some(identity.member) == self.saved_id()?,
            None => true,
        };
        member_files::of_state(self.disk, self.member_dir)?.remove(self.disk)?;
        if is_restored {
            let log = member_files::of_log(self.disk, self.wal_dir)?;
            log.remove(self.disk)?;
        }
        self.end_restore()
    }

    fn saved_id(&self) -> io::Result<Option<MemberId>> {
        let id = self.read(ID)?.and_then(|text| u64::from_str_radix(text.trim(), 16).ok());
        Ok(id.filter(|id| *id != 0).map(MemberId))
    }

    fn read(&self, name: &str) -> io::Result<Option<String>> {
        small_file::read_text(self.disk, &self.member_dir.join(name))
    }
}

/// The identity of a log. None if it is missing or damaged. An error of the disk says neither.
pub(super) fn readable_identity(disk: &dyn Disk, wal_dir: &Path) -> io::Result<Option<Identity>> {
    match kvorum_wal::identity(disk, wal_dir) {
        Err(OpenError::Io { path, source }) => {
            Err(io::Error::new(source.kind(), format!("{}: {source}", path.display())))
        }
        read => Ok(read.ok().flatten()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_types::ClusterId;

    use super::*;

    #[test]
    fn an_unfinished_restore_is_discarded_without_other_files_or_another_log() {
        let (member_dir, wal_dir) = (Path::new("/member"), Path::new("/log"));
        for (owner, log_stays) in [(7, false), (8, true)] {
            let disk = FaultyDisk::new();
            let files = SmallFiles { disk: &disk, member_dir, wal_dir };
            files.save_id(MemberId(7)).and_then(|()| files.begin_restore()).unwrap();
            let options = kvorum_wal::Options { segment_bytes: 64 << 10, ..Default::default() };
            let shared = Arc::new(disk.clone());
            kvorum_wal::open(shared, wal_dir, ClusterId(1), MemberId(owner), options).unwrap();
            disk.create_dir_all(&member_dir.join("state")).unwrap();
            for path in ["/log/notes", "/member/notes", "/member/state/segment-000000000001"] {
                disk.set_contents(Path::new(path), b"").unwrap();
            }
            files.discard_unfinished_restore().unwrap();
            assert_eq!(disk.list(member_dir).unwrap(), ["id", "notes"]);
            assert!(disk.exists(&wal_dir.join("notes")).unwrap());
            assert_eq!(disk.list(wal_dir).unwrap().len() > 1, log_stays);
        }
    }
}
