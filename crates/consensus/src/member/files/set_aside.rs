//! Takes a member's old data out of its directories, so that it can start there under a new id.
//!
//! The directories stay, with all files that are not kvorum's (`owned`): they may be mount points.
//!
//! | files | are moved to |
//! |---|---|
//! | in the member's directory, with a log in its default directory | `member.old`, in the same layout |
//! | of a log elsewhere, and any that are on another file system than `member.old` | `kvorum.old` in their own directory |
//!
//! Data of a member that a forced cluster has removed may be the last copy of acknowledged writes. It is always retained,
//! in `member.before-ID` and `kvorum.before-ID` with the member's new id. Only the operator deletes those.
//!
//! # Steps
//!
//! 1. The data that was retained last time is deleted, if this data is to be retained.
//! 2. A marker file is created, whose name is the [`Disposal`].
//! 3. The files are moved or deleted one by one, the log's identity first.
//! 4. The marker is removed.
//!
//! A start that finds the marker and no identity repeats steps 3 and 4. With the identity in place no file has left, and
//! the start only removes the marker.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use kvorum_disk::{BallastDisk, KnownFiles, OpenMode};
use kvorum_types::MemberId;
use kvorum_upgrade::old_layout;

use super::Directory;
use super::formats::{ID, LIFECYCLE, RESTORING, Record, STARTS, WAL_LOCATION};
use super::owned::{self, DEFAULT_WAL_DIR};
use crate::environment::{StartError, file_error};

/// The beginning of the marker's name for [`Disposal::Preserve`].
const PRESERVING: &str = "preserving-";

/// Old data is retained if its disks have this many times its size free.
const FREE_TIMES: u64 = 2;

/// The fate of a member's old data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Disposal {
    /// Retained until the next data is set aside.
    Keep,
    /// Retained for good, under the member's new id.
    Preserve(MemberId),
    Delete,
}

impl Disposal {
    fn marker(self) -> String {
        match self {
            Disposal::Keep => "setting-aside".to_owned(),
            Disposal::Preserve(id) => format!("{PRESERVING}{id}"),
            Disposal::Delete => "deleting".to_owned(),
        }
    }

    fn of_marker(name: &str) -> Option<Disposal> {
        let id = name.strip_prefix(PRESERVING).and_then(|id| u64::from_str_radix(id, 16).ok());
        let preserve = id.map(|id| Disposal::Preserve(MemberId(id)));
        [Disposal::Keep, Disposal::Delete]
            .into_iter()
            .chain(preserve)
            .find(|it| it.marker() == name)
    }

    /// The extension of the directories that keep the data.
    fn extension(self) -> String {
        match self {
            Disposal::Keep | Disposal::Delete => "old".to_owned(),
            Disposal::Preserve(id) => format!("before-{id}"),
        }
    }

    /// The directory for files that cannot leave the file system of `dir`.
    fn within(self, dir: &Path) -> PathBuf {
        dir.join("kvorum").with_extension(self.extension())
    }
}

impl Directory {
    /// Sets the data aside, or deletes it. Returns the directories that hold it now. Durable on return.
    pub(crate) fn discard(&self, has_data: bool) -> io::Result<BTreeSet<PathBuf>> {
        if has_data {
            self.remove_earlier()?;
        }
        let disposal =
            if has_data && self.has_space()? { Disposal::Keep } else { Disposal::Delete };
        self.dispose(disposal)
    }

    /// Sets the data aside for good. `successor` is the member's new id. Returns as [`Directory::discard`] does.
    pub(crate) fn preserve(&self, successor: MemberId) -> io::Result<BTreeSet<PathBuf>> {
        self.dispose(Disposal::Preserve(successor))
    }

    fn dispose(&self, disposal: Disposal) -> io::Result<BTreeSet<PathBuf>> {
        self.disk.create_dir_all(&self.member_dir)?;
        self.remove_path(&self.member_dir.join(BallastDisk::FILE))?;
        // An empty file needs no space.
        self.disk.open(&self.member_dir.join(disposal.marker()), OpenMode::Replace)?;
        self.disk.sync_dir(&self.member_dir)?;
        self.clear(disposal)
    }

