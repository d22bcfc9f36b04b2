//! Decides whether a failing or full disk excuses that a member stopped or did not start.
//!
//! Such a disk excuses failed reads and writes. It excuses no panic, no corruption in synced data, and no entry or lease
//! that does not fit the others: a member that stops for one of these has a bug that the disk only revealed.

use std::io;

use kvorum_consensus::{FatalError, StartError};
use kvorum_machine as machine;
use kvorum_machine::{CheckpointError, RangeError};
use kvorum_mvcc::{FileError, ReadError};
use kvorum_wal::OpenError;

/// True if a failing disk can be the reason why a member does not start.
pub(super) fn explains_start(error: &StartError) -> bool {
    match error {
        StartError::Log(OpenError::Io { source, .. }) => is_of_disk(source),
        StartError::File(error) => is_of_disk(error),
        StartError::Machine(machine::OpenError::Checkpoint(error)) => explains_checkpoint(error),
        StartError::Fatal(error) => explains_stop(error),
        // A snapshot may have arrived that could not be written.
        StartError::NoSnapshot(_) => true,
        StartError::Log(_)
        | StartError::Machine(machine::OpenError::NeedsSnapshot { .. })
        | StartError::NoSpaceToConvert(_)
        | StartError::RecordedCorruption { .. }
        | StartError::Settings(_)
        | StartError::Raft(_)
        | StartError::Removed => false,
    }
}

/// True if a failing disk can be the reason why a member stopped.
pub(super) fn explains_stop(error: &FatalError) -> bool {
    match error {
        FatalError::Log(error) | FatalError::File(error) => is_of_disk(error),
        FatalError::Machine(error) => explains_machine(error),
        FatalError::Store(error) => explains_file(&error.0),
        FatalError::Checkpoint(error) => explains_checkpoint(error),
        FatalError::Raft(_)
        | FatalError::SplitBrain(_)
        | FatalError::PeerOfOtherCluster { .. }
        | FatalError::Panicked { .. }
        | FatalError::Hung { .. }
        | FatalError::LogLost { .. }
        | FatalError::Outdated { .. }
        | FatalError::NotAlone { .. }
        | FatalError::NotAdmitted
        | FatalError::Removed => false,
    }
}

fn explains_machine(error: &machine::FatalError) -> bool {
    match error {
        machine::FatalError::Store(error) => explains_read(error),
        machine::FatalError::Range(RangeError::Store(error)) => explains_read(error),
        _ => false,
    }
}

fn explains_checkpoint(error: &CheckpointError) -> bool {
    match error {
        CheckpointError::Io { source, .. } => is_of_disk(source),
        CheckpointError::Store { source, .. } => explains_file(source),
        CheckpointError::View(error) => explains_read(error),
        _ => false,
    }
}

fn explains_read(error: &ReadError) -> bool {
    matches!(error, ReadError::File(error) if explains_file(error))
}

fn explains_file(error: &FileError) -> bool {
    matches!(error, FileError::Failed { .. } | FileError::NoSpace { .. })
}

/// True for the errors that simulated disks return. Data that was read and is invalid gives another error.
fn is_of_disk(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Other | io::ErrorKind::StorageFull)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;

    use kvorum_types::LeaseId;

    use super::*;

    fn log_failed(kind: io::ErrorKind) -> FatalError {
        FatalError::Log(Arc::new(kind.into()))
    }

    #[test]
    fn a_disk_explains_what_it_did_not_do() {
        assert!(explains_stop(&log_failed(io::ErrorKind::Other)));
        assert!(explains_stop(&log_failed(io::ErrorKind::StorageFull)));
        let (path, source) = (PathBuf::new(), io::ErrorKind::StorageFull.into());
        assert!(explains_start(&StartError::Log(OpenError::Io { path, source })));
        let (path, source) = (PathBuf::new(), io::ErrorKind::Other.into());
        let unwritten = FatalError::Checkpoint(Arc::new(CheckpointError::Io { path, source }));
        assert!(explains_start(&StartError::Fatal(unwritten)));
        // Regression, seed 30989: the log failed just as Raft had begun to read it.
        assert!(explains_start(&StartError::Fatal(log_failed(io::ErrorKind::Other))));
    }

    #[test]
    fn a_failing_disk_excuses_no_panic_and_no_invalid_data() {
        assert!(!explains_stop(&FatalError::Panicked { worker: "kv-apply" }));
        assert!(!explains_stop(&FatalError::Raft("it panicked".to_owned())));
        assert!(!explains_stop(&log_failed(io::ErrorKind::InvalidData)));
        assert!(!explains_start(&StartError::Raft("a term went back".to_owned())));
        let unknown = CheckpointError::UnknownLease { path: PathBuf::new(), lease: LeaseId(7) };
        assert!(!explains_stop(&FatalError::Checkpoint(Arc::new(unknown))));
        let (path, what) = (PathBuf::new(), "a bit".to_owned());
        let corrupt = OpenError::Corrupt { segment: 1, path, offset: 4096, what };
        assert!(!explains_start(&StartError::Log(corrupt)));
    }
}
