//! Opens the backup location of a command.

use kvorum_backup::{
    Access, Choice, Error, Executor, Identities, Location, Selection, Target, Timelines,
};

use super::new_cluster::unix_now;
use super::selection::{LocationRequest, When};
use super::source::unix_seconds;
use crate::cli::process::Failure;

/// A location, and the state that the flags choose in it.
pub(super) struct Opened {
    pub(super) location: Location,
    pub(super) selection: Selection,
}

impl Opened {
    pub(super) fn of(
        LocationRequest { url, flags, when, drops_history }: &LocationRequest,
    ) -> Result<Opened, Failure> {
        let executor = Executor::new()?;
        let location =
            Location::open(url, &Access::of_process(flags.uses_instance_credentials), executor);
        let identities = flags.identity_file.as_deref().map(Identities::read).transpose();
        let target = match when {
            None => Target::Newest,
            Some(When::Revision(revision)) => Target::Revision(*revision),
            Some(When::Index(index)) => Target::Index(*index),
            Some(When::Time(text)) => Target::Time(unix_seconds(text)?),
        };
        let identities = identities?.unwrap_or_default();
        let selection = Selection {
            timeline: flags.timeline.clone().map_or(Choice::Current, Choice::Named),
            target,
            identities,
            now: unix_now(),
            drops_history: *drops_history,
        };
        Ok(Opened { location: location?, selection })
    }

    pub(super) fn timelines(&self) -> Result<Timelines, Failure> {
        Timelines::read(&self.location).map_err(self.failed())
    }

    pub(super) fn failed(&self) -> impl Fn(Error) -> Failure {
        |error| format!("{}: {error}", self.location.url()).into()
    }
}
