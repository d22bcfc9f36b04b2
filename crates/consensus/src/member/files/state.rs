//! Derives the state of a member from its files, and records the errors that change the state.

use std::io;

use kvorum_machine::{self as machine};
use kvorum_policy::lifecycle::{DiskEnd, Exit, State};
use kvorum_types::{ClusterId, MemberId};
use kvorum_wal::{Identity, OpenError, inspect};

use super::formats::{
    ID, JOINED, KNOWN_URLS, MEMBERS_WITH_DATA, OUTDATED, REMOVED, RESTORING, Removal, UNUSABLE,
};
use super::{Directory, wal_location};
use crate::environment::{Autopilot, FatalError, StartError, file_error};

/// The state of a directory, and the ids in its log.
pub(crate) struct Found {
    pub(crate) state: State,
    /// The ids in the log. None if there is no log, or its identity is corrupt.
    pub(crate) ids: Option<Identity>,
    /// The error that a start on this data has met, or would meet.
    pub(crate) error: Option<StartError>,
}

impl Directory {
    /// Reads the state. Changes nothing. An error of the disk is returned as such, and is never taken for corruption.
    pub(crate) fn examine(&self) -> Result<Found, StartError> {
        wal_location::check(self)?;
        let ids = self.readable_identity().map_err(file_error)?;
        let found = |state| Ok(Found { state, ids, error: None });
        if self.is_setting_aside().map_err(file_error)? {
            return found(State::SettingAside);
        }
        let has_state = kvorum_upgrade::log_evidence(&*self.disk, &self.member_dir)?.has_state();
        if self.has(&RESTORING).map_err(file_error)? {
            // A restore writes the state last.
            return found(State::Restoring { is_complete: has_state });
        }
        match self.state_of_log(ids, has_state) {
            Ok(state) => found(state),
            Err(error) => match (state_after_failed_start(&error), self.removal()?) {
                (Some(corrupt), removed) => {
                    Ok(Found { state: removed.unwrap_or(corrupt), ids, error: Some(error) })
                }
                (None, _) => Err(error),
            },
        }
    }

    /// Records for the next start that the data is unusable, if `error` says so. Call it after the member has stopped.
    ///
    /// Only a member that can rejoin needs that, because any other start meets the error again, and exits.
    pub fn record_failure(&self, autopilot: &Autopilot, error: &FatalError) {
        if let Some(reason) = corruption_in(error).filter(|_| autopilot.lists_peers()) {
            // Without the file, the next start meets the error again, and tries again.
            drop(self.write(&UNUSABLE, &Some(reason)));
        }
    }

    /// Records that this member was removed, so that it does not start again under its id.
    pub(crate) fn record_removal(
        &self,
        cluster: ClusterId,
        member: MemberId,
        by_force: bool,
    ) -> io::Result<()> {
        let line = format!("member {member} was removed from cluster {cluster}");
        self.write(&REMOVED, &Removal { line, by_force })
    }

    /// True if `--force-new-cluster` has taken effect on this data, at any start.
    pub(crate) fn was_ever_forced(&self) -> Result<bool, StartError> {
        Ok(self.read(&KNOWN_URLS).map_err(file_error)?.is_some_and(|known| known.is_forced))
    }

    /// The identity of a log that has to exist.
    pub(crate) fn identity(&self) -> Result<Identity, OpenError> {
        kvorum_wal::identity(&*self.disk, &self.wal_dir)?.ok_or_else(|| self.missing_log())
    }

    /// The identity of the log. None if it is missing or corrupt. An error of the disk says neither.
    pub(super) fn readable_identity(&self) -> io::Result<Option<Identity>> {
        match kvorum_wal::identity(&*self.disk, &self.wal_dir) {
            Err(OpenError::Io { path, source }) => {
                Err(io::Error::new(source.kind(), format!("{}: {source}", path.display())))
            }
            read => Ok(read.ok().flatten()),
        }
    }

    fn state_of_log(&self, ids: Option<Identity>, has_state: bool) -> Result<State, StartError> {
        let is_unused = kvorum_wal::is_unused(&*self.disk, &self.wal_dir)?;
        if is_unused && (has_state || (ids.is_none() && wal_location::has_had_log(self)?)) {
            return Err(self.missing_log().into());
        }
        let Some(ids) = ids else { return Ok(State::Empty) };
        let unusable = self.read(&UNUSABLE).map_err(file_error)?.flatten();
        let ended = self.removal()?.or(unusable.map(|reason| State::Corrupt { reason }));
        if !is_unused {
            return ended.map_or_else(|| self.state_with_data(), Ok);
        }
        let state = self.state_without_data(ids).map_err(file_error)?;
        Ok(match ended.and_then(|ended| ended.problem()) {
            Some(reason) => State::Refused { reason, has_joined: state == State::Joining },
            None => state,
        })
    }

