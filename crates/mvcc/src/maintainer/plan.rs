//! Chooses the segments to rewrite next.
//!
//! A segment is due when a quarter of it is dead, when it is damaged, or when a [pass](super::passes) needs it. Those
//! that keep nothing go first. Then the one that keeps least takes turns with the oldest file, so that none waits forever.
//!
//! Small neighbours are rewritten with it, if they are not much larger than what is written anyway. So a change is
//! copied only a logarithmic number of times on its way into a large segment.
//!
//! Records may grow under another dictionary. So a neighbour with its own is taken only if it is small even without
//! compression, and never by a defragmentation.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use crate::error::FileError;
use crate::maintainer::requests::DefragmentationStatus;
use crate::maintainer::{Core, Maintained, Requests};
use crate::segment::Segment;
use crate::state::State;

/// A segment is due when its dead bytes are its size divided by this number.
const DEAD_PART: u64 = 4;

/// A segment is small when it keeps less than a full one divided by this number.
const SMALL_PART: u64 = 8;

/// The number of small neighbours that are joined although none of them is due.
const JOINED_MIN: usize = 8;

/// Rewrites wait while replaced segments take more than one segment, and the store's files divided by this number.
const RETIRED_PART: u64 = 8;

/// The state of the choice.
#[derive(Debug, Default)]
pub(super) struct Planner {
    /// False when segments or their garbage have changed since the last choice found nothing.
    is_settled: bool,
    /// True when that choice had to skip a segment, for lack of space, or because of damage or a long read.
    is_waiting: bool,
    /// True from the start of a sweep to the next choice.
    pub is_next: bool,
    /// True when the oldest file that is due gets the next rewrite.
    prefers_oldest: bool,
    /// The files that a rewrite could not read since the last news about damage. They stand in for the records that do not
    /// fit into the list of damaged ones.
    pub failed_serials: BTreeSet<u64>,
}

/// The reason why a rewrite cannot begin now.
#[derive(Clone, Copy, Debug)]
enum Refusal {
    /// Replaced segments must be deleted first.
    HeldBack,
    NoSpace {
        needed_bytes: u64,
        available_bytes: u64,
    },
}

impl Planner {
    pub fn set_changed(&mut self) {
        self.is_settled = false;
    }
}

/// True if a rewrite has to wait for a long read, or for a hold on the changes after a revision.
fn is_read_or_held(segment: &Segment, held_after: Option<i64>) -> bool {
    let is_held = held_after.is_some_and(|held| segment.slots.last().revision.main > held);
    (is_held || segment.file.is_read()) && !segment.file.is_damaged()
}

impl Core {
    /// Begins the next rewrite. Returns false if there is none, or if it has to wait.
    pub(super) fn plan(
        &mut self,
        state: &State,
        requests: &Requests,
        done: &mut Maintained,
    ) -> Result<bool, FileError> {
        let defragmentation = requests.defragmentation();
        self.follow_defragmentation(requests, defragmentation.as_ref());
        let was_settled = std::mem::replace(&mut self.planner.is_settled, true);
        if was_settled && !self.planner.is_waiting {
            return Ok(false);
        }
        let segments = &state.content.segments;
        let damage = &state.content.source.damage;
        if !damage.is_full() {
            self.planner.failed_serials.clear();
        }
        let unmended = damage.unmended();
        let failed = self.planner.failed_serials.clone();
        let is_blocked = |segment: &Segment| {
            let has = |change| segment.slots.get(change).is_some();
            segment.file.is_damaged()
                && (failed.contains(&segment.file.serial)
                    || unmended.iter().any(|(slot, _)| has(slot.change)))
        };
        let held_after = requests.held_after.lock().filter(|held| *held < self.sweep.revision());
        self.advance_passes(state, is_blocked, held_after, defragmentation.as_ref());
        if segments.open().is_some_and(|open| self.is_open_due(open) && !is_blocked(open)) {
            self.planner.set_changed();
            self.seal_open()?;
            return Ok(true);
        }
        let is_read = |segment: &Segment| is_read_or_held(segment, held_after);
        let sealed = segments.sealed();
        let put_off = sealed.iter().filter(|one| is_read(one) && self.is_segment_due(one));
        put_off.for_each(|segment| segment.file.set_due());
        let is_usable: Vec<bool> =
            sealed.iter().map(|one| !is_blocked(one) && !is_read(one)).collect();
        let due =
            (0..sealed.len()).filter(|at| is_usable[*at] && self.is_segment_due(&sealed[*at]));
        let due: Vec<usize> = due.collect();
        let choice = self.choose(state, &due, &is_usable);
        let is_put_off = held_after.is_some() || sealed.iter().any(|one| is_read(one));
        self.planner.is_waiting = choice.is_some() || !failed.is_empty() || is_put_off;
        self.planner.is_next = false;
        let oldest_due = due.iter().map(|at| &*sealed[*at]).min_by_key(|one| one.file.serial);
        self.advance_reclamation(state, oldest_due.filter(|_| matches!(choice, Some(Ok(_)))));
        match choice {
            Some(Ok(run)) => {
                self.begin_turn(state, run);
                return Ok(true);
            }
            Some(Err(Refusal::HeldBack)) => done.is_held_back = true,
            Some(Err(Refusal::NoSpace { needed_bytes, available_bytes })) => {
                let status = DefragmentationStatus::NoSpace { needed_bytes, available_bytes };
                // Before its pass begins, a sweep may still free the space.
                let is_stuck = self.is_defragmenting() && !due.is_empty();
                defragmentation.filter(|_| is_stuck).inspect(|request| request.end(status));
            }
            None => {}
        }
        // A sweep may have waited for this choice.
        Ok(!was_settled && self.sweep.revision() < state.compact_revision)
    }

