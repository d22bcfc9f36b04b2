//! Removes the folders of earlier clusters, when a person asks for that.

use crate::error::Error;
use crate::line::Line;
use crate::lineage::{Choice, Lines};
use crate::location::Location;
use crate::name::LineId;
use crate::note::Note;
use crate::part::verify;
use crate::plan::Target;
use crate::retention::DAY_SECONDS;

/// A cluster that the kept one has replaced counts as running until that has uploaded for this long without it.
const REPLACED_SILENT_SECONDS_MIN: u64 = 10 * 60;

/// Any other relative counts as running for this long, since its interval may be long.
const SILENT_SECONDS_MIN: u64 = DAY_SECONDS;

/// The cluster that stays, and the earlier ones. Unrelated clusters in the same location are in neither.
#[derive(Debug)]
pub struct Pruning {
    /// The chosen cluster.
    pub kept: Line,
    /// Its relatives that have ended, each before its heir.
    pub removed: Vec<Line>,
    /// Its relatives that may still run, and other clusters with its id.
    pub spared: Vec<Line>,
    /// All that it has replaced. `--backup-cluster` may still name them.
    replaced: Vec<LineId>,
}

impl Pruning {
    /// Decides, and changes nothing. `now` is in seconds since the Unix epoch.
    pub fn of(lines: &Lines, choice: &Choice, now: u64) -> Result<Pruning, Error> {
        let kept = lines.choose(choice)?;
        let is_related =
            |one: &Line, other: &Line| one.descends_from(other) || other.descends_from(one);
        let relatives = lines.closure(vec![kept], is_related);
        let end = |line: &Line| line.end().unwrap_or_default().stamp.seconds;
        let mut predecessors = with_replaced(lines, kept);
        predecessors.retain(|line| line.id != kept.id);
        let is_silent = |line: &&Line| {
            let is_replaced = predecessors.iter().any(|it| it.id == line.id);
            let least = if is_replaced { REPLACED_SILENT_SECONDS_MIN } else { SILENT_SECONDS_MIN };
            end(line).saturating_add(least) <= end(kept).min(now)
        };
        // A line stays as long as one that it has replaced, so that this has its heir.
        let has_ended = |line: &&Line| with_replaced(lines, line).iter().all(is_silent);
        let is_stranger = |line: &&Line| relatives.iter().all(|it| it.id != line.id);
        let namesakes =
            lines.all().iter().filter(|it| it.id.cluster == kept.id.cluster).filter(is_stranger);
        let others = relatives.iter().copied().filter(|line| line.id != kept.id);
        let (mut removed, spared): (Vec<&Line>, Vec<&Line>) = others.partition(has_ended);
        // After an interruption, each line that is left still has its heir.
        removed.sort_by_cached_key(|line| with_replaced(lines, line).len());
        Ok(Pruning {
            kept: kept.clone(),
            removed: removed.into_iter().cloned().collect(),
            spared: spared.into_iter().chain(namesakes).cloned().collect(),
            replaced: predecessors.iter().flat_map(|line| line.pruned().chain([line.id])).collect(),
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
        self.removed.iter().try_for_each(|line| remove(location, line))
    }
}

/// A line, and all that it has replaced, directly or not.
fn with_replaced<'a>(lines: &'a Lines, line: &'a Line) -> Vec<&'a Line> {
    lines.closure(vec![line], |heir, other| lines.is_heir(heir, other))
}

/// Notes that show the line's place go last, so that an interruption does not leave a cluster without an heir.
fn remove(location: &Location, line: &Line) -> Result<(), Error> {
    let objects = line.objects().iter().chain(line.damaged()).map(ToString::to_string);
    let mut notes = line.notes().to_vec();
    notes.sort_by_key(|note| matches!(note, Note::Origin(_) | Note::Heir(_) | Note::Copy(_)));
    for name in objects.chain(notes.iter().map(|note| note.name(line.id))) {
        location.store().delete(&name)?;
    }
    location.store().remove_folder(&line.id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lineage::tests::{cluster, from, heir, id};
    use crate::name::Object;
    use crate::name::tests::full;

    #[test]
    fn only_relatives_that_have_ended_go() {
        let lines = Lines::of(vec![
            cluster(2, [5, 40], &[from(1, 20), heir(3, 40)]),
            cluster(1, [10, 20], &[heir(2, 20)]),
            cluster(3, [50, 100_000], &[from(2, 40)]),
            cluster(4, [60, 70], &[from(1, 10)]),
            cluster(5, [60, 90_000], &[from(1, 10)]),
            cluster(6, [1, 2], &[]),
        ]);
        let ids = |lines: &[Line]| lines.iter().map(|it| it.id.cluster.0).collect::<Vec<_>>();
        let of =
            |name: &str| Pruning::of(&lines, &Choice::Named(name.to_owned()), 100_000).unwrap();
        assert_eq!(ids(&of("3").removed), [1, 4, 2]);
        assert_eq!(ids(&of("3").spared), [5]);
        assert_eq!(ids(&of("1").removed), [0; 0]);
        assert_eq!(of("3").replaced, [id(2), id(1)]);
        assert!(Pruning::of(&lines, &Choice::Only, 100_000).is_err());
        let with_clock_ahead = Pruning::of(&lines, &Choice::Named("3".to_owned()), 100).unwrap();
        assert!(with_clock_ahead.removed.is_empty());
    }

    #[test]
    fn a_cluster_that_was_just_replaced_and_a_stranger_with_the_same_id_stay() {
        let other = LineId { history: 99, ..id(2) };
        let lines = Lines::of(vec![
            cluster(1, [10, 990], &[heir(2, 990)]),
            cluster(2, [995, 1000], &[from(1, 990)]),
            Line::new(other, vec![Object { line: other, ..full(1) }], Vec::new()),
        ]);
        let pruning = Pruning::of(&lines, &Choice::Named(id(2).to_string()), 100_000).unwrap();
        assert!(pruning.removed.is_empty());
        assert_eq!(pruning.spared.iter().map(|it| it.id).collect::<Vec<_>>(), [id(1), other]);
    }
}
