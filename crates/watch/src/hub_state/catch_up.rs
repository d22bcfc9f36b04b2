//! Sends past changes to watchers that are catching up.
//!
//! Watchers catch up in rounds, from the oldest revision that one of them wants to the newest. Each run of changes is
//! read once per round and sent to every watcher that has reached it. A watcher that arrives too late for a round waits
//! for the next one, so no watcher can keep others from being served.

use std::collections::BTreeMap;

use kvorum_mvcc::{FileError, MissingRecord, Read, ReadError};

use crate::hub_state::deliver::Match;
use crate::hub_state::{HubState, fatal};
use crate::run::Run;

impl HubState {
    /// Sends the next run to some of the watchers that have reached it. Returns true if there may be more to do.
    pub(super) fn catch_up(&mut self) -> Result<bool, FileError> {
        let view = self.shared.reader.view();
        let Some(start) = self.catch_up_start(view.revision()) else { return Ok(false) };
        debug_assert!(start.0 <= self.revision, "{start:?} catches up with {}", self.revision);
        if start.0 < view.compact_revision() {
            self.cancel_all_before(view.compact_revision());
            return Ok(true);
        }
        let read = match Run::read(&view, start.0, self.options().step_bytes_max) {
            Err(ReadError::Damaged { .. }) => Run::read_around(&view, start.0, &self.shared.reader),
            read => read.map(|run| (run, Vec::new())),
        };
        let (mut run, missing) = match read {
            Ok(read) => read,
            Err(error) => {
                fatal(error)?;
                return Ok(true);
            }
        };
        let mut group: Vec<u32> = self
            .catching_up
            .range(start..=(run.last, u32::MAX))
            .take(self.options().catch_up_watchers_max)
            .map(|(_, number)| *number)
            .collect();
        group.retain(|number| !self.park_if_affected(*number, &missing));
        let mut by_range: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for &number in &group {
            by_range.entry(self.watcher(number).range).or_default().push(number);
        }
        let mut matches: Vec<Match> = by_range
            .into_iter()
            .map(|(range, watchers)| Match { range, watchers, ..Match::default() })
            .collect();
        self.match_given(&mut run, &view, &mut matches);
        // Watchers that begin after a cut are not sent anything from this run.
        group.retain(|number| self.watcher(*number).next_revision <= run.last);
        // Watchers that receive the newest changes also get the current revision in the response, as in etcd.
        let revision = if run.last == view.revision() { run.last } else { 0 };
        let refused = BTreeMap::from_iter(self.deliver(&run, &view, &matches, revision)?);
        for number in group {
            self.leave(number);
            match refused.get(&number) {
                Some(&refusal) => self.hold_back(number, refusal),
                None => {
                    let watcher = self.watcher_mut(number);
                    watcher.next_revision = run.last + 1;
                    let slot = watcher.stream;
                    let stream = self.stream_mut(slot);
                    stream.caught_up_to = stream.caught_up_to.max(run.last);
                    self.resume_watcher(number);
                }
            }
        }
        let left = self.catching_up.range(start..=(run.last, u32::MAX)).next();
        self.catch_up_from = left.copied().unwrap_or((run.last + 1, 0));
        Ok(true)
    }

    /// Parks a watcher whose range may hold the key of one of these records. Returns true if it did.
    fn park_if_affected(&mut self, number: u32, missing: &[MissingRecord]) -> bool {
        let range = self.ranges.range(self.watcher(number).range);
        let affects =
            |record: &&MissingRecord| record.key.is_empty() || range.contains(&record.key);
        let Some(record) = missing.iter().find(affects) else { return false };
        self.leave(number);
        self.park(number, record.revision);
        true
    }

    /// The watcher to continue with: the next one of this round, or the first one of a new round.
    fn catch_up_start(&self, published: i64) -> Option<(i64, u32)> {
        let next = self.catching_up.range(self.catch_up_from..).next();
        let is_there = |start: &&(i64, u32)| start.0 <= published;
        next.filter(is_there).or_else(|| self.catching_up.first().filter(is_there)).copied()
    }

    fn cancel_all_before(&mut self, compact_revision: i64) {
        for _ in 0..self.options().catch_up_watchers_max {
            match self.catching_up.first() {
                Some(&(next_revision, number)) if next_revision < compact_revision => {
                    self.cancel_compacted(number, compact_revision);
                }
                _ => return,
            }
        }
    }
}
