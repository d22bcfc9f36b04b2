//! The record of the current timeline.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_types::ClusterId;

use crate::name::TimelineId;
use crate::plan::Target;
use crate::timeline::{End, Timeline};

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

    pub(super) fn may_be(&self, id: TimelineId) -> bool {
        id.cluster == self.cluster && self.history.is_none_or(|history| history == id.history)
    }
}

impl Record {
    /// True if the record speaks of a timeline with this name, which may have been deleted since.
    pub(crate) fn mentions(&self, id: TimelineId) -> bool {
        self.ends.contains_key(&id) || self.predecessors.contains(&id)
    }

    /// True for the name of the current timeline, and for that of a timeline which it has replaced.
    pub(super) fn leads_to_current(&self, name: &str) -> bool {
        self.current.has_name(name) || self.predecessors.iter().any(|id| id.has_name(name))
    }

    /// True if a timeline is in the record, and has not grown since.
    pub fn has_ended(&self, timeline: &Timeline) -> bool {
        let ended = self.ends.get(&timeline.id).filter(|_| timeline.listing_error.is_none());
        ended.is_some_and(|ended| !timeline.extent().exceeds(ended))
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