    /// Completes an interrupted [`Directory::discard`], or cancels one that has not touched the data.
    pub(crate) fn finish_setting_aside(&self) -> io::Result<()> {
        for disposal in self.begun_disposals()? {
            let marker = self.member_dir.join(disposal.marker());
            match kvorum_wal::identity(&*self.disk, &self.wal_dir) {
                Ok(None) => drop(self.clear(disposal)?),
                Err(kvorum_wal::OpenError::Io { source, .. }) => return Err(source),
                Ok(Some(_)) | Err(_) => self.disk.remove(&marker)?,
            }
        }
        Ok(())
    }

    /// True if a start was interrupted while it set data aside.
    pub(super) fn is_setting_aside(&self) -> io::Result<bool> {
        Ok(!self.begun_disposals()?.is_empty())
    }

    /// Prepares a directory without data for a restore.
    pub(crate) fn begin_restore(&self) -> Result<(), StartError> {
        // The marker comes first, so that the next start discards a restore that a crash has interrupted.
        self.write(&RESTORING, &()).map_err(file_error)?;
        // An earlier start may have left an unused log. The files that describe it go too, or it would count as lost.
        self.remove(&STARTS).and_then(|()| self.remove(&WAL_LOCATION)).map_err(file_error)?;
        Ok(kvorum_wal::discard_unused(&*self.disk, &self.wal_dir)?)
    }

    /// Records that the member with this id belongs to an attempt that ends with so many voters, or with 0 to none.
    pub(crate) fn record_attempt(&self, member: MemberId, attempt_quorum: u32) -> io::Result<()> {
        let record = self.read(&LIFECYCLE)?.filter(|record| record.member == member);
        let record = record.unwrap_or(Record { member, ..Record::default() });
        match record.attempt_quorum == attempt_quorum {
            true => Ok(()),
            false => self.write(&LIFECYCLE, &Record { attempt_quorum, ..record }),
        }
    }

    /// Marks the data of a member as that of a lost attempt, so that the next start calls [`Directory::discard_restore`].
    pub(crate) fn mark_attempt_as_lost(&self, member: MemberId) -> io::Result<()> {
        // The saved id names the log that is to be deleted. A member that has joined without autopilot has saved none.
        self.write(&ID, &Some(member))?;
        self.write(&RESTORING, &())
    }

    /// Deletes the data of an attempt to restore. It has served no client.
    pub(crate) fn discard_restore(&self) -> io::Result<()> {
        // A restore writes its log under the saved id, which the record of the attempt repeats. Another log is on a volume that
        // was missing then.
        let owner = self.readable_identity()?.map(|identity| identity.member);
        let in_attempt = self.read(&LIFECYCLE)?.filter(|record| record.attempt_quorum > 0);
        let restored = self.read(&ID)?.flatten().or(in_attempt.map(|record| record.member));
        let is_restored_log = owner.is_none() || owner == restored;
        owned::of_state(&*self.disk, &self.member_dir)?.remove(&*self.disk)?;
        if is_restored_log {
            owned::of_log(&*self.disk, &self.wal_dir)?.remove(&*self.disk)?;
        }
        // The next attempt must not be taken for this one, whose cluster id follows from the ids of its members.
        self.remove(&ID)?;
        self.remove(&RESTORING)
    }

    /// The id that this member has drawn at an earlier start, unless its log was wiped since: it may have voted under that id.
    pub(crate) fn drawn_id(&self) -> io::Result<Option<MemberId>> {
        if self.readable_identity()?.is_none() && self.has(&STARTS)? {
            self.remove(&ID)?;
            self.remove(&STARTS)?;
        }
        Ok(self.read(&ID)?.flatten())
    }

    fn begun_disposals(&self) -> io::Result<Vec<Disposal>> {
        if !self.disk.exists(&self.member_dir)? {
            return Ok(Vec::new());
        }
        let names = self.disk.list(&self.member_dir)?;
        Ok(names.iter().filter_map(|name| Disposal::of_marker(name)).collect())
    }

