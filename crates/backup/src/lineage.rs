//! The clusters in a location, and the choice among them.
//!
//! A restore that is meant to replace a cluster records its **heir** in that cluster's folder. Only heirs are followed without
//! being named. No clock decides: a record is void once the replaced cluster has uploaded anything more, and a choice that
//! leaves several clusters is refused.
//!
//! ```text
//!  first --heir--> second --heir--> third      the only choice is `third`
//!    |
//!    +--restored--> copy                       with this one, a person has to choose
//! ```

use kvorum_types::ClusterId;

use crate::error::Error;
use crate::location::Location;
use crate::name::{Object, Point, TimelineId, utc};
use crate::note::{Note, Succession};
use crate::plan::{Plan, Target};
use crate::timeline::Timeline;

/// All clusters that have backups in a location.
#[derive(Clone, Debug)]
pub struct Timelines {
    timelines: Vec<Timeline>,
    /// Folders that are named as a cluster's and may not be listed, with the error.
    unreadable: Vec<(TimelineId, String)>,
}

/// The cluster to read. A name is the id of a cluster, or that of its folder.
#[derive(Clone, Debug, Default)]
pub enum Choice {
    /// The only cluster that has no heir.
    #[default]
    Only,
    /// This cluster.
    Named(String),
    /// The newest heir of this cluster, or itself.
    HeirOf(String),
}

impl Choice {
    fn name(&self) -> Option<&str> {
        match self {
            Choice::Only => None,
            Choice::Named(name) | Choice::HeirOf(name) => Some(name),
        }
    }

    fn names(&self, id: TimelineId) -> bool {
        self.name().is_none_or(|name| id.has_name(name))
    }
}

impl Timelines {
    /// Lists a location. Folders with foreign names are not entered.
    pub fn read(location: &Location) -> Result<Timelines, Error> {
        let timelines = Timelines::read_some(location, |_| true)?;
        if timelines.timelines.is_empty() {
            refuse_folder_of_cluster(location)?;
        }
        Ok(timelines)
    }

    /// Lists all folders but that of a known timeline.
    pub(crate) fn read_except(location: &Location, known: &Timeline) -> Result<Timelines, Error> {
        Timelines::read_some(location, |id| id != known.id)
    }

    fn read_some(
        location: &Location,
        is_read: impl Fn(TimelineId) -> bool,
    ) -> Result<Timelines, Error> {
        let mut timelines = Vec::new();
        let mut unreadable = Vec::new();
        let folders = location.store().folders()?;
        for id in
            folders.iter().filter_map(|name| TimelineId::parse(name)).filter(|id| is_read(*id))
        {
            match Timeline::read(location, id) {
                Ok(timeline) => timelines.push(timeline),
                Err(Error::Refused(error)) => unreadable.push((id, error)),
                Err(error) => return Err(error),
            }
        }
        Ok(Timelines { unreadable, ..Timelines::of(timelines) })
    }

    pub(crate) fn of(mut timelines: Vec<Timeline>) -> Timelines {
        timelines.retain(|timeline| timeline.end().is_some());
        timelines.sort_by_cached_key(|timeline| (timeline.history()[0].stamp.seconds, timeline.id));
        Timelines { timelines, unreadable: Vec::new() }
    }

    /// The location as it would be without the clusters that have these names.
    pub(crate) fn without(mut self, names: &[String]) -> Timelines {
        let stays = |id: TimelineId| !names.iter().any(|name| id.has_name(name));
        self.timelines.retain(|timeline| stays(timeline.id));
        self.unreadable.retain(|(id, _)| stays(*id));
        self
    }

    /// The timelines, in the order of their oldest objects.
    pub fn all(&self) -> &[Timeline] {
        &self.timelines
    }

    /// Fails unless the choice leaves exactly one cluster.
    pub fn choose(&self, choice: &Choice) -> Result<&Timeline, Error> {
        let named = self.named(choice);
        let candidates = match choice {
            Choice::Only | Choice::Named(_) => named,
            Choice::HeirOf(_) => self.with_descendants(named),
        };
        self.check_readable(choice, &candidates)?;
        match self.without_replaced(&candidates)[..] {
            [only] => Ok(only),
            [] if self.timelines.is_empty() => Err(Error::Empty),
            [] => Err(Error::NotFound(format!(
                "cluster {} has no backups here; --backup-cluster takes {}",
                choice.name().unwrap_or_default(),
                describe(&self.timelines.iter().collect::<Vec<_>>())
            ))),
            ref several => Err(Error::SeveralClusters(describe(several))),
        }
    }

