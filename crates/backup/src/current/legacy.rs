//! Derives the record of a location that has none, as versions 0.3.0 and 0.4.0 leave it. No other module reads their notes on
//! heirs and copies.
//!
//! Version 0.4.0 wrote an `heir` note into the folder of a replaced timeline, which is void once that timeline has grown.
//! Version 0.3.0 wrote no such note. A timeline of 0.3.0 is an heir if it is the only child of its parent, and lacks nothing
//! of that parent. A timeline that its parent has marked as a `copy` is no heir.

use super::record::{Current, Record};
use super::timelines::Timelines;
use crate::name::TimelineId;
use crate::note::{Note, Succession};
use crate::timeline::Timeline;

/// The record in which the last heir of a succession is current. Timelines outside that succession are missing from the
/// record, so they make the location ambiguous. None without timelines.
pub(super) fn derive(
    timelines: &Timelines,
    is_preferred: &dyn Fn(&[TimelineId]) -> bool,
) -> Option<Record> {
    let all = timelines.all();
    let last_heirs = all.iter().filter(|it| !all.iter().any(|heir| is_heir(all, heir, it)));
    let records: Vec<Record> = last_heirs.map(|last| record_of(all, last)).collect();
    let preferred = records.iter().find(|record| is_preferred(&record.succession(timelines)));
    preferred.or(records.first()).cloned()
}

fn record_of(all: &[Timeline], last: &Timeline) -> Record {
    let mut succession = vec![last];
    loop {
        let is_next = |it: &&Timeline| {
            succession.iter().all(|known| known.id != it.id)
                && succession.iter().any(|heir| is_heir(all, heir, it))
        };
        let Some(replaced) = all.iter().rfind(is_next) else { break };
        succession.push(replaced);
    }
    let pruned: Vec<TimelineId> = succession.iter().flat_map(|it| pruned_by(it)).collect();
    let has_no_backups = |note: &Succession| all.iter().all(|it| it.id.cluster != note.heir);
    let current = match valid_notes(last).filter(has_no_backups).max_by_key(|it| it.revision) {
        // The note does not say which state that heir was restored from.
        Some(lost) => {
            Current { cluster: lost.heir, first_revision: lost.revision, ..Current::default() }
        }
        None => Current::of(succession.remove(0).id),
    };
    Record {
        current,
        predecessors: succession.iter().map(|it| it.id).chain(pruned).collect(),
        ends: succession.iter().map(|it| (it.id, it.extent())).collect(),
    }
}

fn is_heir(all: &[Timeline], heir: &Timeline, replaced: &Timeline) -> bool {
    // A note knows the cluster of the heir, and not its history.
    let may_be_meant = match is_branch(heir) {
        true => heir.parent() == Some(replaced.id),
        false => heir.id.cluster != replaced.id.cluster,
    };
    let is_noted = may_be_meant && valid_notes(replaced).any(|note| note.heir == heir.id.cluster);
    !is_copy(heir, replaced) && (is_noted || is_heir_of_version_0_3(all, heir, replaced))
}

fn is_heir_of_version_0_3(all: &[Timeline], heir: &Timeline, replaced: &Timeline) -> bool {
    let is_old = |note: &Note| {
        matches!(note, Note::Origin(_) | Note::Copy(_) | Note::Heir(_) | Note::Pruned(_))
    };
    let is_child = |it: &&Timeline| it.parent() == Some(replaced.id) && !is_copy(it, replaced);
    let lacks_nothing = heir.origin().is_some_and(|it| replaced.extent().index <= it.index);
    is_child(&heir)
        && heir.notes().iter().all(is_old)
        && all.iter().filter(is_child).count() == 1
        && (is_branch(heir) || lacks_nothing)
}

/// True if a timeline continues a cluster that has gone back to an older copy of its disks.
fn is_branch(timeline: &Timeline) -> bool {
    timeline.parent().is_some_and(|parent| parent.cluster == timeline.id.cluster)
}

fn is_copy(timeline: &Timeline, parent: &Timeline) -> bool {
    parent.notes().contains(&Note::Copy(timeline.id))
}

/// The notes on heirs after which a timeline has not grown.
fn valid_notes(timeline: &Timeline) -> impl Iterator<Item = Succession> {
    timeline.notes().iter().filter_map(|note| match *note {
        Note::Heir(note) => {
            let end = timeline.extent();
            (end.index <= note.index && end.uptime <= note.uptime).then_some(note)
        }
        _ => None,
    })
}

fn pruned_by(timeline: &Timeline) -> impl Iterator<Item = TimelineId> {
    timeline
        .notes()
        .iter()
        .filter_map(|it| if let Note::Pruned(id) = it { Some(*id) } else { None })
}

#[cfg(test)]
mod tests {
    use kvorum_types::ClusterId;

    use super::*;
    use crate::current::choice::tests::{automatic, by_hand};
    use crate::current::timelines::tests::{cluster, from, id, of_version_0_3};
    use crate::timeline::tests::seen;

    fn heir(cluster: u64, at: u64) -> Note {
        Note::Heir(Succession { heir: ClusterId(cluster), index: at, uptime: at, revision: 500 })
    }

    fn location(timelines: &[Timeline]) -> Timelines {
        Timelines::of(timelines.to_vec(), None)
    }

    #[test]
    fn the_last_heir_is_current_and_the_names_of_its_predecessors_lead_to_it() {
        let location = location(&[
            cluster(1, [10, 20], &[heir(2, 20), Note::Pruned(id(9))]),
            cluster(2, [30, 40], &[from(1, 15), heir(3, 40)]),
            cluster(3, [50, 60], &[from(1, 10)]),
        ]);
        assert_eq!(location.record().unwrap().predecessors, [id(2), id(1), id(9)]);
        assert_eq!(by_hand(&location, None), "3-7");
        for named in ["1", "2-7", "9"] {
            assert_eq!(automatic(&location, Some(named), &[]), "3-7", "{named}");
        }
    }

    #[test]
    fn a_child_without_a_valid_note_makes_the_location_ambiguous() {
        for notes in [vec![], vec![heir(2, 20), seen(20, 25)], vec![heir(2, 20), Note::Copy(id(2))]]
        {
            let location =
                location(&[cluster(1, [10, 20], &notes), cluster(2, [30, 60], &[from(1, 20)])]);
            assert!(by_hand(&location, None).contains("ambiguous"), "{notes:?}");
            assert!(automatic(&location, Some("1"), &[]).contains("ambiguous"), "{notes:?}");
            assert_eq!(automatic(&location, Some("2"), &[]), "2-7");
            assert_eq!(automatic(&location, None, &["2"]), "1-7");
            assert_eq!(automatic(&location, None, &["1"]), "2-7");
        }
    }

    #[test]
    fn an_heir_without_backups_is_current_until_it_is_ignored_or_its_predecessor_grows() {
        let lost = location(&[cluster(1, [10, 20], &[heir(2, 20)])]);
        assert!(automatic(&lost, None, &[]).contains("--restore-ignore 2"));
        assert_eq!(automatic(&lost, None, &["2"]), "1-7");
        assert_eq!(automatic(&location(&[cluster(1, [10, 21], &[heir(2, 20)])]), None, &[]), "1-7");
    }

    #[test]
    fn a_timeline_of_version_0_3_is_the_heir_of_one_that_it_has_all_of() {
        let with = |index| {
            let child = of_version_0_3(2, [30, 40], &[from(1, index)]);
            by_hand(&location(&[of_version_0_3(1, [10, 20], &[]), child]), None)
        };
        assert_eq!(with(20), "2-7");
        assert!(with(15).contains("ambiguous"));
    }
}
