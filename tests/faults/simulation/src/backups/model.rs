//! All that a cluster has been through, and what its uploaders have called saved.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_backup::{Event, TimelineId};
use kvorum_catalog::{Marks, TimeError, revision_at};
use kvorum_mvcc::TimeMark;

use super::time::DAY;

/// The most by which the clocks of a cluster's members differ.
pub(super) const SKEW_SECONDS_MAX: u64 = 20;

/// The value and the lease of each key.
pub(crate) type Keys = BTreeMap<Bytes, (Bytes, i64)>;

pub(super) struct Model {
    pub(super) timeline: TimelineId,
    /// The keys at each revision, and the true time at which it was made.
    pub(super) states: BTreeMap<i64, (Keys, u64)>,
    marks: Vec<TimeMark>,
    /// The leader's wall clock and the revision, before and after each change of either.
    clock: Vec<(u64, i64)>,
    /// The true time of each jump of the clock, and the times that it has skipped or repeated.
    pub(super) jumps: Vec<(u64, RangeInclusive<u64>)>,
    pub(super) claims: Claims,
}

/// The claims of the uploaders that no fault of the bucket has undone.
#[derive(Default)]
pub(super) struct Claims {
    pub(super) revisions: BTreeSet<i64>,
    /// The true times of the claims.
    pub(super) times: Vec<u64>,
    /// The true times between the claims before and after a gap that the uploader has reported.
    pub(super) gaps: Vec<RangeInclusive<u64>>,
    /// The last revision of an unbroken chain.
    last: Option<i64>,
    /// The index at which the bucket has last lost something. Only later full backups are known to be whole.
    pub(super) loss_index: Option<u64>,
}

impl Model {
    pub(super) fn new(timeline: TimelineId, revision: i64, keys: Keys, now: u64) -> Model {
        Model {
            timeline,
            states: BTreeMap::from([(revision, (keys, now))]),
            marks: Vec::new(),
            clock: vec![(now, revision)],
            jumps: Vec::new(),
            claims: Claims::default(),
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.states.keys().next_back().copied().expect("there is a first state")
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.states[&self.revision()].0
    }

    /// Records what the leader's clock shows.
    pub(super) fn read_clock(&mut self, seconds: u64) {
        self.clock.push((seconds, self.revision()));
    }

    /// Adds a revision, at a true time and one of the leader's clock.
    pub(super) fn write(&mut self, keys: Keys, now: u64, seconds: u64) {
        let revision = self.revision() + 1;
        self.read_clock(seconds);
        self.states.insert(revision, (keys, now));
        self.marks.push(TimeMark { revision, seconds });
        self.read_clock(seconds);
    }

    /// The answer of `get --at` in a cluster that was never compacted.
    pub(super) fn revision_at(&self, seconds: u64, now: u64) -> Result<i64, TimeError> {
        let oldest = self.states.keys().next().copied().expect("there is a first state");
        revision_at(&Marks { marks: &self.marks, oldest, newest: self.revision() }, seconds, now)
    }

    /// True if a revision is dated more than a day after `now`, which misleads `get --at`.
    pub(super) fn is_dated_ahead(&self, revision: i64, now: u64) -> bool {
        self.marks.iter().any(|mark| mark.revision == revision && mark.seconds > now + DAY)
    }

    /// The revisions that the cluster had while its clock showed a time, give or take `margin`, or jumped across it.
    pub(super) fn revisions_near(&self, seconds: u64, margin: u64) -> BTreeSet<i64> {
        let passes = self.clock.array_windows().filter(|[(one, _), (other, _)]| {
            *one.min(other) <= seconds + margin && seconds <= one.max(other) + margin
        });
        passes.flat_map(|[(_, before), (_, after)]| [*before, *after]).collect()
    }

    /// The revision at a true time. The first one for any time before it.
    pub(super) fn true_revision(&self, time: u64) -> i64 {
        let mut states = self.states.iter();
        let first = states.next().map(|(revision, _)| *revision).expect("there is a first state");
        states.rfind(|(_, (_, made))| *made <= time).map_or(first, |(revision, _)| *revision)
    }

    /// True if no jump since a true time, and no time that a jump has skipped or repeated, concerns these times.
    pub(super) fn has_steady_clock(&self, times: RangeInclusive<u64>) -> bool {
        self.jumps.iter().all(|(at, range)| {
            !times.contains(at) && (range.end() < times.start() || times.end() < range.start())
        })
    }
}

impl Claims {
    pub(super) fn record(&mut self, event: &Event<'_>, now: u64) {
        match event {
            Event::Saved(saved) if self.loss_index.is_none_or(|it| saved.full.to.index > it) => {
                let revision = saved.state.point.revision;
                if let Some(before) = self.times.last().filter(|_| self.last.is_none()) {
                    self.gaps.push(*before..=now);
                }
                let first = self.last.replace(revision).unwrap_or(revision);
                self.revisions.extend(first..=revision);
                self.times.push(now);
            }
            Event::Gap(_) => self.last = None,
            _ => {}
        }
    }

    pub(super) fn lose(&mut self, index: u64) {
        *self = Claims { loss_index: Some(index), ..Claims::default() };
    }
}