    /// The timeline that has a state of the chosen cluster, or of an earlier one that it continues, and the objects to read.
    pub(crate) fn find(
        &self,
        choice: &Choice,
        target: Target,
        now: u64,
    ) -> Result<(Timeline, Plan), Error> {
        let chosen = self.choose(choice)?;
        let ancestors =
            std::iter::successors(Some(chosen), |timeline| self.earlier(timeline, target));
        for timeline in ancestors.take(self.timelines.len()).map(Timeline::with_damaged) {
            match timeline.plan(target, now) {
                Ok(Some(plan)) => return Ok((timeline, plan)),
                Ok(None) => {}
                Err(Error::NotFound(reason)) if timeline.id != chosen.id => {
                    return Err(too_old(chosen, &format!("; in {}, {reason}", timeline.id)));
                }
                Err(error) => return Err(error),
            }
        }
        let parent = self.parent(chosen).map(|parent| {
            format!("; it was restored from {}, which --backup-cluster can name", parent.id)
        });
        Err(too_old(chosen, &parent.unwrap_or_default()))
    }

    /// The timelines that an heir of the chosen cluster would replace.
    pub(crate) fn replaced_by_restore(&self, choice: &Choice) -> Vec<&Timeline> {
        self.without_replaced(&self.with_descendants(self.named(choice)))
    }

    /// Fails if a cluster here was restored with the settings of this restore, so that the new member may be meant for it.
    /// `cluster_of` gives the id of the cluster that these settings make from a state.
    pub fn refuse_second_cluster(
        &self,
        target: Target,
        cluster_of: &dyn Fn(TimelineId, Point) -> ClusterId,
    ) -> Result<(), Error> {
        for timeline in self.replaced_by_restore(&Choice::Only) {
            let (Some(origin), Some(parent)) = (timeline.origin(), self.parent(timeline)) else {
                continue;
            };
            let revision = match target {
                Target::Revision(revision) => Some(revision),
                Target::Newest | Target::Time(_) | Target::Index(_) => {
                    let ends = parent.history().into_iter().map(|it| it.point);
                    ends.filter(|it| it.index == origin.index).map(|it| it.revision).next()
                }
            };
            let point = revision.map(|revision| Point { index: origin.index, revision });
            if point.is_some_and(|point| cluster_of(parent.id, point) == timeline.id.cluster) {
                return Err(same_flags(timeline.id, parent.id));
            }
        }
        Ok(())
    }

    /// The timeline that has the id of a cluster which is being restored from `parent`. The new member can only be one of its own,
    /// so this fails unless the choice names that parent.
    pub fn cluster_to_join(
        &self,
        choice: &Choice,
        parent: TimelineId,
        cluster: ClusterId,
    ) -> Result<Option<TimelineId>, Error> {
        match self.timelines.iter().map(|timeline| timeline.id).find(|id| id.cluster == cluster) {
            Some(id) if !choice.name().is_some_and(|name| parent.has_name(name)) => {
                Err(same_flags(id, parent))
            }
            found => Ok(found),
        }
    }

    /// The newest heirs of the chosen cluster.
    pub fn heirs(&self, choice: &Choice) -> Result<Vec<&Timeline>, Error> {
        Ok(self.without_replaced(&self.with_heirs(self.choose(choice)?)[1..]))
    }

    /// A timeline, and then all that have replaced it, directly or not.
    pub(crate) fn with_heirs<'a>(&'a self, timeline: &'a Timeline) -> Vec<&'a Timeline> {
        self.closure(vec![timeline], |timeline, heir| self.is_heir(heir, timeline))
    }

    /// True if a timeline has replaced another, which has uploaded nothing since.
    pub(crate) fn is_heir(&self, timeline: &Timeline, replaced: &Timeline) -> bool {
        let is_recorded = replaced.records_for(timeline).any(|record| replaced.is_valid(record));
        !replaced.has_copy(timeline) && (is_recorded || self.is_older_heir(timeline, replaced))
    }

    /// Version 0.3.0 kept no records. Its timeline is an heir if it is the only child of another, and lacks nothing of it.
    fn is_older_heir(&self, timeline: &Timeline, replaced: &Timeline) -> bool {
        let Some(origin) = timeline.origin().filter(|_| timeline.is_of_version_0_3()) else {
            return false;
        };
        let has_all = || replaced.end().is_some_and(|end| end.point.index <= origin.index);
        TimelineId::of(origin) == replaced.id
            && self.children(replaced).count() == 1
            && (timeline.is_branch() || has_all())
    }