    /// Begins to rewrite a run of sealed segments, and notes which kind of run is next.
    fn begin_turn(&mut self, state: &State, run: Range<usize>) {
        let sealed = state.content.segments.sealed();
        // Dropping a segment costs nothing, and does not count as a turn.
        let is_free =
            sealed[run.clone()].iter().all(|one| self.garbage.kept_size(one).disk_bytes == 0);
        self.planner.is_next = is_free;
        self.planner.prefers_oldest ^= !is_free;
        self.note_dropping(&sealed[run.end - 1]);
        self.begin_rewrite(state, run);
    }

    /// Publishes that compacted changes up to the end of this segment may go.
    fn note_dropping(&self, last: &Segment) {
        let end = last.slots.last().revision.main.min(self.sweep.revision());
        self.engine
            .update(|state| State { whole_after: state.whole_after.max(end), ..state.clone() });
    }

    /// The neighbours to rewrite next, given the indexes of the segments that are due. None if nothing is to be done.
    fn choose(
        &self,
        state: &State,
        due: &[usize],
        is_usable: &[bool],
    ) -> Option<Result<Range<usize>, Refusal>> {
        let sealed = state.content.segments.sealed();
        let kept_bytes = |index: usize| self.garbage.kept_size(&sealed[index]).disk_bytes;
        if let Some(&dead) = due.iter().find(|index| kept_bytes(**index) == 0) {
            return Some(Ok(dead..dead + 1));
        }
        let around = |index: usize| {
            let run = self.admit(state, self.run_around(sealed, is_usable, index));
            run.or_else(|_| self.admit(state, index..index + 1))
        };
        let kept_share = |index: &usize| {
            let bytes = sealed[*index].slots.size().disk_bytes;
            u128::from(kept_bytes(*index)) * 1024 / u128::from(bytes.max(1))
        };
        if let Some(cheapest) = due.iter().copied().min_by_key(kept_share) {
            let oldest = due.iter().copied().min_by_key(|index| sealed[*index].file.serial);
            let oldest = oldest.filter(|_| self.planner.prefers_oldest).map(around);
            return oldest.filter(Result::is_ok).or_else(|| Some(around(cheapest)));
        }
        // No segment is copied to join much smaller ones to it.
        let is_balanced = |run: &Range<usize>| {
            let sizes = || run.clone().map(kept_bytes);
            let allowed_bytes = sizes().sum::<u64>() + self.engine.config.block_bytes as u64;
            sizes().all(|bytes| 2 * bytes <= allowed_bytes)
        };
        let small = (0..sealed.len()).filter(|at| is_usable[*at] && self.is_small(&sealed[*at]));
        let mut runs = small.map(|index| self.run_around(sealed, is_usable, index));
        let run = runs.find(|run| run.len() >= JOINED_MIN && is_balanced(run))?;
        Some(self.admit(state, run))
    }

