//! The restore that a cluster makes by itself, when all its members are empty. In doubt it fails, and the caller waits.

use std::path::Path;
use std::time::Duration;

use crate::error::Error;
use crate::fetch::{Fetched, Selection, fetch};
use crate::keys::Identities;
use crate::line::Line;
use crate::lineage::{Choice, Lines};
use crate::location::Location;
use crate::name::{LineId, utc};
use crate::note::Note;
use crate::plan::{Target, is_past};

/// More revisions than the old cluster can have made after its last backup. Kubernetes' caches depend on that.
pub const BUMP_REVISION: u64 = 1_000_000_000;

/// The settings of an automatic restore.
#[derive(Clone, Default)]
pub struct AutomaticRestore {
    /// The cluster whose newest heir is restored. None for the only one.
    pub cluster: Option<String>,
    /// The clusters that do not count, by their ids or folders.
    pub ignored: Vec<String>,
    /// The fingerprint of the initial members and the token, as their uploader notes it.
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
        dir: &Path,
        now: u64,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Option<(Fetched, u64)>, Error> {
        // Names are enough for most refusals, and the caller asks again every few seconds.
        let line = match self.choose(Lines::read(location)?, now) {
            Err(Error::Empty) if self.may_start_empty => return Ok(None),
            chosen => chosen.map_err(with_advice)?,
        };
        let selection = Selection {
            cluster: Choice::Named(line.id.to_string()),
            target: Target::Newest,
            identities: self.identities.clone(),
            now,
        };
        let mut state = fetch(location, &selection, dir, progress).map_err(with_advice)?;
        // An heir that is ignored may have served, with revisions that were raised already.
        let bump = BUMP_REVISION * (1 + line.recorded_heirs().count() as u64);
        state.replaced = vec![line];
        Ok(Some((state, bump)))
    }