    /// The timelines that were restored from this one or claim to replace it, and are not marked as copies.
    pub(crate) fn children<'a>(
        &'a self,
        parent: &'a Timeline,
    ) -> impl Iterator<Item = &'a Timeline> {
        self.timelines.iter().filter(|it| it.descends_from(parent) && !parent.has_copy(it))
    }

    pub(crate) fn parent(&self, timeline: &Timeline) -> Option<&Timeline> {
        let id = TimelineId::of(timeline.origin()?);
        self.timelines.iter().find(|parent| parent.id == id)
    }

    /// The timeline that this one has replaced, if there is exactly one.
    pub(crate) fn predecessor(&self, timeline: &Timeline) -> Option<&Timeline> {
        let mut replaced = self.timelines.iter().filter(|other| self.is_heir(timeline, other));
        replaced.next().filter(|_| replaced.next().is_none())
    }

    /// All timelines that `is_linked` leads to from these, in any number of steps.
    pub(crate) fn closure<'a>(
        &'a self,
        mut found: Vec<&'a Timeline>,
        is_linked: impl Fn(&Timeline, &Timeline) -> bool,
    ) -> Vec<&'a Timeline> {
        loop {
            let is_new = |timeline: &&Timeline| found.iter().all(|known| known.id != timeline.id);
            let is_next =
                |timeline: &&Timeline| found.iter().any(|known| is_linked(known, timeline));
            match self.timelines.iter().filter(is_new).find(is_next) {
                Some(next) => found.push(next),
                None => return found,
            }
        }
    }

    fn named(&self, choice: &Choice) -> Vec<&Timeline> {
        let follows_heirs = matches!(choice, Choice::HeirOf(_));
        let has_replaced =
            |timeline: &Timeline| follows_heirs && timeline.pruned().any(|id| choice.names(id));
        self.timelines
            .iter()
            .filter(|timeline| choice.names(timeline.id) || has_replaced(timeline))
            .collect()
    }

    /// A known copy is left out, unless it claims to be the heir: then both have run, and nobody knows which one serves.
    fn with_descendants<'a>(&'a self, timelines: Vec<&'a Timeline>) -> Vec<&'a Timeline> {
        self.closure(timelines, |parent, timeline| {
            let is_claimed = parent.records_for(timeline).next().is_some();
            is_claimed || (timeline.descends_from(parent) && !parent.has_copy(timeline))
        })
    }

    fn without_replaced<'a>(&self, timelines: &[&'a Timeline]) -> Vec<&'a Timeline> {
        let is_replaced =
            |timeline: &Timeline| timelines.iter().any(|heir| self.is_heir(heir, timeline));
        timelines.iter().copied().filter(|timeline| !is_replaced(timeline)).collect()
    }

    /// The timeline that holds a target from before the beginning of another.
    fn earlier(&self, timeline: &Timeline, target: Target) -> Option<&Timeline> {
        match target {
            Target::Newest | Target::Index(_) => None,
            Target::Time(_) => self.predecessor(timeline),
            // After the restore, both may have used the same revisions for different changes.
            Target::Revision(revision) => self.parent(timeline).filter(|parent| {
                let index = timeline.origin().map_or(0, |origin| origin.index);
                let history = parent.history();
                history.iter().any(|it| it.point.index <= index && it.point.revision >= revision)
            }),
        }
    }

    /// Fails if a folder that cannot be listed may be the chosen one.
    fn check_readable(&self, choice: &Choice, candidates: &[&Timeline]) -> Result<(), Error> {
        let is_heir = |id: TimelineId| {
            matches!(choice, Choice::HeirOf(_))
                && candidates.iter().flat_map(|it| it.records()).any(|it| it.heir == id.cluster)
        };
        match self.unreadable.iter().find(|(id, _)| choice.names(*id) || is_heir(*id)) {
            None => Ok(()),
            Some((id, error)) => Err(Error::Refused(format!(
                "cannot list the backups of cluster {id}: {error}; --backup-cluster can name another"
            ))),
        }
    }
}

impl Timeline {
    /// The record that a cluster replaces this timeline as it is now.
    pub(crate) fn succession(&self, heir: ClusterId, revision: i64) -> Succession {
        let index = self.end().map_or(0, |end| end.point.index);
        Succession { heir, index, uptime: self.uptime(), revision }
    }

    /// The clusters that have replaced this timeline as it is now, whether they have backups or not.
    pub fn recorded_heirs(&self) -> impl Iterator<Item = ClusterId> {
        self.records().filter(|record| self.is_valid(*record)).map(|record| record.heir)
    }

