//! The restore that a cluster makes by itself, when all its members are empty. In doubt it fails, and the caller waits.

use std::time::Duration;

use kvorum_types::ClusterId;

use crate::error::Error;
use crate::fetch::{Fetched, Progress, Selection, fetch};
use crate::keys::Identities;
use crate::lineage::{Choice, Timelines};
use crate::location::Location;
use crate::name::{TimelineId, utc};
use crate::note::Note;
use crate::plan::{Target, is_past};
use crate::timeline::Timeline;

/// More revisions than the old cluster can have made after its last backup. Kubernetes' caches depend on that.
pub const BUMP_REVISION: u64 = 1_000_000_000;

/// The settings of an automatic restore.
#[derive(Clone, Default)]
pub struct AutomaticRestore {
    /// The cluster whose newest heir is restored. None for the only one.
    pub cluster: Option<String>,
    /// The id of the new cluster. An interrupted attempt may have recorded it as the heir already.
    pub new_cluster: Option<ClusterId>,
    /// The clusters that do not count, by their ids or folders.
    pub ignored: Vec<String>,
    /// The fingerprint of the first initial member and the token, as an uploader notes it.
    pub members_fingerprint: u64,
    /// The keys for encrypted objects.
    pub identities: Identities,
    /// True if the cluster starts empty when the location has no backups.
    pub may_start_empty: bool,
    /// An older state is refused.
    pub age_max: Option<Duration>,
}

impl AutomaticRestore {
    /// The state with which the cluster begins, as [`fetch`] reads it, and the number by which its revision has to be raised.
    /// None for an empty state.
    pub fn run(
        &self,
        location: &Location,
        now: u64,
        progress: Progress,
    ) -> Result<Option<(Fetched, u64)>, Error> {
        // Names are enough for most refusals, and the caller asks again every few seconds.
        let timelines = Timelines::read(location)?;
        let timeline = match self.choose(&timelines, now) {
            Err(Error::Empty) if self.may_start_empty => return Ok(None),
            chosen => chosen.map_err(with_advice)?,
        };
        let selection = Selection {
            cluster: Choice::Named(timeline.id.to_string()),
            target: Target::Newest,
            identities: self.identities.clone(),
            now,
            drops_history: true,
        };
        let mut state = fetch(location, &selection, progress).map_err(with_advice)?;
        let lead = self.highest_revision(&timelines, &timeline) - state.point().revision;
        let bump = BUMP_REVISION + lead.max(0).unsigned_abs();
        state.replaced = vec![timeline];
        Ok(Some((state, bump)))
    }

    /// Fails if the names in the location show that a restore would fail now, or would not bring back the cluster `own`.
    pub fn check(
        &self,
        location: &Location,
        own: Option<TimelineId>,
        now: u64,
    ) -> Result<(), Error> {
        let outcome = match self.choose(&Timelines::read(location)?, now) {
            Ok(timeline) if own == Some(timeline.id) => return Ok(()),
            Ok(timeline) => format!("restore cluster {}", timeline.id),
            Err(Error::Empty) if self.may_start_empty => "start an empty cluster".to_owned(),
            // A running cluster is the answer, so it needs no advice that leaves it out.
            Err(Error::Doubt { fact, .. }) if own.is_some() => return Err(Error::NotFound(fact)),
            Err(error) => return Err(error),
        };
        own.map_or(Ok(()), |own| {
            Err(Error::NotFound(format!("it would {outcome}, and this one is {own}")))
        })
    }

    /// Fails if a state is too old, or may be. Times are in seconds since the Unix epoch.
    pub fn check_age(&self, seconds: Option<u64>, now: u64) -> Result<(), Error> {
        let Some(age_max) = self.age_max else { return Ok(()) };
        let reason = match seconds.filter(|seconds| is_past(*seconds, now)) {
            Some(seconds) if now.saturating_sub(seconds) <= age_max.as_secs() => return Ok(()),
            Some(seconds) => format!("is of {}, {} s ago", utc(seconds), now - seconds),
            None => "has no known time".to_owned(),
        };
        Err(Error::NotFound(format!(
            "the newest state {reason}, and --restore-max-age allows {} s: raise that to accept it",
            age_max.as_secs()
        )))
    }

    /// The timeline to restore, if nothing in the location puts it in doubt.
    fn choose(&self, all: &Timelines, now: u64) -> Result<Timeline, Error> {
        let timelines = all.clone().without(&self.ignored);
        let choice = self.cluster.clone().map_or(Choice::Only, Choice::HeirOf);
        let (timeline, _) =
            timelines.find(&choice, Target::Newest, now).map_err(|error| match error {
                Error::Empty if !all.all().is_empty() => {
                    Error::NotFound("--restore-ignore names all clusters here".to_owned())
                }
                Error::SeveralClusters(clusters) if self.cluster.is_some() => Error::Doubt {
                    fact: format!("any of {clusters} may continue the named cluster"),
                    advice: "name all but one with --restore-ignore".to_owned(),
                },
                error => error,
            })?;
        let doubt = self
            .heir_of_ignored(all, &timeline)
            .or_else(|| self.lost_heir(all, &timeline))
            .or_else(|| self.heir_of_other_members(&timelines, &timeline))
            .or_else(|| self.later_namesake(&timelines, &timeline));
        if let Some(doubt) = doubt {
            return Err(doubt);
        }
        let mut times = timeline.history().into_iter().map(|it| it.stamp.seconds);
        self.check_age(times.rfind(|seconds| is_past(*seconds, now)), now)?;
        Ok(timeline)
    }