    fn clear(&self, disposal: Disposal) -> io::Result<BTreeSet<PathBuf>> {
        let mut retained = BTreeSet::new();
        for (known, aside) in self.file_groups(disposal)? {
            for file in known.files() {
                match disposal {
                    Disposal::Keep | Disposal::Preserve(_) => {
                        retained.insert(self.move_file(&known, file, &aside, disposal)?);
                    }
                    Disposal::Delete => self.disk.remove(&known.dir().join(file))?,
                }
            }
        }
        // Empty directories of the old layout would look like data to convert.
        old_layout::remove(&*self.disk, &self.member_dir)?;
        self.disk.remove(&self.member_dir.join(disposal.marker()))?;
        Ok(retained)
    }

    /// The member's files, the log first, each group with the directory to which it is moved.
    fn file_groups(&self, disposal: Disposal) -> io::Result<[(KnownFiles, PathBuf); 3]> {
        let aside = self.aside(disposal);
        let log_aside = match self.wal_dir == self.member_dir.join(DEFAULT_WAL_DIR) {
            true => aside.join(DEFAULT_WAL_DIR),
            false => disposal.within(&self.wal_dir),
        };
        Ok([
            (owned::of_log(&*self.disk, &self.wal_dir)?, log_aside),
            (owned::of_state(&*self.disk, &self.member_dir)?, aside.clone()),
            (owned::small(&*self.disk, &self.member_dir)?, aside),
        ])
    }

    fn aside(&self, disposal: Disposal) -> PathBuf {
        self.member_dir.with_added_extension(disposal.extension())
    }

    /// Returns the directory that keeps the file.
    fn move_file(
        &self,
        known: &KnownFiles,
        file: &Path,
        aside: &Path,
        disposal: Disposal,
    ) -> io::Result<PathBuf> {
        let move_to = |dir: &Path| {
            let target = dir.join(file);
            self.disk.create_dir_all(target.parent().unwrap_or(dir))?;
            self.disk.rename(&known.dir().join(file), &target).map(|()| dir.to_owned())
        };
        let crosses = |error: &io::Error| error.kind() == io::ErrorKind::CrossesDevices;
        match move_to(aside) {
            Err(error) if crosses(&error) => {}
            moved => return moved,
        }
        match move_to(&disposal.within(known.dir())) {
            Err(error) if crosses(&error) => {}
            moved => return moved,
        }
        // The file's subdirectory is a mount point of its own.
        let subdir: PathBuf = file.components().take(1).collect();
        move_to(&disposal.within(&known.dir().join(subdir)))
    }

    fn remove_earlier(&self) -> io::Result<()> {
        owned::remove_log_files(&*self.disk, &Disposal::Keep.within(&self.wal_dir))?;
        let subdirs = ["state", "catalog"].map(|name| self.member_dir.join(name));
        for dir in subdirs.iter().map(PathBuf::as_path).chain([&*self.member_dir]) {
            owned::remove_member_files(&*self.disk, &Disposal::Keep.within(dir))?;
        }
        owned::remove_member_files(&*self.disk, &self.aside(Disposal::Keep))
    }