    /// The highest revision with which one of those heirs has begun, other than this one.
    pub(crate) fn heirs_first_revision(&self, except: Option<ClusterId>) -> Option<i64> {
        let others = self.records().filter(|it| self.is_valid(*it) && Some(it.heir) != except);
        others.map(|record| record.revision).max()
    }

    /// True if it was restored from the other timeline, or claims to replace it.
    pub(crate) fn descends_from(&self, parent: &Timeline) -> bool {
        self.origin().map(TimelineId::of) == Some(parent.id)
            || parent.records_for(self).next().is_some()
    }

    /// True if no later version has written here.
    pub(crate) fn is_of_version_0_3(&self) -> bool {
        self.notes().iter().all(|note| {
            matches!(note, Note::Origin(_) | Note::Copy(_) | Note::Heir(_) | Note::Pruned(_))
        })
    }

    /// True if it continues a cluster that has gone back to an older copy of its disks.
    fn is_branch(&self) -> bool {
        self.origin().is_some_and(|origin| origin.cluster == self.id.cluster)
    }

    /// True unless this timeline has gone on since a record.
    fn is_valid(&self, record: Succession) -> bool {
        let now = self.succession(record.heir, record.revision);
        now.index <= record.index && now.uptime <= record.uptime
    }

    pub(crate) fn has_copy(&self, timeline: &Timeline) -> bool {
        self.notes().contains(&Note::Copy(timeline.id))
    }

    fn records(&self) -> impl Iterator<Item = Succession> {
        self.notes().iter().filter_map(|it| if let Note::Heir(it) = it { Some(*it) } else { None })
    }

    /// The records that name a timeline as the heir of this one. They know its cluster, and not its history.
    fn records_for(&self, timeline: &Timeline) -> impl Iterator<Item = Succession> {
        let may_be_meant = match timeline.is_branch() {
            true => timeline.origin().map(TimelineId::of) == Some(self.id),
            false => timeline.id.cluster != self.id.cluster,
        };
        self.records().filter(move |record| may_be_meant && record.heir == timeline.id.cluster)
    }
}

/// Fails if the URL leads into the folder of one cluster, which would pass for an empty location.
fn refuse_folder_of_cluster(location: &Location) -> Result<(), Error> {
    let url = location.url().trim_end_matches('/');
    let Some((parent, folder)) = url.rsplit_once('/') else { return Ok(()) };
    let Some(id) = TimelineId::parse(folder) else { return Ok(()) };
    let files = location.store().list("")?;
    match files.iter().any(|(file, bytes)| Object::parse(id, file, *bytes).is_some()) {
        true => Err(Error::Setting(format!(
            "this is the folder of one cluster: use {parent}, with --backup-cluster {id}"
        ))),
        false => Ok(()),
    }
}

fn same_flags(timeline: TimelineId, parent: TimelineId) -> Error {
    Error::NotFound(format!(
        "cluster {timeline} was restored with these flags, and has begun to upload: add --backup-cluster {parent} to restore one \
         more of its members; a new cluster needs a new --initial-cluster-token"
    ))
}

fn too_old(timeline: &Timeline, more: &str) -> Error {
    let first = timeline.fulls().next().map(|full| format!(", which begin with {}", full.end()));
    Error::NotFound(format!(
        "that state is older than all backups of cluster {}{}{more}",
        timeline.id,
        first.unwrap_or_default()
    ))
}