    /// The segment at `index`, with the neighbours that are worth taking along.
    fn run_around(
        &self,
        sealed: &[Arc<Segment>],
        is_usable: &[bool],
        index: usize,
    ) -> Range<usize> {
        let config = &self.engine.config;
        let kept_bytes = |index: usize| self.garbage.kept_size(&sealed[index]).disk_bytes;
        let dictionary = sealed[index].dictionary();
        let mut run = index..index + 1;
        let mut bytes = kept_bytes(index);
        let mut table_bytes = self.kept_table_bytes(&sealed[index]);
        loop {
            let takes = |index: &usize| {
                let segment = &sealed[*index];
                let more = kept_bytes(*index);
                let is_cheap = self.is_small(segment) && more <= bytes + config.block_bytes as u64;
                let joined_table_bytes = table_bytes + self.kept_table_bytes(segment);
                is_usable[*index]
                    && bytes + more + joined_table_bytes <= config.segment_bytes
                    && joined_table_bytes <= config.key_table_bytes()
                    && (is_cheap || self.is_segment_due(segment))
                    && (self.may_grow(segment) || segment.is_readable_with(dictionary))
            };
            let after = Some(run.end).filter(|index| *index < sealed.len());
            let Some(next) = after.into_iter().chain(run.start.checked_sub(1)).find(takes) else {
                return run;
            };
            bytes += kept_bytes(next);
            table_bytes += self.kept_table_bytes(&sealed[next]);
            run = run.start.min(next)..run.end.max(next + 1);
        }
    }

    /// Returns the run if there is disk space to rewrite it now.
    fn admit(&self, state: &State, run: Range<usize>) -> Result<Range<usize>, Refusal> {
        let segments = &state.content.segments;
        let retired_bytes = self.directory.retired_bytes();
        let segment_bytes = self.engine.config.segment_bytes;
        if retired_bytes > segment_bytes.max(segments.file_bytes() / RETIRED_PART) {
            return Err(Refusal::HeldBack);
        }
        let replaced = &segments.sealed()[run.clone()];
        let dictionary = self.inherited_dictionary(replaced);
        let copy_bytes = |segment: &Arc<Segment>| {
            let kept = self.garbage.kept_size(segment);
            let all = segment.slots.size();
            let share = u128::from(segment.file.bytes()) * u128::from(kept.disk_bytes);
            let share = share.div_ceil(all.disk_bytes.max(1).into());
            let bytes = u64::try_from(share).unwrap_or(u64::MAX);
            let is_copied = segment.is_readable_with(dictionary.as_ref());
            let stale = self.passes.stale_dictionaries();
            match stale.filter(|_| self.has_stale_dictionary(segment)) {
                Some(stale) if stale.may_grow => bytes.max(kept.logical_bytes),
                _ if is_copied => bytes,
                _ => bytes.max(kept.logical_bytes),
            }
        };
        let copy_bytes: u64 = replaced.iter().map(copy_bytes).sum();
        // The replaced segments go only after a checkpoint, which seals the tail.
        let needed_bytes = (copy_bytes + self.owed_bytes(state)).saturating_add(self.reserve_bytes);
        match self.directory.available_bytes() {
            available_bytes if needed_bytes <= available_bytes => Ok(run),
            _ if retired_bytes > 0 => Err(Refusal::HeldBack),
            available_bytes => Err(Refusal::NoSpace { needed_bytes, available_bytes }),
        }
    }

    /// At most this much of a segment's key table is kept. A writer holds its table in memory, without compression.
    fn kept_table_bytes(&self, segment: &Segment) -> u64 {
        let table_bytes = segment.seal.map_or(0, |seal| seal.table_bytes.into());
        self.garbage.kept_size(segment).logical_bytes.min(table_bytes)
    }

    fn is_small(&self, segment: &Segment) -> bool {
        self.garbage.kept_size(segment).disk_bytes < self.small_bytes()
    }

    /// True if a rewrite may give up the compression of this segment.
    fn may_grow(&self, segment: &Segment) -> bool {
        !self.is_defragmenting()
            && self.garbage.kept_size(segment).logical_bytes < self.small_bytes()
    }

    fn small_bytes(&self) -> u64 {
        self.engine.config.segment_bytes / SMALL_PART
    }

    fn is_segment_due(&self, segment: &Segment) -> bool {
        let dead_bytes = self.garbage.sizes(segment).droppable().disk_bytes;
        dead_bytes * DEAD_PART >= segment.slots.size().disk_bytes
            || segment.file.is_damaged()
            || self.is_needed_by_pass(segment)
    }

    /// True if the open segment should be sealed, so that it can be rewritten.
    fn is_open_due(&self, open: &Segment) -> bool {
        let dead_bytes = self.garbage.sizes(open).droppable().disk_bytes;
        let is_urgent = open.file.is_damaged() || self.is_needed_by_pass(open);
        let is_worthwhile = dead_bytes >= self.engine.config.block_bytes as u64;
        is_urgent || (is_worthwhile && self.is_segment_due(open))
    }
}
