//! Reads the record against a listing, and makes the record that follows when another timeline takes over.

use super::legacy;
use super::record::{Current, Record};
use super::timelines::Timelines;
use crate::name::TimelineId;
use crate::timeline::Timeline;

/// The most predecessors that a record names. Each restore adds one.
const PREDECESSORS_MAX: usize = 1000;

impl Record {
    /// The current timeline, if it has begun to upload. Without a history, that is the first new timeline of its cluster.
    pub fn current_timeline<'a>(&self, timelines: &'a Timelines) -> Option<&'a Timeline> {
        let is_current =
            |it: &&Timeline| self.current.may_be(it.id) && !self.ends.contains_key(&it.id);
        timelines.all().iter().find(is_current)
    }

    /// The timelines that make the location ambiguous.
    pub fn rivals<'a>(&self, timelines: &'a Timelines) -> Vec<&'a Timeline> {
        let current = self.current_timeline(timelines).map(|it| it.id);
        timelines.all().iter().filter(|it| Some(it.id) != current && !self.has_ended(it)).collect()
    }

    /// The current timeline and its predecessors, the newest first.
    pub(crate) fn succession(&self, timelines: &Timelines) -> Vec<TimelineId> {
        let current = self.current_timeline(timelines).map(|it| it.id);
        current.into_iter().chain(self.predecessors.iter().copied()).collect()
    }
}

impl Timelines {
    /// The record of the location. Fails with the reason if the stored one cannot be used, or there is no timeline.
    pub fn record(&self) -> Result<Record, String> {
        self.record_preferring(&|_| true)
    }

    /// A location without a stored record may have several successions. The first for which `is_preferred` holds counts then.
    pub(crate) fn record_preferring(
        &self,
        is_preferred: &dyn Fn(&[TimelineId]) -> bool,
    ) -> Result<Record, String> {
        match self.stored_record()? {
            Some(record) => Ok(record.clone()),
            None => legacy::derive(self, is_preferred).ok_or("there is no timeline".to_owned()),
        }
    }

    /// A record of timelines that were all deleted decides nothing. So a location can be emptied by deleting its folders.
    pub(crate) fn stored_record(&self) -> Result<Option<&Record>, String> {
        let names_any = |record: &&Record| {
            record.current_timeline(self).is_some()
                || self.all().iter().any(|it| record.ends.contains_key(&it.id))
        };
        Ok(self.stored.record()?.filter(names_any))
    }

    /// The record that makes `current` the current timeline. It continues the timeline `source`, or is that timeline.
    pub fn record_for(&self, current: Current, source: Option<TimelineId>) -> Record {
        let is_other =
            |id: &TimelineId| Some(id.history) != current.history || id.cluster != current.cluster;
        let mut predecessors = match source {
            None => Vec::new(),
            Some(source) if source.cluster == current.cluster => self.replaced_by_command(source),
            Some(source) => self.replaced_by_restore(source),
        };
        predecessors.retain(is_other);
        predecessors.truncate(PREDECESSORS_MAX);
        let others = self.all().iter().filter(|it| is_other(&it.id));
        Record { current, predecessors, ends: others.map(|it| (it.id, it.extent())).collect() }
    }

    /// A restore continues the succession only if it reads a cluster of that succession. A test copy that restores itself
    /// replaces its own timeline, and not the production that it was once copied from.
    fn replaced_by_restore(&self, source: TimelineId) -> Vec<TimelineId> {
        let has_source = |ids: &[TimelineId]| ids.iter().any(|id| id.cluster == source.cluster);
        match self.record_preferring(&has_source).is_ok_and(|it| has_source(&it.succession(self))) {
            true => self.replaced_with(source),
            false => vec![source],
        }
    }

    /// The operator's choice replaces its relatives and its ancestors. The succession keeps its order, as a ring that now begins
    /// at the chosen timeline. So a second `set-current` undoes a mistaken one.
    fn replaced_by_command(&self, chosen: TimelineId) -> Vec<TimelineId> {
        let mut replaced = self.replaced_with(chosen);
        let place = replaced.iter().position(|id| *id == chosen).unwrap_or(0);
        replaced.rotate_left(place);
        for id in self.ancestry(chosen) {
            if !replaced.contains(&id) {
                replaced.push(id);
            }
        }
        replaced
    }

    /// The timelines that a successor of `source` may replace, the newest first. Clusters that merely share the location
    /// never replace each other, so that `--backup-cluster` cannot lead from the data of one to that of another.
    pub(crate) fn replaced_with(&self, source: TimelineId) -> Vec<TimelineId> {
        let is_related = |ids: &[TimelineId]| {
            ids.iter().any(|id| id.cluster == source.cluster || self.descends_from(source, *id))
        };
        let succession = self.record_preferring(&is_related).map(|it| it.succession(self));
        let mut replaced = succession.ok().filter(|ids| is_related(ids)).unwrap_or_default();
        if !replaced.contains(&source) {
            replaced.insert(0, source);
        }
        replaced
    }
}