fn describe(timelines: &[&Timeline]) -> String {
    let until = |timeline: &Timeline| utc(timeline.end().unwrap_or_default().stamp.seconds);
    let described =
        timelines.iter().map(|timeline| format!("{} (until {})", timeline.id, until(timeline)));
    described.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::name::Object;
    use crate::name::tests::{changes, full};
    use crate::timeline::tests::seen;

    const CURRENT: Note = Note::Recipients { generation: 1, fingerprint: 0 };

    pub(crate) fn id(cluster: u64) -> TimelineId {
        TimelineId { cluster: ClusterId(cluster), history: 7 }
    }

    pub(crate) fn from(cluster: u64, index: u64) -> Note {
        Note::Origin(id(cluster).at(index))
    }

    pub(crate) fn heir(cluster: u64, at: u64) -> Note {
        Note::Heir(Succession { heir: ClusterId(cluster), index: at, uptime: at, revision: 500 })
    }

    fn of_version_0_3(cluster: u64, [begin, end]: [u64; 2], notes: &[Note]) -> Timeline {
        let objects =
            [full(begin), changes(begin, end)].map(|it| Object { timeline: id(cluster), ..it });
        Timeline::new(id(cluster), objects.to_vec(), notes.to_vec())
    }

    pub(crate) fn cluster(cluster: u64, times: [u64; 2], notes: &[Note]) -> Timeline {
        of_version_0_3(cluster, times, &[notes, &[CURRENT]].concat())
    }

    fn chosen(timelines: &[Timeline], named: Option<&str>, target: Target) -> Result<u64, String> {
        let choice = named.map_or(Choice::Only, |it| Choice::HeirOf(it.to_owned()));
        let found = Timelines::of(timelines.to_vec()).find(&choice, target, 1000);
        found.map(|(timeline, _)| timeline.id.cluster.0).map_err(|error| error.to_string())
    }

    #[test]
    fn the_newest_heir_is_restored_and_those_that_it_has_replaced_have_the_past() {
        let timelines = [
            cluster(1, [10, 20], &[heir(2, 20)]),
            cluster(2, [30, 40], &[from(1, 15), heir(3, 40)]),
            cluster(3, [50, 60], &[from(1, 10)]),
        ];
        for named in [None, Some("1"), Some("2-7")] {
            assert_eq!(chosen(&timelines, named, Target::Newest), Ok(3), "{named:?}");
        }
        assert_eq!(chosen(&timelines, None, Target::Time(35)), Ok(2));
        assert_eq!(chosen(&timelines, None, Target::Time(12)), Ok(1));
        assert_eq!(chosen(&timelines, None, Target::Revision(10)), Ok(1));
        for target in [Target::Time(9), Target::Time(45), Target::Revision(12)] {
            let error = chosen(&timelines, None, target).unwrap_err();
            assert!(error.contains("older than all backups of cluster 3-7"), "{error}");
        }
    }

    #[test]
    fn without_a_valid_record_a_person_has_to_choose() {
        let child = cluster(2, [30, 60], &[from(1, 20)]);
        for (notes, after_naming) in [
            (vec![], None),
            (vec![heir(2, 20), seen(20, 25)], None),
            (vec![heir(2, 20), Note::Copy(id(2))], None),
            (vec![Note::Copy(id(2))], Some(1)),
        ] {
            let timelines = [cluster(1, [10, 20], &notes), child.clone()];
            let error = chosen(&timelines, None, Target::Newest).unwrap_err();
            assert!(error.contains("--backup-cluster: 1-7 (until"), "{notes:?}: {error}");
            assert_eq!(
                chosen(&timelines, Some("1"), Target::Newest).ok(),
                after_naming,
                "{notes:?}"
            );
            assert_eq!(chosen(&timelines, Some("2"), Target::Newest), Ok(2));
            assert!(chosen(&timelines, Some("2"), Target::Time(15)).is_err());
            assert!(
                chosen(&timelines, Some("3"), Target::Newest).unwrap_err().contains("3 has no")
            );
        }
        assert_eq!(chosen(&[], None, Target::Newest), Err(Error::Empty.to_string()));
    }

    #[test]
    fn the_name_of_a_pruned_cluster_leads_to_its_heir() {
        let timelines = [cluster(2, [30, 40], &[Note::Pruned(id(1))]), cluster(3, [1, 2], &[])];
        assert_eq!(chosen(&timelines, Some("1"), Target::Newest), Ok(2));
        assert!(Timelines::of(timelines.to_vec()).choose(&Choice::Named("1".to_owned())).is_err());
    }

    #[test]
    fn a_line_of_version_0_3_is_the_heir_of_one_that_it_has_all_of() {
        let with = |index| {
            let child = of_version_0_3(2, [30, 40], &[from(1, index)]);
            chosen(&[of_version_0_3(1, [10, 20], &[]), child], None, Target::Newest).ok()
        };
        assert_eq!([with(20), with(15)], [Some(2), None]);
    }

    #[test]
    fn the_flags_of_a_cluster_that_uploads_already_are_refused() {
        let timelines = Timelines::of(vec![
            cluster(1, [10, 20], &[heir(2, 20)]),
            cluster(2, [30, 40], &[from(1, 20)]),
        ]);
        let refusal = |cluster| {
            let cluster_of = |_, point: Point| ClusterId(cluster * u64::from(point.revision == 20));
            timelines.refuse_second_cluster(Target::Newest, &cluster_of).err()
        };
        assert!(refusal(2).unwrap().to_string().contains("add --backup-cluster 1-7"));
        assert!(refusal(3).is_none());
    }
}
