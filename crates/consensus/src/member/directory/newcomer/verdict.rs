//! Gathers the facts that decide whether a member with autopilot can use its data.

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, write_atomically};
use kvorum_machine::{self as machine, LogEvidence};
use kvorum_policy::membership::newcomer::{self, Facts, OLDER_COPY, Verdict};
use kvorum_proto::peer::FormerIdentity;
use kvorum_wal::OpenError;

use super::Arrival;
use super::small_files::readable_identity;
use crate::environment::{Autopilot, FatalError, StartError, disk_error, small_file};
use crate::member::directory::member_files::UNUSABLE;
use crate::member::directory::wal_location;
use crate::membership::admission::old_copy;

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
        drop(write_atomically(disk, &member_dir.join(UNUSABLE), &[reason.as_bytes()]));
    }
}

/// Lets the next start judge the data anew.
pub(in super::super) fn clear_unusable(disk: &dyn Disk, member_dir: &Path) -> io::Result<()> {
    small_file::remove(disk, &member_dir.join(UNUSABLE))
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
            Some(format!("{OLDER_COPY}: member {peer} has seen {what}"))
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

/// Changes no file.
pub(super) fn examine(arrival: &Arrival<'_>) -> Result<Verdict, StartError> {
    let Arrival { disk, member_dir, wal_dir, .. } = *arrival;
    let stored = readable_identity(disk, wal_dir).map_err(disk_error)?;
    let (has_data, damage) = match has_data(arrival) {
        Ok(has_data) => (has_data, None),
        Err(error) if can_rejoin(arrival.autopilot, &error) => (true, reason_of(&error)),
        Err(error) => return Err(error),
    };
    Ok(newcomer::judge(Facts {
        stored: stored
            .map(|it| FormerIdentity { cluster_id: it.cluster.0, member_id: it.member.0 }),
        has_data,
        damage,
        marked: small_file::read_text(disk, &member_dir.join(UNUSABLE)).map_err(disk_error)?,
        has_evidence: disk.exists(&member_dir.join(old_copy::FILE)).map_err(disk_error)?,
        failure: arrival.failure.and_then(reason_of),
    }))
}

fn has_data(arrival: &Arrival<'_>) -> Result<bool, StartError> {
    let Arrival { disk, member_dir, wal_dir, .. } = *arrival;
    wal_location::check_present(disk, member_dir, wal_dir)?;
    Ok(LogEvidence::read(disk, member_dir)?.has_state() || !kvorum_wal::is_unused(disk, wal_dir)?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use kvorum_disk::FaultyDisk;
    use kvorum_mvcc::MissingRecord;
    use kvorum_policy::membership::newcomer::Unusable;
    use kvorum_types::{ClusterId, MemberId};
    use kvorum_wal::{Options, Vote, Wal};

    use super::super::Lobby;
    use super::*;

    const MEMBER_DIR: &str = "/member";
    const WAL_DIR: &str = "/member/wal";
    const PEER: MemberId = MemberId(2);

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

    fn outdated() -> FatalError {
        FatalError::Outdated { id: MemberId(1), peer: PEER, what: "entry 9".to_owned() }
    }

    fn disk_with_a_vote() -> FaultyDisk {
        let disk = FaultyDisk::new();
        let dir = Path::new(WAL_DIR);
        let opened = kvorum_wal::open(
            Arc::new(disk.clone()),
            dir,
            ClusterId(7),
            MemberId(1),
            Options::default(),
        );
        let Wal { log, mut writer, .. } = opened.unwrap();
        log.save_vote(Vote { term: 1, ..Vote::default() }, Box::new(drop));
        while !writer.step().unwrap().idle {}
        disk
    }

    fn found(disk: &FaultyDisk, names: &str) -> Result<Verdict, StartError> {
        examine(&Arrival {
            disk,
            member_dir: Path::new(MEMBER_DIR),
            wal_dir: Path::new(WAL_DIR),
            autopilot: &autopilot(names),
            election_timeout: Duration::ZERO,
            failure: None,
            lobby: &Lobby::default(),
        })
    }

    fn unusable(disk: &FaultyDisk) -> Option<Unusable> {
        match found(disk, "abc").unwrap() {
            Verdict::Unusable(unusable) => Some(unusable),
            Verdict::Usable(cluster, member) => {
                assert_eq!((cluster, member), (ClusterId(7), MemberId(1)));
                None
            }
            Verdict::Empty => panic!("the disk has data"),
        }
    }

    #[test]
    fn data_is_given_up_only_for_an_error_that_is_about_the_data() {
        let record = MissingRecord { revision: Default::default(), key: "key".into() };
        let lost = machine::FatalError::RecordLost { position: Default::default(), record };
        let cases = [
            (FatalError::Removed, true),
            (FatalError::LogLost { peer: PEER }, true),
            (outdated(), true),
            (FatalError::Machine(Arc::new(lost)), true),
            (FatalError::Log(Arc::new(io::ErrorKind::StorageFull.into())), false),
            (FatalError::Panicked { worker: "kv-apply" }, false),
            (FatalError::split("its peers have gone on"), false),
        ];
        for (error, is_given_up) in cases {
            assert_eq!(is_cured_by_restart(&error), is_given_up, "{error}");
            let error = StartError::Fatal(error);
            assert_eq!(can_rejoin(&autopilot("abc"), &error), is_given_up, "{error}");
            assert!(!can_rejoin(&autopilot("a"), &error), "no peer has the data: {error}");
        }
        assert!(can_rejoin(&autopilot("abc"), &StartError::Removed));
        assert!(!can_rejoin(&autopilot("abc"), &StartError::Settings("a wrong flag")));
        assert!(is_cured_by_restart(&FatalError::NotAdmitted));
    }

    #[test]
    fn the_reason_for_a_stop_holds_at_the_next_start_until_it_is_cleared() {
        assert!(matches!(found(&FaultyDisk::new(), "abc"), Ok(Verdict::Empty)));
        let disk = disk_with_a_vote();
        let member_dir = Path::new(MEMBER_DIR);
        prepare_rejoin(&disk, member_dir, &autopilot("a"), &FatalError::Removed);
        assert!(unusable(&disk).is_none());
        prepare_rejoin(&disk, member_dir, &autopilot("abc"), &FatalError::Removed);
        let Unusable { reason, has_data, is_older_copy, .. } = unusable(&disk).unwrap();
        assert_eq!(reason, "it was removed from the cluster");
        assert!(has_data && !is_older_copy);
        clear_unusable(&disk, member_dir).unwrap();
        assert!(unusable(&disk).is_none());
    }

    #[test]
    fn an_older_copy_is_given_up_only_with_its_evidence() {
        let disk = disk_with_a_vote();
        let member_dir = Path::new(MEMBER_DIR);
        prepare_rejoin(&disk, member_dir, &autopilot("abc"), &outdated());
        assert!(unusable(&disk).is_none());
        disk.set_contents(&member_dir.join(old_copy::FILE), b"").unwrap();
        assert!(unusable(&disk).unwrap().is_older_copy);
    }

    #[test]
    fn a_damaged_log_is_given_up_only_if_there_are_peers() {
        let disk = disk_with_a_vote();
        disk.flip(&Path::new(WAL_DIR).join("identity"), 20, 1).unwrap();
        let Unusable { reason, has_data, .. } = unusable(&disk).unwrap();
        assert!(has_data && reason.starts_with("its log is damaged"), "{reason}");
        assert!(matches!(found(&disk, "a"), Err(StartError::Log(_))));
    }
}
