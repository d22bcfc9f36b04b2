//! Sends past changes to watchers that are catching up.
//!
//! Each step reads one run, and sends it to the watchers that have reached it. The [backlog](crate::backlog) decides where
//! the run begins.

use std::collections::BTreeMap;

use kvorum_mvcc::{FileError, MissingRecord, Read, ReadError, View};
use kvorum_types::Revision;

use crate::backlog::Turn;
use crate::hub_state::deliver::Match;
use crate::hub_state::refusal::Refusal;
use crate::hub_state::{HubState, fatal};
use crate::run::Run;
use crate::watcher::State;

/// The cost of a run beside its bytes, as a fraction of the bytes of a step. So many tiny runs count as a full one.
const TINY_RUNS_PER_STEP: usize = 16;

impl HubState {
    /// Sends the next run to some of the watchers that have reached it. Returns true if there may be more to do.
    pub(super) fn catch_up(&mut self) -> Result<bool, FileError> {
        let newest = self.shared.reader.view();
        let Some(turn) = self.catching_up.next_turn(newest.revision()) else { return Ok(false) };
        let (from, _) = turn.first;
        let Some(view) = self.retention.view_of(from.main, &newest).cloned() else {
            self.cancel_overtaken(turn, &newest);
            return Ok(true);
        };
        let (mut run, missing) = match self.read_past(&view, from) {
            Ok(read) => read,
            Err(ReadError::Compacted) => {
                self.retention.forget(&view);
                return Ok(true);
            }
            Err(error) => {
                fatal(error)?;
                return Ok(true);
            }
        };
        // A protected watcher may get ahead of the hub.
        self.retention.retain(&view);
        let read_bytes = run.bytes() + self.options().step_bytes_max.div_ceil(TINY_RUNS_PER_STEP);
        let reached = self.catching_up.reached(turn, run.end());
        let reached = reached.take(self.options().catch_up_watchers_max);
        let served = reached.filter(|(position, _)| run.continues(*position));
        let mut group: Vec<u32> = served.map(|(_, number)| number).collect();
        group.retain(|number| !self.park_if_affected(*number, &missing));
        let mut matches = self.by_range(&group);
        let cost = read_bytes as u64 + self.match_given(&mut run, &view, &mut matches);
        // Watchers that begin after a cut are not sent anything from this run.
        group.retain(|number| run.continues(self.watcher(*number).position()));
        // Watchers that receive the newest changes also get the current revision in the response, as in etcd.
        let revision = if run.last == view.revision() { run.last } else { 0 };
        let refused = BTreeMap::from_iter(self.deliver(&run, &view, &matches, revision)?);
        for number in group {
            self.advance(number, &run, refused.get(&number).copied(), cost);
        }
        self.catching_up.end_turn(turn, run.end(), cost);
        Ok(true)
    }

    /// Reads a run, and the corrupt records that it lacks.
    fn read_past(
        &self,
        view: &View,
        from: Revision,
    ) -> Result<(Run, Vec<MissingRecord>), ReadError> {
        let bytes_max = self.options().step_bytes_max;
        match Run::read(view, from, bytes_max) {
            Err(ReadError::Corrupt { .. }) => {
                Run::read_around(view, from, bytes_max, &self.shared.reader)
            }
            read => read.map(|run| (run, Vec::new())),
        }
    }

    /// Groups watchers by their range.
    fn by_range(&self, group: &[u32]) -> Vec<Match> {
        let mut by_range: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for &number in group {
            by_range.entry(self.watcher(number).range).or_default().push(number);
        }
        let matched = |(range, watchers)| Match { range, watchers, ..Match::default() };
        by_range.into_iter().map(matched).collect()
    }

    /// Moves a watcher past a run that has had this cost, unless the watcher has refused it.
    fn advance(&mut self, number: u32, run: &Run, refusal: Option<Refusal>, cost: u64) {
        let tag = self.catching_up.tag(number) + cost;
        self.leave(number);
        if let Some(refusal) = refusal {
            return self.hold_back(number, refusal);
        }
        // After a rewind, the revision may have been read at once.
        if run.end_sub == 0 {
            self.send_collected(number, run.last);
        }
        let watcher = self.watcher_mut(number);
        watcher.move_to(run.end());
        let slot = watcher.stream;
        let stream = self.stream_mut(slot);
        stream.caught_up_to = stream.caught_up_to.max(run.last);
        self.resume_watcher(number);
        if self.watcher(number).state == State::CatchingUp {
            self.catching_up.set_tag((run.end(), number), tag);
        }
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

    /// Cancels the watcher of a turn, whose next revision is compacted, and some others of which that is true.
    fn cancel_overtaken(&mut self, turn: Turn, newest: &View) {
        let compact_revision = newest.compact_revision();
        let behind = self.catching_up.reached(turn, Revision::new(compact_revision, 0));
        let overtaken: Vec<u32> = behind
            .take(self.options().catch_up_watchers_max)
            .filter(|(position, _)| self.retention.view_of(position.main, newest).is_none())
            .map(|(_, number)| number)
            .collect();
        for number in overtaken {
            self.cancel_compacted(number, compact_revision);
        }
    }
}
