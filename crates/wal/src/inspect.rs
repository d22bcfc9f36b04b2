//! Reads a log offline without changing it, for `kvorum wal dump` and `kvorum wal verify`.

use std::fmt;
use std::path::Path;

use kvorum_disk::{Disk, OpenMode};
use kvorum_types::Position;

use crate::identity::{self, Identity};
use crate::log_scan::{self, Location, log_scan};
use crate::recovery::{TornTail, check_end};
use crate::{OpenError, Vote};

pub use crate::log_state::LogState;
pub use crate::record::{Head, Record};

/// A record and its location, as printed by `dump`.
#[derive(Clone, Copy, Debug)]
pub struct InspectedRecord<'a> {
    /// The segment's number.
    pub segment: u64,
    /// The record's offset in the segment's file.
    pub offset: u64,
    /// The record's size in the file.
    pub bytes: u64,
    /// The number of the batch that wrote it.
    pub batch: u64,
    /// The decoded record.
    pub record: Record<'a>,
}

/// A summary of a log's content.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    /// The log's owner. The incarnation is that of the last opening.
    pub identity: Identity,
    /// The numbers of the first and last segment with records.
    pub segments: (u64, u64),
    /// The number of records in all segments.
    pub records: u64,
    /// The number of entries among them, including truncated and purged ones.
    pub entries: u64,
    /// The size of all records.
    pub bytes: u64,
    /// The newest vote.
    pub vote: Option<Vote>,
    /// The newest recorded commit position.
    pub committed: Option<Position>,
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The last entry.
    pub last: Option<Position>,
    /// The torn tail that the next opening will cut off.
    pub torn: Option<TornTail>,
}

/// Checks a log as opening it would, and returns the error that opening it would return.
pub fn verify(disk: &dyn Disk, dir: &Path) -> Result<Summary, OpenError> {
    dump(disk, dir, &mut |_| {})
}

/// Passes every record of a log to `show`, in order, and checks the log on the way. Records before any corruption are passed on
/// first.
pub fn dump(
    disk: &dyn Disk,
    dir: &Path,
    show: &mut dyn FnMut(InspectedRecord<'_>),
) -> Result<Summary, OpenError> {
    dump_synced(disk, dir, None, show)
}

/// Like [`dump`], and refuses a log that ends before `synced_index`, as [`open_synced`](crate::open_synced) does.
pub fn dump_synced(
    disk: &dyn Disk,
    dir: &Path,
    synced_index: Option<u64>,
    show: &mut dyn FnMut(InspectedRecord<'_>),
) -> Result<Summary, OpenError> {
    let Some(identity) = identity::identity(disk, dir)? else {
        let what = "there is no log in this directory";
        return Err(OpenError::BadIdentity { path: identity::path(dir), what });
    };
    let first = log_scan::segments(disk, dir)?.first().copied().unwrap_or_default();
    let mut records = 0;
    let mut entries = 0;
    let mut total = 0;
    let mut visit = |location: Location, record: &Record<'_>| {
        let Location { segment, offset, bytes, batch } = location;
        records += 1;
        entries += u64::from(matches!(record, Record::Entry { .. }));
        total += bytes;
        show(InspectedRecord { segment, offset, bytes, batch, record: *record });
    };
    let log_scan = log_scan(disk, dir, identity, OpenMode::Read, &mut visit)?;
    check_end(dir, &log_scan, synced_index)?;
    let torn = (log_scan.torn_end > log_scan.end).then_some(TornTail {
        segment: log_scan.newest.segment,
        offset: log_scan.end,
        bytes: log_scan.torn_end - log_scan.end,
    });
    let LogState { vote, committed, purged, last } = log_scan.replay.log_state;
    Ok(Summary {
        identity,
        segments: (first, log_scan.newest.segment),
        records,
        entries,
        bytes: total,
        vote,
        committed,
        purged,
        last,
        torn,
    })
}

impl fmt::Display for InspectedRecord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InspectedRecord { segment, offset, bytes, batch, record } = self;
        write!(f, "segment={segment} offset={offset} bytes={bytes} batch={batch} {record}")
    }
}

impl fmt::Display for Record<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Head(Head { previous_end, log_state }) => {
                write!(f, "head previous_end={previous_end} {log_state}")
            }
            Record::Entry { position, kind, payload } => {
                write!(f, "entry {position} kind={kind} payload={}", payload.len())
            }
            Record::Vote(vote) => write!(f, "vote {vote}"),
            Record::Truncate(last_retained) => write!(f, "truncate last={}", Opt(last_retained)),
            Record::Purge(upto) => write!(f, "purge upto={upto}"),
            Record::Committed(position) => write!(f, "committed {position}"),
        }
    }
}

impl fmt::Display for LogState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogState { vote, committed, purged, last } = self;
        let committed = Opt(committed);
        let purged = Opt(purged);
        write!(f, "vote={} committed={committed} purged={purged} last={}", Opt(vote), Opt(last))
    }
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.term, Opt(&self.candidate))?;
        f.write_str(if self.committed { ":committed" } else { "" })
    }
}

/// Displays an optional value, `none` if it is absent.
struct Opt<'a, T>(&'a Option<T>);

impl<T: fmt::Display> fmt::Display for Opt<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str("none"),
        }
    }
}