    /// Fails if the names in the location show that a restore would fail now, or would not bring back the cluster `own`.
    pub fn check(&self, location: &Location, own: Option<LineId>, now: u64) -> Result<(), Error> {
        let outcome = match self.choose(Lines::read(location)?, now) {
            Ok(line) if own == Some(line.id) => return Ok(()),
            Ok(line) => format!("restore cluster {}", line.id),
            Err(Error::Empty) if self.may_start_empty => "start an empty cluster".to_owned(),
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

    /// The line to restore, if nothing in the location puts it in doubt.
    fn choose(&self, lines: Lines, now: u64) -> Result<Line, Error> {
        let has_backups = !lines.all().is_empty();
        let lines = lines.without(&self.ignored);
        let choice = self.cluster.clone().map_or(Choice::Only, Choice::HeirOf);
        let (line, _) = lines.find(&choice, Target::Newest, now).map_err(|error| match error {
            Error::Empty if has_backups => {
                Error::NotFound("--restore-ignore names all clusters here".to_owned())
            }
            Error::SeveralClusters(clusters) if self.cluster.is_some() => Error::NotFound(format!(
                "it is unknown which of these clusters continues that of --backup-cluster: {clusters}; name the others with \
                 --restore-ignore"
            )),
            error => error,
        })?;
        let doubt = self
            .lost_heir(&line)
            .or_else(|| self.heir_of_other_members(&lines, &line))
            .or_else(|| later_namesake(&lines, &line));
        if let Some(doubt) = doubt {
            return Err(Error::NotFound(doubt));
        }
        let mut times = line.history().into_iter().map(|it| it.stamp.seconds);
        self.check_age(times.rfind(|seconds| is_past(*seconds, now)), now)?;
        Ok(line)
    }

    /// An heir without backups may have been restored to get rid of exactly this state.
    fn lost_heir(&self, line: &Line) -> Option<String> {
        let is_ignored =
            |heir: &String| self.ignored.iter().any(|name| name.split('-').next() == Some(heir));
        let heir = line.recorded_heirs().map(|it| it.to_string()).find(|it| !is_ignored(it))?;
        Some(format!(
            "cluster {heir} has replaced {0}, and has no backups here: restore by hand, or take the last state of {0} with \
             --restore-ignore {heir}",
            line.id
        ))
    }

    /// A test cluster with production's backup flags records itself as the heir. Only its members tell it from a real one.
    fn heir_of_other_members(&self, lines: &Lines, line: &Line) -> Option<String> {
        let is_own = |line: &Line| line.notes().contains(&Note::Members(self.members_fingerprint));
        if is_own(line) || self.cluster.as_ref().is_some_and(|name| line.id.has_name(name)) {
            return None;
        }
        let own = lines.all().iter().rfind(|other| is_own(other))?;
        Some(format!(
            "cluster {0} was started with another --initial-cluster or token, and {1} with this one: take it with \
             --backup-cluster {0}, or if it is a test copy, add --restore-ignore {0}",
            line.id, own.id
        ))
    }
}

/// A cluster goes on in a new folder after `--force-new-cluster`, and no note links the two.
fn later_namesake(lines: &Lines, line: &Line) -> Option<String> {
    let end = |line: &Line| line.end().unwrap_or_default().stamp.seconds;
    let is_later = |other: &&Line| {
        end(other) > end(line) && is_past(end(line), other.history()[0].stamp.seconds)
    };
    let mut namesakes =
        lines.all().iter().filter(|it| it.id.cluster == line.id.cluster && !line.has_copy(it));
    Some(format!(
        "cluster {0} has the id of {1} and later backups, as after --force-new-cluster: take it with --backup-cluster {0}, or \
         add --restore-ignore {0}",
        namesakes.rfind(is_later)?.id,
        line.id
    ))
}

/// Adds the next step to an error that no retry ends.
fn with_advice(error: Error) -> Error {
    match error {
        Error::Damaged { .. } | Error::Missing { .. } | Error::Gone(_) => Error::NotFound(format!(
            "{error}; `kvorum snapshot restore --to-revision N --as-heir` takes an earlier state"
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
    fn chosen(lines: &[Line], named: Option<&str>, ignored: &[&str]) -> String {
        let restore = AutomaticRestore {
            cluster: named.map(str::to_owned),
            ignored: ignored.iter().map(ToString::to_string).collect(),
            members_fingerprint: 1,
            ..AutomaticRestore::default()
        };
        let line = restore.choose(Lines::of(lines.to_vec()), 1000);
        line.map_or_else(|error| error.to_string(), |line| line.id.to_string())
    }

    #[test]
    fn an_heir_without_backups_counts_until_it_is_ignored_or_its_predecessor_goes_on() {
        let lines = [cluster(1, [10, 20], &[heir(2, 20)])];
        assert!(chosen(&lines, None, &[]).ends_with("--restore-ignore 2"));
        assert!(chosen(&lines, Some("1"), &[]).ends_with("--restore-ignore 2"));
        assert_eq!(chosen(&lines, None, &["2"]), "1-7");
        assert!(chosen(&lines, None, &["1"]).contains("names all clusters"));
        assert_eq!(chosen(&[cluster(1, [10, 21], &[heir(2, 20)])], None, &[]), "1-7");
    }

    #[test]
    fn an_heir_with_other_members_has_to_be_named_or_ignored() {
        let other = cluster(2, [30, 40], &[from(1, 20), Note::Members(2)]);
        let lines = [cluster(1, [10, 20], &[OWN, heir(2, 20)]), other.clone()];
        assert!(chosen(&lines, None, &[]).contains("if it is a test copy"));
        assert!(chosen(&lines, Some("1"), &[]).contains("if it is a test copy"));
        assert_eq!(chosen(&lines, Some("2-7"), &[]), "2-7");
        assert_eq!(chosen(&lines, None, &["2-7"]), "1-7");
        let on_new_machines = [cluster(1, [10, 20], &[heir(2, 20)]), other];
        assert_eq!(chosen(&on_new_machines, None, &[]), "2-7");
    }

    #[test]
    fn a_named_cluster_with_a_copy_or_a_later_folder_needs_a_decision_about_that() {
        let forced = LineId { history: 9, ..id(1) };
        let forced = Line::new(forced, vec![Object { line: forced, ..full(30) }], Vec::new());
        for other in [forced, cluster(2, [30, 40], &[from(1, 20)])] {
            let name = other.id.to_string();
            let lines = [cluster(1, [10, 20], &[]), other];
            assert!(chosen(&lines, Some("1-7"), &[]).contains("--restore-ignore"));
            assert_eq!(chosen(&lines, Some("1-7"), &[&name]), "1-7");
            assert_eq!(chosen(&lines, Some(&name), &[]), name);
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
}
