//! Replays entries from the log at a start, before Raft runs.

use std::io;
use std::ops::Range;

use kvorum_machine::{Applying, Machine};
use kvorum_mvcc::Maintainer;
use kvorum_wal::Log;

use super::startup_workers::StartupWorkers;
use crate::environment::{FatalError, StartError, log_error};
use crate::peers::messages::Entry;
use crate::raft::adapters::{entry_from_log, read_entries};
use crate::storage::to_machine;

/// The most bytes of entries that are read and applied at a time.
const REPLAY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The end of a replay.
pub(crate) enum Replayed {
    /// All entries are applied and published.
    All,
    /// The entry at this index needs a corrupt record. It is applied in part, so the machine is of no further use.
    Corrupt { index: u64 },
}

/// The index after the entries that are committed by the log's own record.
pub(crate) fn committed_end(log: &Log) -> u64 {
    let committed = log.committed().map(|at| at.index);
    committed.min(log.last().map(|last| last.index)).map_or(0, |index| index + 1)
}

/// Applies the entries between the state and the index `end`.
pub(crate) async fn up_to(
    end: u64,
    machine: &mut Machine,
    maintainer: &mut Maintainer,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Replayed, StartError> {
    let mut next = next_index(machine);
    let first = next;
    while next < end {
        for entry in read(log, next..end, startup).await? {
            let position = entry.position();
            let applying = machine.try_apply(position, to_machine(entry.payload), None);
            if let Applying::Suspended(_) = applying.map_err(|it| FatalError::Machine(it.into()))? {
                return Ok(Replayed::Corrupt { index: position.index });
            }
            next = position.index + 1;
        }
        machine.publish();
        // A log of the old layout may hold gigabytes after its checkpoint.
        if machine.reader().store().sizes().tail_is_full {
            maintainer.flush().map_err(|error| FatalError::Store(error.into()))?;
        }
    }
    if next > first {
        tracing::info!(from = first, to = next - 1, "committed entries applied again");
    }
    Ok(Replayed::All)
}

/// The index of the first entry that is not applied.
pub(super) fn next_index(machine: &Machine) -> u64 {
    machine.applied().map_or(0, |applied| applied.index + 1)
}

/// Visits the entries from the index `next` to the end of the log.
pub(super) async fn scan(
    log: &Log,
    mut next: u64,
    startup: &mut StartupWorkers,
    mut visit: impl FnMut(Entry),
) -> Result<(), StartError> {
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        for entry in read(log, next..end, startup).await? {
            next = entry.position().index + 1;
            visit(entry);
        }
    }
    Ok(())
}

/// Reads the next entries of the range, at least one.
async fn read(
    log: &Log,
    range: Range<u64>,
    startup: &mut StartupWorkers,
) -> Result<Vec<Entry>, StartError> {
    let reading = read_entries(log, range.clone(), REPLAY_BYTES_MAX);
    let entries = startup.drive(reading).await.flatten().flatten().map_err(log_error)?;
    if entries.is_empty() {
        let what = format!("entry {} is missing from the log", range.start);
        return Err(log_error(io::Error::new(io::ErrorKind::InvalidData, what)));
    }
    entries.into_iter().map(|entry| entry_from_log(entry).map_err(log_error)).collect()
}