    /// Ignoring a cluster says nothing about those that have replaced it.
    fn heir_of_ignored(&self, all: &Timelines, timeline: &Timeline) -> Option<Error> {
        let mut heirs = all.with_heirs(timeline).into_iter().skip(1);
        let heir = heirs.rfind(|heir| !self.ignored.iter().any(|name| heir.id.has_name(name)))?;
        Some(self.doubt(heir.id, "has replaced one that is ignored"))
    }

    /// An heir without backups may have been restored to get rid of exactly this state.
    fn lost_heir(&self, all: &Timelines, timeline: &Timeline) -> Option<Error> {
        let is_settled = |heir: &ClusterId| {
            self.new_cluster == Some(*heir)
                || self.ignored.iter().any(|name| name.split('-').next() == Some(&heir.to_string()))
        };
        let mut heirs = all.with_heirs(timeline).into_iter().flat_map(Timeline::recorded_heirs);
        let heir = heirs.find(|it| !is_settled(it))?;
        Some(Error::Doubt {
            fact: format!("cluster {heir} has replaced {}, and has no backups here", timeline.id),
            advice: format!(
                "if it was restored to an earlier time, do that again by hand, with a new --initial-cluster-token; \
                 otherwise set {}",
                self.ignore_flag(heir.to_string())
            ),
        })
    }

    /// A test cluster with production's backup flags records itself as the heir. Only its members tell it from a real one.
    fn heir_of_other_members(&self, timelines: &Timelines, timeline: &Timeline) -> Option<Error> {
        let is_own = |timeline: &Timeline| {
            timeline.notes().contains(&Note::Members(self.members_fingerprint))
        };
        if is_own(timeline) || self.cluster.as_ref().is_some_and(|name| timeline.id.has_name(name))
        {
            return None;
        }
        let own = timelines.all().iter().rfind(|other| is_own(other))?.id;
        let fact = format!(
            "may be a test copy, since its first member or token is not that of {own} and of this member"
        );
        Some(self.doubt(timeline.id, &fact))
    }

    /// A cluster goes on in a new folder after `--force-new-cluster`, and no note links the two.
    fn later_namesake(&self, timelines: &Timelines, timeline: &Timeline) -> Option<Error> {
        let end = |timeline: &Timeline| timeline.end().unwrap_or_default().stamp.seconds;
        let is_later = |other: &&Timeline| {
            end(other) > end(timeline) && is_past(end(timeline), other.history()[0].stamp.seconds)
        };
        let mut namesakes = timelines
            .all()
            .iter()
            .filter(|it| it.id.cluster == timeline.id.cluster && !timeline.has_copy(it));
        let fact = format!("has later backups than {}, as after --force-new-cluster", timeline.id);
        Some(self.doubt(namesakes.rfind(is_later)?.id, &fact))
    }

    fn doubt(&self, timeline: TimelineId, fact: &str) -> Error {
        let ignore = self.ignore_flag(timeline.to_string());
        Error::Doubt {
            fact: format!("cluster {timeline} {fact}"),
            advice: format!(
                "take it with --backup-cluster {timeline}, or leave it out with {ignore}"
            ),
        }
    }

    /// The flag that ignores one more cluster.
    fn ignore_flag(&self, name: String) -> String {
        format!("--restore-ignore {}", [&self.ignored[..], &[name]].concat().join(","))
    }

    /// The highest revision that a timeline or its ignored heirs are known to have had.
    fn highest_revision(&self, all: &Timelines, timeline: &Timeline) -> i64 {
        let highest = |timeline: &Timeline| {
            timeline
                .end()
                .map(|end| end.point.revision)
                .max(timeline.heirs_first_revision(self.new_cluster))
        };
        all.with_heirs(timeline).into_iter().filter_map(highest).max().unwrap_or(0)
    }
}

