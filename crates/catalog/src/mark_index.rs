//! The index of time marks: for each second with writes, a revision that was written in it.
//!
//! A mark replaces the rows of all later seconds, as it wins over them in [`crate::lookup`]. So seconds and revisions
//! ascend together, and a lookup is one seek. Marks without a time have no row.

use kvorum_mvcc::TimeMark;

use crate::database::{Batch, Database};
use crate::error::Failure;
use crate::mark_source::MarkSource;
use crate::rows::{BATCH_ROWS_MAX, Point, Series, Single};

/// The last revision that is indexed, with its second. Revision 0 in an empty index.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) struct Position {
    pub(crate) revision: i64,
    seconds: u64,
}

/// The next marks for the index.
pub(crate) struct Update {
    /// The position that the marks follow.
    start: Position,
    /// The new rows, in descending order.
    points: Vec<Point>,
    /// The position after them.
    pub(crate) position: Position,
    /// Rows of older revisions are no longer needed.
    oldest_revision: i64,
}

impl Position {
    pub(crate) fn read(database: &Database) -> Result<Position, Failure> {
        let [revision, seconds] = Single::IndexPosition.read(database)?.unwrap_or_default();
        Ok(Position { revision: revision.cast_signed(), seconds })
    }

    /// False if the index was made from another history, such as the one before a restore.
    pub(crate) fn is_in(self, source: &impl MarkSource) -> bool {
        if self.revision < source.oldest_revision() {
            return true;
        }
        let differs =
            |mark: &TimeMark| mark.revision == self.revision && mark.seconds != self.seconds;
        self.revision <= source.newest_revision()
            && !source.marks_after(self.revision - 1, 1).iter().any(differs)
    }
}

impl Update {
    /// Reads up to [`BATCH_ROWS_MAX`] marks after `start`.
    pub(crate) fn after(start: Position, source: &impl MarkSource) -> Update {
        let oldest_revision = source.oldest_revision();
        let marks = source.marks_after(start.revision.max(oldest_revision - 1), BATCH_ROWS_MAX);
        let position = match marks.last() {
            Some(&TimeMark { revision, seconds }) if marks.len() == BATCH_ROWS_MAX => {
                Position { revision, seconds }
            }
            last => Position {
                revision: source.newest_revision(),
                seconds: last.map_or(start.seconds, |last| last.seconds),
            },
        };
        let mut points: Vec<Point> = Vec::with_capacity(marks.len());
        for mark in marks.iter().rev().filter(|mark| mark.seconds != 0) {
            if points.last().is_none_or(|newer| mark.seconds < newer.time) {
                points.push(Point { time: mark.seconds, revision: mark.revision });
            }
        }
        Update { start, points, position, oldest_revision }
    }

    /// Writes the update. Returns false if it must be made again: there were more rows to remove than fit in a batch, or
    /// the catalog was discarded meanwhile.
    pub(crate) fn write(&self, database: &Database) -> Result<bool, Failure> {
        if Position::read(database)? != self.start {
            return Ok(false);
        }
        let mut batch = Batch::default();
        let is_pruned = Series::Marks.prune(database, &mut batch, self.oldest_revision)?;
        let is_complete = self.remove_replaced(database, &mut batch)? && is_pruned;
        if is_complete {
            self.points.iter().for_each(|point| Series::Marks.insert(&mut batch, *point));
            let Position { revision, seconds } = self.position;
            Single::IndexPosition.insert(&mut batch, &[revision.cast_unsigned(), seconds]);
        }
        database.apply(batch)?;
        Ok(is_complete)
    }

    /// Removes rows that the new ones replace, up to [`BATCH_ROWS_MAX`]. True if none is left then. Lookups do not miss them
    /// meanwhile: they scan the marks after the position first, and find the one that replaces them.
    fn remove_replaced(&self, database: &Database, batch: &mut Batch) -> Result<bool, Failure> {
        let Some(earliest) = self.points.last() else { return Ok(true) };
        let mut replaced = Series::Marks.range(database, earliest.time..=u64::MAX);
        for point in replaced.by_ref().take(BATCH_ROWS_MAX) {
            Series::Marks.remove(batch, point?);
        }
        Ok(replaced.next().is_none())
    }
}
