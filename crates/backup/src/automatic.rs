//! The restore that a cluster makes by itself, when all its members are empty. In doubt it fails, and the caller waits.

use std::path::Path;
use std::time::Duration;

use crate::error::Error;
use crate::fetch::{Fetched, Selection, fetch};
use crate::keys::Identities;
use crate::lineage::{Choice, Lines};
use crate::location::Location;
use crate::name::{LineId, utc};
use crate::plan::{Target, is_past};

/// The settings of an automatic restore.
#[derive(Clone, Default)]
pub struct AutomaticRestore {
    /// The cluster whose newest heir is restored. None for the only one.
    pub cluster: Option<String>,
    /// The keys for encrypted objects.
    pub identities: Identities,
    /// True if the cluster starts empty when the location has no backups.
    pub may_start_empty: bool,
    /// An older state is refused.
    pub age_max: Option<Duration>,
}

impl AutomaticRestore {
    /// The state with which the cluster begins, as [`fetch`] reads it. None for an empty one.
    pub fn run(
        &self,
        location: &Location,
        dir: &Path,
        now: u64,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Option<Fetched>, Error> {
        // Names are enough for most refusals, and the caller asks again every few seconds.
        match self.check(location, None, now) {
            Err(Error::Empty) if self.may_start_empty => return Ok(None),
            checked => checked?,
        }
        let identities = self.identities.clone();
        let selection =
            Selection { cluster: self.choice(), target: Target::Newest, identities, now };
        fetch(location, &selection, dir, progress).map(Some)
    }

    /// Fails if the names in the location show that a restore would fail now, or would not bring back the cluster `own`.
    pub fn check(&self, location: &Location, own: Option<LineId>, now: u64) -> Result<(), Error> {
        let (line, _) = Lines::read(location)?.find(&self.choice(), Target::Newest, now)?;
        if let Some(own) = own.filter(|own| *own != line.id) {
            return Err(Error::NotFound(format!(
                "it would restore cluster {}, and this one is {own}: set --backup-cluster {own}",
                line.id
            )));
        }
        let mut times = line.history().into_iter().map(|it| it.stamp.seconds);
        self.check_age(times.rfind(|seconds| is_past(*seconds, now)), now)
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

    fn choice(&self) -> Choice {
        self.cluster.clone().map_or(Choice::Only, Choice::HeirOf)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