/// Adds the next step to an error that no retry ends.
fn with_advice(error: Error) -> Error {
    match error {
        Error::Damaged { .. } | Error::Missing { .. } | Error::Gone(_) => Error::NotFound(format!(
            "{error}; for an earlier state, stop the members, and run `kvorum snapshot restore` into new data directories, with \
             --to-revision N --as-heir --bump-revision {BUMP_REVISION} --mark-compacted"
        )),
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lineage::tests::{cluster, from, heir, id};
    use crate::name::Object;
    use crate::name::tests::full;

    const OWN: Note = Note::Members(1);

    /// The folder that is restored, or the reason to wait.
    fn chosen(timelines: &[Timeline], named: Option<&str>, ignored: &[&str]) -> String {
        let restore = AutomaticRestore {
            cluster: named.map(str::to_owned),
            ignored: ignored.iter().map(ToString::to_string).collect(),
            members_fingerprint: 1,
            ..AutomaticRestore::default()
        };
        let timeline = restore.choose(&Timelines::of(timelines.to_vec()), 1000);
        timeline.map_or_else(|error| error.to_string(), |timeline| timeline.id.to_string())
    }

    #[test]
    fn an_heir_without_backups_counts_until_it_is_ignored_or_its_predecessor_goes_on() {
        let timelines = [cluster(1, [10, 20], &[heir(2, 20)])];
        assert!(chosen(&timelines, None, &[]).ends_with("--restore-ignore 2"));
        assert!(chosen(&timelines, Some("1"), &[]).ends_with("--restore-ignore 2"));
        assert_eq!(chosen(&timelines, None, &["2"]), "1-7");
        assert!(chosen(&timelines, None, &["1"]).contains("names all clusters"));
        assert_eq!(chosen(&[cluster(1, [10, 21], &[heir(2, 20)])], None, &[]), "1-7");
    }

    #[test]
    fn an_heir_with_other_members_has_to_be_named_or_ignored() {
        let other = cluster(2, [30, 40], &[from(1, 20), Note::Members(2)]);
        let timelines = [cluster(1, [10, 20], &[OWN, heir(2, 20)]), other.clone()];
        assert!(chosen(&timelines, None, &[]).contains("may be a test copy"));
        assert!(chosen(&timelines, Some("1"), &[]).contains("may be a test copy"));
        assert_eq!(chosen(&timelines, Some("2-7"), &[]), "2-7");
        assert_eq!(chosen(&timelines, None, &["2-7"]), "1-7");
        let on_new_machines = [cluster(1, [10, 20], &[heir(2, 20)]), other];
        assert_eq!(chosen(&on_new_machines, None, &[]), "2-7");
    }

    #[test]
    fn a_named_cluster_with_a_copy_or_a_later_folder_needs_a_decision_about_that() {
        let forced = TimelineId { history: 9, ..id(1) };
        let forced =
            Timeline::new(forced, vec![Object { timeline: forced, ..full(30) }], Vec::new());
        for other in [forced, cluster(2, [30, 40], &[from(1, 20)])] {
            let name = other.id.to_string();
            let timelines = [cluster(1, [10, 20], &[]), other];
            assert!(chosen(&timelines, Some("1-7"), &[]).contains("--restore-ignore"));
            assert_eq!(chosen(&timelines, Some("1-7"), &[&name]), "1-7");
            assert_eq!(chosen(&timelines, Some(&name), &[]), name);
        }
    }

    #[test]
    fn a_state_that_is_too_old_or_has_no_believable_time_is_refused() {
        let age_max = Some(Duration::from_secs(100));
        let limited = AutomaticRestore { age_max, ..AutomaticRestore::default() };
        let accepted = [Some(900), Some(1030), Some(899), Some(2000), None]
            .map(|seconds| limited.check_age(seconds, 1000).is_ok());
        assert_eq!(accepted, [true, true, false, false, false]);
        assert!(AutomaticRestore::default().check_age(None, 1000).is_ok());
    }

    #[test]
    fn the_heir_of_an_ignored_cluster_counts_and_so_do_the_revisions_of_all() {
        let timelines = [
            cluster(1, [10, 20], &[heir(2, 20)]),
            cluster(2, [30, 40], &[from(1, 20), heir(3, 40)]),
            cluster(3, [50, 900], &[from(2, 40)]),
        ];
        assert!(chosen(&timelines, Some("1"), &["2"]).ends_with("--restore-ignore 2,3-7"));
        assert_eq!(chosen(&timelines, Some("1"), &["2", "3-7"]), "1-7");
        let highest = |count: usize| {
            AutomaticRestore::default()
                .highest_revision(&Timelines::of(timelines[..count].to_vec()), &timelines[0])
        };
        assert_eq!([highest(1), highest(3)], [500, 900]);
    }

    #[test]
    fn the_record_of_an_interrupted_attempt_is_passed_over_and_backups_with_its_id_are_not() {
        let restore = AutomaticRestore { new_cluster: Some(ClusterId(2)), ..Default::default() };
        let timelines =
            [cluster(1, [10, 20], &[heir(2, 20)]), cluster(2, [30, 40], &[from(1, 20)])];
        let chosen = |count: usize| {
            restore.choose(&Timelines::of(timelines[..count].to_vec()), 1000).unwrap().id
        };
        assert_eq!([chosen(1), chosen(2)], [id(1), id(2)]);
    }
}
