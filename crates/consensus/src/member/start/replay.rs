//! Replays entries from the log at a start, before the engine runs.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kvorum_machine::{self as machine, Applying, Machine};
use kvorum_mvcc::Maintainer;
use kvorum_wal::{Log, LogEntry};

use super::startup_workers::StartupWorkers;
use crate::environment::{FatalError, StartError};
use crate::peers::messages::{Entry, Payload};
use crate::raft::adapters::entry_from_log;
use crate::storage::to_machine;

/// The most bytes of entries that are read and applied at a time.
const REPLAY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The end of a replay.
pub(crate) enum Replayed {
    /// All entries are applied and published.
    All,
    /// The entry at this index needs a damaged record. It is applied in part, so the machine is of no further use.
    Damaged { index: u64 },
}

/// The index after the entries that are committed by the log's own record.
pub(crate) fn committed_end(log: &Log) -> u64 {
    let committed = log.committed().map(|at| at.index);
    committed.min(log.last().map(|last| last.index)).map_or(0, |index| index + 1)
}

/// Applies the entries between the state and the index `end`.
pub(crate) async fn up_to(
    end: u64,
    (machine, maintainer): (&mut Machine, &mut Maintainer),
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Replayed, StartError> {
    let mut next = machine.applied().map_or(0, |applied| applied.index + 1);
    let first = next;
    while next < end {
        for entry in read(log, next..end, startup).await? {
            let position = entry.position();
            let applying = machine.try_apply(position, to_machine(entry.payload), None);
            if let Applying::Suspended(_) = applying.map_err(fatal)? {
                return Ok(Replayed::Damaged { index: position.index });
            }
            next = position.index + 1;
        }
        machine.publish();
        // A log of the old layout may hold gigabytes after its checkpoint.
        if machine.reader().store().sizes().tail_is_full {
            maintainer
                .flush()
                .map_err(|error| StartError::Fatal(FatalError::Store(error.into())))?;
        }
    }
    if next > first {
        tracing::info!(from = first, to = next - 1, "committed entries applied again");
    }
    Ok(Replayed::All)
}

/// The leaderships that begin in the log after the applied entry.
pub(super) async fn unapplied_leaderships(
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Vec<machine::Leadership>, StartError> {
    let mut leaderships = Vec::new();
    let mut next = machine.applied().map_or(0, |applied| applied.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        for entry in read(log, next..end, startup).await? {
            next = entry.position().index + 1;
            if let Payload::Leadership(id) = entry.payload {
                leaderships.push(machine::Leadership { first: entry.position(), id });
            }
        }
    }
    Ok(leaderships)
}

fn fatal(error: machine::FatalError) -> StartError {
    StartError::Fatal(FatalError::Machine(Arc::new(error)))
}

/// The error of a start that failed because of the log.
pub(crate) fn log_error(error: io::Error) -> StartError {
    StartError::Fatal(FatalError::Log(Arc::new(error)))
}

/// Reads the next entries of the range, at least one.
pub(crate) async fn read(
    log: &Log,
    range: Range<u64>,
    startup: &mut StartupWorkers,
) -> Result<Vec<Entry>, StartError> {
    let read = startup.drive(read_from(log, range)).await.and_then(|read| read);
    let entries = read.map_err(log_error)?.into_iter();
    entries.map(|entry| entry_from_log(entry).map_err(log_error)).collect()
}

async fn read_from(log: &Log, range: Range<u64>) -> io::Result<Vec<LogEntry>> {
    match log.read(range.clone(), REPLAY_BYTES_MAX) {
        kvorum_wal::Read::Entries(entries) if entries.is_empty() => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("entry {} is missing from the log", range.start),
        )),
        kvorum_wal::Read::Entries(entries) => Ok(entries),
        kvorum_wal::Read::OnDisk => {
            let (tx, rx) = tokio::sync::oneshot::channel();
            let reply = Box::new(move |read| drop(tx.send(read)));
            log.read_on_disk(range, REPLAY_BYTES_MAX, reply);
            rx.await.map_err(|_| io::Error::other("the log's reader has stopped"))?
        }
    }
}