    fn state_without_data(&self, ids: Identity) -> io::Result<State> {
        // The autopilot saves the peer list for a bootstrap too, but knows of a member with data only after a join.
        let has_offered_id =
            self.read(&ID)?.flatten() == Some(ids.member) && !self.has(&MEMBERS_WITH_DATA)?;
        match self.has(&JOINED)? && !has_offered_id {
            true => Ok(State::Joining),
            false => Ok(State::Bootstrapping),
        }
    }

    fn state_with_data(&self) -> Result<State, StartError> {
        // The newer log may be back on its own volume, while the file is still here.
        if let Some(lacks) = self.read(&OUTDATED).map_err(file_error)? {
            let log = inspect::verify(&*self.disk, &self.wal_dir)?;
            let voted_term = log.vote.map_or(0, |vote| vote.term);
            if (DiskEnd { voted_term, last: log.last.or(log.purged) }).lacks(lacks) {
                return Ok(State::Outdated { lacks });
            }
        }
        // A member that had no data has ignored the flag.
        let is_forced = self.had_force_flag().map_err(file_error)? && self.was_ever_forced()?;
        Ok(if is_forced { State::Forced } else { State::Member })
    }

    fn missing_log(&self) -> OpenError {
        let what =
            "there is no log here, though the data directory has a state (is --wal-dir right?)";
        OpenError::BadIdentity { path: self.wal_dir.clone(), what }
    }

    fn removal(&self) -> Result<Option<State>, StartError> {
        let removal = self.read(&REMOVED).map_err(file_error)?;
        Ok(removal.map(|removal| State::Removed { by_force: removal.by_force }))
    }
}

/// True if the next start of a member with autopilot cures the error that has stopped it.
pub fn is_cured_by_restart(error: &FatalError) -> bool {
    matches!(error, FatalError::NotAdmitted | FatalError::Removed | FatalError::Outdated { .. })
        || corruption_in(error).is_some()
}

/// The state of a member whose start has failed because of its data. None for any other error, such as one of the disk.
pub(crate) fn state_after_failed_start(error: &StartError) -> Option<State> {
    match error {
        StartError::Log(error @ (OpenError::Corrupt { .. } | OpenError::BadIdentity { .. })) => {
            Some(State::Corrupt { reason: format!("its log is damaged: {error}") })
        }
        StartError::Removed => Some(State::Removed { by_force: false }),
        StartError::Fatal(error) => corruption_in(error).map(|reason| State::Corrupt { reason }),
        _ => None,
    }
}