    /// True if each disk has enough free space to keep its part of the data.
    fn has_space(&self) -> io::Result<bool> {
        let [(log, _), (state, _), _] = self.file_groups(Disposal::Keep)?;
        let log_bytes = self.bytes_of(&log);
        let inner_log_bytes =
            if self.wal_dir.starts_with(&self.member_dir) { log_bytes } else { 0 };
        let state_bytes = self.bytes_of(&state) + inner_log_bytes;
        for (dir, bytes) in [(&self.wal_dir, log_bytes), (&self.member_dir, state_bytes)] {
            if bytes > 0 && self.disk.available_bytes(dir)? / FREE_TIMES < bytes {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn bytes_of(&self, known: &KnownFiles) -> u64 {
        let length =
            |file: &PathBuf| self.disk.open(&known.dir().join(file), OpenMode::Read)?.len();
        known.files().iter().flat_map(length).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::{Disk, FaultyDisk, OpKind};
    use kvorum_types::ClusterId;

    use super::*;

    const MEMBER: &str = "/data/member";
    const LOG_FILES: [&str; 3] = ["identity", "0000000000000001.wal", "stopped"];
    const MEMBER_FILES: [&str; 5] =
        ["state/segment-000000000001", "state/manifest-5-1", "catalog/db", "starts", "id"];

    fn put(disk: &FaultyDisk, path: &Path, text: &str) {
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.set_contents(path, text.as_bytes()).unwrap();
    }

    fn own_files(member_dir: &str, wal_dir: &str) -> Vec<PathBuf> {
        let log = LOG_FILES.iter().map(|name| Path::new(wal_dir).join(name));
        log.chain(MEMBER_FILES.iter().map(|name| Path::new(member_dir).join(name))).collect()
    }

    /// Files of others, in every directory that is touched.
    fn foreign_files(wal_dir: &str, log_aside: &str) -> Vec<PathBuf> {
        let dirs =
            [wal_dir, log_aside, "/log.old", MEMBER, "/data/member/state", "/data/member.old"];
        let names = ["notes.tmp", "other-program/identity"];
        dirs.iter().flat_map(|dir| names.map(|name| Path::new(dir).join(name))).collect()
    }

    fn old_data(disk: &FaultyDisk, wal_dir: &str) -> Directory {
        Directory {
            disk: Arc::new(disk.clone()),
            member_dir: MEMBER.into(),
            wal_dir: wal_dir.into(),
        }
    }

    fn all_are(disk: &FaultyDisk, paths: &[PathBuf], text: Option<&str>) -> bool {
        paths.iter().all(|path| disk.contents(path).ok().as_deref() == text.map(str::as_bytes))
    }

    #[test]
    fn an_interruption_leaves_the_data_whole_in_one_place_and_other_files_in_theirs() {
        for (wal_dir, log_aside) in [
            ("/data/member/wal", "/data/member.old/wal"),
            ("/log", "/log/kvorum.old"),
            ("/data", "/data/kvorum.old"),
        ] {
            let (before, foreign) = (FaultyDisk::new(), foreign_files(wal_dir, log_aside));
            let (own, aside) =
                (own_files(MEMBER, wal_dir), own_files("/data/member.old", log_aside));
            let earlier_segment = [Path::new(log_aside).join("0000000000000007.wal")];
            own.iter().for_each(|path| put(&before, path, "own"));
            aside.iter().chain(&earlier_segment).for_each(|path| put(&before, path, "earlier"));
            foreign.iter().for_each(|path| put(&before, path, "foreign"));
            for changes in 0.. {
                let (disk, at) = (before.fork(), format!("{wal_dir}, after {changes} changes"));
                disk.halt_after(changes);
                let is_done = old_data(&disk, wal_dir).discard(true).is_ok();
                disk.clear_faults();
                disk.power_loss(changes);
                old_data(&disk, wal_dir).finish_setting_aside().expect(&at);
                let is_moved = all_are(&disk, &own, None)
                    && all_are(&disk, &aside, Some("own"))
                    && all_are(&disk, &earlier_segment, None);
                assert!(is_moved || (!is_done && all_are(&disk, &own, Some("own"))), "{at}");
                assert!(all_are(&disk, &foreign, Some("foreign")), "{at}");
                assert!(!disk.exists(&Path::new(MEMBER).join("setting-aside")).unwrap(), "{at}");
                if is_done {
                    assert!(changes > 20, "{at}");
                    break;
                }
            }
        }
    }

    #[test]
    fn a_full_disk_loses_the_member_s_files_and_no_others() {
        let (before, own) = (FaultyDisk::new(), own_files(MEMBER, "/log"));
        let foreign = foreign_files("/log", "/log/kvorum.old");
        own.iter().for_each(|path| put(&before, path, "own"));
        foreign.iter().for_each(|path| put(&before, path, "foreign"));
        for changes in 0.. {
            let disk = before.fork();
            disk.set_capacity(Some(1));
            disk.halt_after(changes);
            let retained = old_data(&disk, "/log").discard(true);
            disk.clear_faults();
            disk.power_loss(changes);
            old_data(&disk, "/log").finish_setting_aside().unwrap();
            let is_untouched = retained.is_err() && all_are(&disk, &own, Some("own"));
            assert!(all_are(&disk, &own, None) || is_untouched, "after {changes} changes");
            assert!(all_are(&disk, &foreign, Some("foreign")), "after {changes} changes");
            if let Ok(retained) = retained {
                return assert_eq!(retained, BTreeSet::new());
            }
            assert!(changes < 100, "{retained:?}");
        }
    }

    #[test]
    fn preserved_data_outlasts_an_interruption_a_full_disk_and_the_next_data() {
        let (before, own) = (FaultyDisk::new(), own_files(MEMBER, "/log"));
        let preserved = own_files("/data/member.before-2a", "/log/kvorum.before-2a");
        own.iter().for_each(|path| put(&before, path, "own"));
        for changes in 0.. {
            let disk = before.fork();
            disk.set_capacity(Some(1));
            disk.halt_after(changes);
            let is_done = old_data(&disk, "/log").preserve(MemberId(42)).is_ok();
            disk.clear_faults();
            disk.power_loss(changes);
            old_data(&disk, "/log").finish_setting_aside().unwrap();
            let is_untouched = !is_done && all_are(&disk, &own, Some("own"));
            assert!(all_are(&disk, &preserved, Some("own")) || is_untouched, "after {changes}");
            if is_done {
                disk.set_capacity(None);
                own.iter().for_each(|path| put(&disk, path, "next"));
                old_data(&disk, "/log").discard(true).unwrap();
                return assert!(all_are(&disk, &preserved, Some("own")));
            }
            assert!(changes < 200, "it never succeeds");
        }
    }

    #[test]
    fn a_file_on_another_file_system_is_retained_there_until_the_next_time() {
        let (disk, wal_dir) = (FaultyDisk::new(), "/data/member/wal");
        let within = [PathBuf::from("/data/member/wal/kvorum.old/identity")];
        put(&disk, &Path::new(wal_dir).join("identity"), "own");
        disk.fail_next_on("identity", OpKind::Rename, io::ErrorKind::CrossesDevices);
        old_data(&disk, wal_dir).discard(true).unwrap();
        assert!(all_are(&disk, &within, Some("own")));
        old_data(&disk, wal_dir).discard(true).unwrap();
        assert!(all_are(&disk, &within, None));
    }

    #[test]
    fn an_unfinished_restore_is_discarded_without_other_files_or_another_log() {
        for (owner, log_stays) in [(7, false), (8, true)] {
            let disk = FaultyDisk::new();
            let directory = old_data(&disk, "/log");
            directory.write(&ID, &Some(MemberId(7))).unwrap();
            directory.write(&RESTORING, &()).unwrap();
            let options = kvorum_wal::Options { segment_bytes: 64 << 10, ..Default::default() };
            let Directory { disk: shared, member_dir, wal_dir } = directory.clone();
            kvorum_wal::open(shared, &wal_dir, ClusterId(1), MemberId(owner), options).unwrap();
            let segment = member_dir.join("state/segment-000000000001");
            for path in [wal_dir.join("notes"), member_dir.join("notes"), segment] {
                put(&disk, &path, "");
            }
            directory.discard_restore().unwrap();
            assert_eq!(disk.list(&member_dir).unwrap(), ["notes"]);
            assert!(disk.exists(&wal_dir.join("notes")).unwrap());
            assert_eq!(disk.list(&wal_dir).unwrap().len() > 1, log_stays);
        }
    }

    #[test]
    fn a_failed_restore_beside_an_unused_log_leaves_an_empty_member() {
        let disk = FaultyDisk::new();
        let directory = old_data(&disk, "/log");
        let options = kvorum_wal::Options { segment_bytes: 64 << 10, ..Default::default() };
        let Directory { disk: shared, member_dir, wal_dir } = directory.clone();
        kvorum_wal::open(shared, &wal_dir, ClusterId(1), MemberId(1), options).unwrap();
        directory.write(&STARTS, &None).unwrap();
        // The directory of the state is a mount point, and so cannot be removed.
        put(&disk, &member_dir.join("state/lost+found"), "");
        directory.begin_restore().unwrap();
        directory.discard_restore().unwrap();
        assert_eq!(directory.examine().unwrap().state.name(), "empty");
    }
}
