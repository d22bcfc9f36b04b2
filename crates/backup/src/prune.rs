//! Removes the folders of earlier clusters, when a person asks for that.

use crate::error::Error;
use crate::lineage::{Choice, Timelines};
use crate::location::Location;
use crate::name::TimelineId;
use crate::note::Note;
use crate::part::verify;
use crate::plan::Target;
use crate::retention::DAY_SECONDS;
use crate::timeline::Timeline;

/// A cluster that the kept one has replaced counts as running until that has uploaded for this long without it.
const REPLACED_SILENT_SECONDS_MIN: u64 = 10 * 60;

/// Any other relative counts as running for this long, since its interval may be long.
const SILENT_SECONDS_MIN: u64 = DAY_SECONDS;

/// The cluster that stays, and the earlier ones. Unrelated clusters in the same location are in neither.
#[derive(Debug)]
pub struct Pruning {
    /// The chosen cluster.
    pub kept: Timeline,
    /// Its relatives that have ended, each before its heir.
    pub removed: Vec<Timeline>,
    /// Its relatives that may still run, and other clusters with its id.
    pub spared: Vec<Timeline>,
    /// All that it has replaced. `--backup-cluster` may still name them.
    replaced: Vec<TimelineId>,
}

impl Pruning {
    /// Decides, and changes nothing. `now` is in seconds since the Unix epoch.
    pub fn of(timelines: &Timelines, choice: &Choice, now: u64) -> Result<Pruning, Error> {
        let kept = timelines.choose(choice)?;
        let is_related =
            |one: &Timeline, other: &Timeline| one.descends_from(other) || other.descends_from(one);
        let relatives = timelines.closure(vec![kept], is_related);
        let end = |timeline: &Timeline| timeline.end().unwrap_or_default().stamp.seconds;
        let mut predecessors = with_replaced(timelines, kept);
        predecessors.retain(|timeline| timeline.id != kept.id);
        let is_silent = |timeline: &&Timeline| {
            let is_replaced = predecessors.iter().any(|it| it.id == timeline.id);
            let least = if is_replaced { REPLACED_SILENT_SECONDS_MIN } else { SILENT_SECONDS_MIN };
            end(timeline).saturating_add(least) <= end(kept).min(now)
        };
        // A timeline stays as long as one that it has replaced, so that this has its heir.
        let has_ended =
            |timeline: &&Timeline| with_replaced(timelines, timeline).iter().all(is_silent);
        let is_stranger = |timeline: &&Timeline| relatives.iter().all(|it| it.id != timeline.id);
        let namesakes = timelines
            .all()
            .iter()
            .filter(|it| it.id.cluster == kept.id.cluster)
            .filter(is_stranger);
        let others = relatives.iter().copied().filter(|timeline| timeline.id != kept.id);
        let (mut removed, spared): (Vec<&Timeline>, Vec<&Timeline>) = others.partition(has_ended);
        // After an interruption, each timeline that is left still has its heir.
        removed.sort_by_cached_key(|timeline| with_replaced(timelines, timeline).len());
        Ok(Pruning {
            kept: kept.clone(),
            removed: removed.into_iter().cloned().collect(),
            spared: spared.into_iter().chain(namesakes).cloned().collect(),
            replaced: predecessors
                .iter()
                .flat_map(|timeline| timeline.pruned().chain([timeline.id]))
                .collect(),
        })
    }

    /// Reads the newest state of the kept cluster back, and then deletes. Foreign files stay.
    pub fn run(&self, location: &Location) -> Result<(), Error> {
        self.kept.plan(Target::Newest, 0)?;
        let span = self.kept.newest_span().ok_or(Error::Empty)?;
        span.objects().try_for_each(|object| verify(location, object))?;
        if !self.removed.is_empty() {
            self.replaced
                .iter()
                .try_for_each(|id| Note::Pruned(*id).write(location, self.kept.id))?;
        }
        self.removed.iter().try_for_each(|timeline| remove(location, timeline))
    }
}

/// A timeline, and all that it has replaced, directly or not.
fn with_replaced<'a>(timelines: &'a Timelines, timeline: &'a Timeline) -> Vec<&'a Timeline> {
    timelines.closure(vec![timeline], |heir, other| timelines.is_heir(heir, other))
}

/// Notes that show the timeline's place go last, so that an interruption does not leave a cluster without an heir.
fn remove(location: &Location, timeline: &Timeline) -> Result<(), Error> {
    let objects = timeline.objects().iter().chain(timeline.damaged()).map(ToString::to_string);
    let mut notes = timeline.notes().to_vec();
    notes.sort_by_key(|note| matches!(note, Note::Origin(_) | Note::Heir(_) | Note::Copy(_)));
    for name in objects.chain(notes.iter().map(|note| note.name(timeline.id))) {
        location.store().delete(&name)?;
    }
    location.store().remove_folder(&timeline.id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lineage::tests::{cluster, from, heir, id};
    use crate::name::Object;
    use crate::name::tests::full;

    #[test]
    fn only_relatives_that_have_ended_go() {
        let timelines = Timelines::of(vec![
            cluster(2, [5, 40], &[from(1, 20), heir(3, 40)]),
            cluster(1, [10, 20], &[heir(2, 20)]),
            cluster(3, [50, 100_000], &[from(2, 40)]),
            cluster(4, [60, 70], &[from(1, 10)]),
            cluster(5, [60, 90_000], &[from(1, 10)]),
            cluster(6, [1, 2], &[]),
        ]);
        let ids =
            |timelines: &[Timeline]| timelines.iter().map(|it| it.id.cluster.0).collect::<Vec<_>>();
        let of =
            |name: &str| Pruning::of(&timelines, &Choice::Named(name.to_owned()), 100_000).unwrap();
        assert_eq!(ids(&of("3").removed), [1, 4, 2]);
        assert_eq!(ids(&of("3").spared), [5]);
        assert_eq!(ids(&of("1").removed), [0; 0]);
        assert_eq!(of("3").replaced, [id(2), id(1)]);
        assert!(Pruning::of(&timelines, &Choice::Only, 100_000).is_err());
        let with_clock_ahead =
            Pruning::of(&timelines, &Choice::Named("3".to_owned()), 100).unwrap();
        assert!(with_clock_ahead.removed.is_empty());
    }

    #[test]
    fn a_cluster_that_was_just_replaced_and_a_stranger_with_the_same_id_stay() {
        let other = TimelineId { history: 99, ..id(2) };
        let timelines = Timelines::of(vec![
            cluster(1, [10, 990], &[heir(2, 990)]),
            cluster(2, [995, 1000], &[from(1, 990)]),
            Timeline::new(other, vec![Object { timeline: other, ..full(1) }], Vec::new()),
        ]);
        let pruning = Pruning::of(&timelines, &Choice::Named(id(2).to_string()), 100_000).unwrap();
        assert!(pruning.removed.is_empty());
        assert_eq!(pruning.spared.iter().map(|it| it.id).collect::<Vec<_>>(), [id(1), other]);
    }
}