/// The reason why a member cannot run on its data again, if an error shows that.
fn corruption_in(error: &FatalError) -> Option<String> {
    match error {
        FatalError::LogLost { peer } => Some(Exit::log_lost_reason(*peer)),
        FatalError::Machine(error) => match &**error {
            machine::FatalError::RecordLost { record, .. } => {
                Some(format!("an entry needs {record}, which is lost"))
            }
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use kvorum_disk::{Disk, FaultyDisk};
    use kvorum_mvcc::MissingRecord;
    use kvorum_policy::lifecycle::Promise;
    use kvorum_wal::{Options, Vote, Wal};

    use super::*;
    use crate::environment::Divergence;

    const PEER: MemberId = MemberId(2);

    /// The paths of files below the data directory, each with its text.
    type Files<'a> = &'a [(&'a str, &'a str)];

    /// The log in a test's directory.
    #[derive(Clone, Copy)]
    enum Log {
        None,
        Unused,
        WithVote,
    }

    /// A directory with a log of member 1, and with these files.
    fn directory(log: Log, files: Files<'_>) -> (FaultyDisk, Directory) {
        let disk = FaultyDisk::new();
        let directory = Directory {
            disk: Arc::new(disk.clone()),
            member_dir: "/data/member".into(),
            wal_dir: "/data/member/wal".into(),
        };
        disk.create_dir_all(&directory.member_dir).unwrap();
        if !matches!(log, Log::None) {
            let options = Options { segment_bytes: 64 << 10, ..Options::default() };
            let Directory { disk, wal_dir, .. } = directory.clone();
            let opened = kvorum_wal::open(disk, &wal_dir, ClusterId(7), MemberId(1), options);
            let Wal { log: opened, mut writer, .. } = opened.unwrap();
            if matches!(log, Log::WithVote) {
                opened.save_vote(Vote { term: 1, ..Vote::default() }, Box::new(drop));
                while !writer.step().unwrap().idle {}
            }
        }
        for (name, text) in files {
            disk.set_contents(&Path::new("/data").join(name), text.as_bytes()).unwrap();
        }
        (disk, directory)
    }

    /// The settings of the member `a`, with one initial member for each letter.
    fn autopilot(names: &str) -> Autopilot {
        let listed = |name| (format!("{name}"), vec![format!("http://{name}:2380")]);
        Autopilot {
            name: "a".to_owned(),
            peer_urls: Vec::new(),
            listed: names.chars().map(listed).collect(),
            voters: 3,
            voters_min: 3,
            remove_after: Duration::MAX,
            restores: false,
            may_start_empty: true,
        }
    }

    #[test]
    fn the_files_and_the_log_give_one_state() {
        let joined = ("member/joined", "2 http://b:2380\n");
        let removed = ("member/removed", "member 1 was removed from cluster 7\n");
        let old_removal = ("member/unusable", "it was removed from the cluster");
        let cases: [(Log, Files<'_>, &str); 18] = [
            (Log::None, &[], "empty"),
            (Log::None, &[removed, ("member/id", "1\n")], "empty"),
            (Log::None, &[("member/restoring", "")], "restoring"),
            (Log::None, &[("member/setting-aside", ""), removed], "setting-aside"),
            (Log::Unused, &[], "bootstrapping"),
            (Log::Unused, &[joined, ("member/id", "1\n")], "bootstrapping"),
            (Log::Unused, &[joined, ("member/id", "1\n"), ("member/holders", "2 \n")], "joining"),
            (Log::Unused, &[joined], "joining"),
            (Log::Unused, &[joined, removed], "refused"),
            (Log::WithVote, &[joined], "member"),
            (Log::WithVote, &[("forced", ""), ("member/known-urls", "forced\n")], "forced"),
            (Log::WithVote, &[("forced", "")], "member"),
            (Log::WithVote, &[("member/outdated", "vote 2\n")], "outdated"),
            (Log::WithVote, &[("member/outdated", "vote 1\n")], "member"),
            (Log::WithVote, &[removed, old_removal, ("forced", "")], "removed"),
            (Log::WithVote, &[old_removal], "member"),
            (Log::WithVote, &[("member/unusable", "it is an older copy")], "member"),
            (Log::WithVote, &[("member/unusable", "an entry needs a record")], "damaged"),
        ];
        for (log, files, expected) in cases {
            assert_eq!(
                directory(log, files).1.examine().unwrap().state.name(),
                expected,
                "{files:?}"
            );
        }
    }

    #[test]
    fn a_corrupt_file_is_named_and_is_not_taken_for_a_missing_one() {
        let (_, directory) = directory(Log::WithVote, &[("member/outdated", "\0\0\0\0")]);
        assert_eq!(directory.examine().unwrap().state, State::Outdated { lacks: Promise::Unknown });
        assert_eq!(directory.corrupt_files(), [Path::new("/data/member/outdated")]);
    }

    #[test]
    fn an_error_of_the_disk_changes_no_state() {
        for (log, expected) in [(Log::Unused, State::Joining), (Log::WithVote, State::Member)] {
            let (disk, directory) = directory(log, &[("member/joined", "2 http://b:2380\n")]);
            for operation in 1.. {
                disk.fail_nth(None, operation, io::ErrorKind::Other);
                let Ok(found) = directory.examine() else { continue };
                assert_eq!(found.state, expected, "operation {operation}");
                // The fault is still to come if the examination has fewer operations.
                if disk.exists(&directory.member_dir).is_err() {
                    break;
                }
            }
        }
    }

    #[test]
    fn the_log_of_another_member_is_not_applied_to_this_state() {
        for (ids, is_own) in [("7 1", true), ("7 2", false), ("8 1", false)] {
            let location = format!("{ids} 1\n\n");
            let files = [("member/wal-location", &*location), ("member/starts", "")];
            let (disk, directory) = directory(Log::WithVote, &files);
            disk.create_dir_all(&directory.member_dir.join("state")).unwrap();
            match directory.examine() {
                Ok(found) => assert!(is_own && found.state == State::Member, "{ids}"),
                Err(error) => assert!(!is_own && error.to_string().contains("the log of member 1")),
            }
        }
    }

    #[test]
    fn a_corrupt_log_is_a_state() {
        let (disk, directory) = directory(Log::WithVote, &[]);
        disk.flip(&directory.wal_dir.join("identity"), 20, 1).unwrap();
        let Found { state, error, .. } = directory.examine().unwrap();
        assert!(state.problem().unwrap().starts_with("its log is damaged"), "{state:?}");
        assert!(matches!(error, Some(StartError::Log(_))));
    }

    #[test]
    fn only_an_error_about_the_data_marks_it_as_corrupt() {
        let record = MissingRecord { revision: Default::default(), key: "key".into() };
        let lost = machine::FatalError::RecordLost { position: Default::default(), record };
        let cases = [
            (FatalError::LogLost { peer: PEER }, "damaged"),
            (FatalError::Machine(Arc::new(lost)), "damaged"),
            (FatalError::Log(Arc::new(io::ErrorKind::StorageFull.into())), "member"),
            (FatalError::Panicked { worker: "kv-apply" }, "member"),
            (FatalError::SplitBrain(Divergence::RefusedByPeer { peer: PEER }), "member"),
        ];
        for (error, expected) in cases {
            let (_, directory) = directory(Log::WithVote, &[]);
            directory.record_failure(&autopilot("a"), &error);
            assert_eq!(directory.examine().unwrap().state, State::Member, "no peer has the data");
            directory.record_failure(&autopilot("abc"), &error);
            assert_eq!(directory.examine().unwrap().state.name(), expected, "{error}");
            assert_eq!(is_cured_by_restart(&error), expected == "damaged", "{error}");
        }
    }
}
