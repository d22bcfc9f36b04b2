//! The reason why a restore without flags would not bring a running cluster back.

use super::timelines::Timelines;
use crate::name::TimelineId;
use crate::timeline::Timeline;

/// A conflict between a cluster's own timeline and the others in its location.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Conflict {
    /// The name of the current timeline, if that is not the cluster's own.
    pub current: Option<String>,
    /// The newest revision of the current timeline, if that timeline may have acknowledged writes which the cluster lacks.
    pub lacking_revision: Option<i64>,
    /// The other timelines that are missing from the record, or have grown since.
    pub rivals: Vec<TimelineId>,
    /// True if all these timelines are those of unrelated clusters, which merely share the location.
    pub is_shared: bool,
    /// The reason why the record cannot be used.
    pub record_error: Option<String>,
}

impl Timelines {
    /// None if `own` is current, and the location is not ambiguous.
    pub fn conflict_of(&self, own: TimelineId) -> Option<Conflict> {
        let own = self.get(own)?;
        let record = match self.record() {
            Ok(record) => record,
            Err(error) => {
                return Some(Conflict { record_error: Some(error), ..Conflict::default() });
            }
        };
        let mut rivals = record.rivals(self);
        rivals.retain(|it| it.id != own.id);
        let current = record.current_timeline(self);
        let is_current = current.is_some_and(|it| it.id == own.id);
        if is_current && rivals.is_empty() {
            return None;
        }
        let other_current = current.filter(|_| !is_current);
        let is_relative = |it: &&Timeline| self.is_relative(own, it);
        let ahead = other_current.filter(is_relative).filter(|it| may_have_more(it, own));
        let has_relative = rivals.iter().copied().chain(other_current).any(|it| is_relative(&it));
        Some(Conflict {
            current: (!is_current).then(|| record.current.to_string()),
            lacking_revision: ahead.and_then(Timeline::end).map(|end| end.point.revision),
            rivals: rivals.iter().map(|it| it.id).collect(),
            is_shared: !has_relative && current.is_some(),
            record_error: None,
        })
    }
}

/// False only if `own` has continued `other` after the last write that `other` has saved.
fn may_have_more(other: &Timeline, own: &Timeline) -> bool {
    let origin = own.origin().filter(|_| own.parent() == Some(other.id));
    let history = other.history();
    let shared = origin.and_then(|at| history.iter().rfind(|it| it.point.index <= at.index));
    // Revision 1 is that of an empty store.
    other.end().is_some_and(|end| end.point.revision > shared.map_or(1, |it| it.point.revision))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::current::Current;
    use crate::current::timelines::tests::{cluster, from, id};
    use crate::note::Note;

    /// The conflict of cluster 2, while cluster 1 is current.
    fn beside_current(notes: &[Note]) -> Conflict {
        let first = cluster(1, [10, 20], &[Note::Members(1)]);
        let record = Timelines::of(vec![first.clone()], None).record().ok();
        let location = Timelines::of(vec![first, cluster(2, [30, 40], notes)], record);
        assert_eq!(location.conflict_of(id(1)).unwrap().rivals, [id(2)]);
        let settled = location.record_for(Current::of(id(2)), Some(id(2)));
        assert_eq!(Timelines::of(location.all().to_vec(), Some(settled)).conflict_of(id(2)), None);
        location.conflict_of(id(2)).unwrap()
    }

    #[test]
    fn a_cluster_lacks_writes_unless_it_continues_the_end_of_the_current_timeline() {
        for (name, notes, lacking_revision, is_shared) in [
            ("it has all", from(1, 20), None, false),
            ("it has an earlier state", from(1, 10), Some(20), false),
            ("it has begun empty", Note::Members(1), Some(20), false),
            ("it is a stranger", Note::Members(2), None, true),
        ] {
            let current = Some("1-7".to_owned());
            let expected = Conflict { current, lacking_revision, is_shared, ..Conflict::default() };
            assert_eq!(beside_current(&[notes]), expected, "{name}");
        }
    }
}
