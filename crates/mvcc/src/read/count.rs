//! Counts the keys of a range at a revision.

use kvorum_types::{KeyRange, RangeEnd};

use super::lookup::IndexAt;
use crate::count_cache::{CountCache, KnownCount};
use crate::error::ReadError;
use crate::index::{Direction, Step};

impl IndexAt<'_> {
    /// The number of live keys in a range.
    pub(super) fn count(
        &mut self,
        range: &KeyRange,
        cache: Option<&CountCache>,
    ) -> Result<u64, ReadError> {
        let is_cheap = self.is_newest() || range.end == RangeEnd::Point || range.is_empty();
        let Some(cache) = cache.filter(|_| !is_cheap) else { return self.count_by_walk(range) };
        let known = cache.find(range, self.revision);
        let count = match known.as_ref().and_then(|it| Some((it.count, it.without(range)?))) {
            Some((count, earlier_pages)) => count - self.count_by_walk(&earlier_pages)?,
            None => self.count_by_walk(range)?,
        };
        let new = KnownCount { range: range.clone(), revision: self.revision, count };
        cache.insert(&new, known.as_ref());
        Ok(count)
    }

    /// Adds up the subtrees that have not changed since this revision, and looks at each key of the others.
    fn count_by_walk(&mut self, range: &KeyRange) -> Result<u64, ReadError> {
        let mut count = 0;
        let mut walk = self.tree.walk(range, Direction::Ascending);
        while let Some(step) = walk.next() {
            self.steps.add(1)?;
            match step {
                Step::Key(_, head) => count += u64::from(self.live_version(head).is_some()),
                Step::Subtree(subtree) if self.is_unchanged(&subtree.summary) => {
                    count += subtree.summary.live_count;
                }
                Step::Subtree(subtree) => walk.enter(subtree),
            }
        }
        Ok(count)
    }
}
