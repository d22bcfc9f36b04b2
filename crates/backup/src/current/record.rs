//! The record of the current timeline, and the record that follows when another timeline takes over.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_types::ClusterId;

use super::legacy;
use crate::name::TimelineId;
use crate::plan::Target;
use crate::timeline::{End, Timeline};
use crate::timelines::Timelines;

/// The most predecessors that a record names. Each restore adds one.
const PREDECESSORS_MAX: usize = 1000;

/// The decision which timeline is current.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Record {
    /// The timeline that a restore takes.
    pub current: Current,
    /// The timelines that the current one has replaced, the newest first. They hold the times before it, and a
    /// `--backup-cluster` that names one of them leads to the current one. They may have been pruned.
    pub(crate) predecessors: Vec<TimelineId>,
    /// Where each other timeline had ended when the record was made.
    pub(crate) ends: BTreeMap<TimelineId, End>,
}

/// The current timeline, which may not have begun to upload.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Current {
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// None after a restore, because a cluster draws its history only once it runs.
    pub(crate) history: Option<u64>,
    /// The state from which it was restored. None once it has had a full backup of its own.
    pub(crate) start: Option<Start>,
    /// The revision with which it has begun; 0 if that is unknown.
    pub(crate) first_revision: i64,
}

/// A state in another timeline.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Start {
    pub(crate) parent: TimelineId,
    /// An index or a revision.
    pub(crate) target: Target,
}

impl Current {
    /// A timeline that exists.
    pub fn of(id: TimelineId) -> Current {
        Current { cluster: id.cluster, history: Some(id.history), ..Current::default() }
    }

    /// True for the name of its folder, and for the id of its cluster.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        let id = TimelineId::parse(name);
        name == self.cluster.to_string() || id.is_some_and(|id| self.may_be(id))
    }

    fn may_be(&self, id: TimelineId) -> bool {
        id.cluster == self.cluster && self.history.is_none_or(|history| history == id.history)
    }
}

impl Record {
    /// The current timeline, if it has begun to upload. Without a history, that is the first new timeline of its cluster.
    pub fn current_timeline<'a>(&self, timelines: &'a Timelines) -> Option<&'a Timeline> {
        let is_current =
            |it: &&Timeline| self.current.may_be(it.id) && !self.ends.contains_key(&it.id);
        timelines.all().iter().find(is_current)
    }

    /// True if a timeline is in the record, and has not grown since.
    pub fn has_ended(&self, timeline: &Timeline) -> bool {
        let ended = self.ends.get(&timeline.id).filter(|_| timeline.listing_error.is_none());
        ended.is_some_and(|ended| !timeline.extent().exceeds(ended))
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
        let mut predecessors = source.map_or_else(Vec::new, |it| self.replaced_with(it));
        predecessors.retain(is_other);
        predecessors.truncate(PREDECESSORS_MAX);
        let others = self.all().iter().filter(|it| is_other(&it.id));
        Record { current, predecessors, ends: others.map(|it| (it.id, it.extent())).collect() }
    }

    /// The timelines that a successor of `source` replaces, the newest first. Clusters that merely share the location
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

impl fmt::Display for Current {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.history {
            Some(history) => TimelineId { cluster: self.cluster, history }.fmt(f),
            None => self.cluster.fmt(f),
        }
    }
}
