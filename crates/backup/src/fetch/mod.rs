//! Reads one state from a location into unnamed temporary files. All of it is verified before any is used.
//!
//! An object that is damaged or gone ends a restore only if no other path leads to the state: an older full backup with its
//! changes, or the sources of a merged object.

mod download;
mod fetched;
mod replay;

use std::path::Path;

use kvorum_catalog::{TimeError, revision_at};

use self::download::Download;
use self::replay::Replay;
use crate::error::Error;
use crate::keys::Identities;
use crate::lineage::{Choice, Timelines};
use crate::location::Location;
use crate::plan::{Plan, Target, is_past};
use crate::timeline::{Span, Timeline};

pub use self::fetched::Fetched;

/// The number of listings. An uploader may merge or delete an object during a listing, or between that and the read.
const ATTEMPTS_MAX: u32 = 3;

/// The state to read.
#[derive(Clone, Default)]
pub struct Selection {
    /// The cluster.
    pub cluster: Choice,
    /// The time or the revision.
    pub target: Target,
    /// The keys for encrypted objects.
    pub identities: Identities,
    /// The present, in seconds since the Unix epoch. Later times in the location are from a wrong clock.
    pub now: u64,
}

/// Reads a state. Its files lie in `dir`. `progress` is told the bytes that have arrived, and those of all objects.
pub fn fetch(
    location: &Location,
    selection: &Selection,
    dir: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Fetched, Error> {
    let mut attempts = 1..ATTEMPTS_MAX;
    let (timelines, timeline, plan) = loop {
        let found = Timelines::read(location).and_then(|timelines| {
            let (timeline, plan) =
                timelines.find(&selection.cluster, selection.target, selection.now)?;
            Ok((timelines, timeline, plan))
        });
        match found {
            Err(Error::Gone(_) | Error::Missing { .. }) if attempts.next().is_some() => {}
            found => break found?,
        }
    };
    let mut download = Download::new(location, &selection.identities, dir, progress);
    let mut replay = download.any_path(&timeline, &plan)?;
    if let Target::Index(index) = selection.target {
        replay.cut_after(index);
    }
    let revision = revision_of(&replay, &plan, selection)?;
    let time = if let Target::Time(seconds) = selection.target { Some(seconds) } else { None };
    let mut fetched = Fetched::of(location, replay.state_at(revision, time)?);
    fetched.seconds =
        time.or_else(|| last_seen(&timeline, &fetched, selection.now)).unwrap_or(fetched.seconds);
    fetched.detours = download.into_detours();
    fetched.replaced =
        timelines.replaced_by_restore(&selection.cluster).into_iter().cloned().collect();
    Ok(fetched)
}

/// Reads the state at the end of a span, from exactly its objects.
pub fn fetch_span(
    location: &Location,
    identities: &Identities,
    span: &Span,
    dir: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Fetched, Error> {
    let replay = Download::new(location, identities, dir, progress).whole_span(span)?;
    Ok(Fetched::of(location, replay.state_at(span.end.point.revision, None)?))
}

fn revision_of(replay: &Replay, plan: &Plan, selection: &Selection) -> Result<i64, Error> {
    let seconds = match selection.target {
        Target::Newest => return Ok(replay.end().point.revision),
        Target::Revision(revision) => return Ok(revision),
        Target::Index(index) if replay.end().point.index == index => {
            return Ok(replay.end().point.revision);
        }
        Target::Index(index) => {
            let last = replay.end();
            return Err(Error::NotFound(format!(
                "no upload ends at index {index}: the last one before it is {last}"
            )));
        }
        Target::Time(seconds) => seconds,
    };
    let least = plan.revision_before.max(replay.first_revision());
    let reason = match revision_at(&replay.marks(), seconds, selection.now) {
        Ok(revision) if revision >= least => return Ok(revision),
        Ok(revision) => format!(
            "the revision of that time is unknown: a wrong clock has dated revision {} after it, or its upload before it",
            revision + 1
        ),
        Err(TimeError::Unmarked { .. } | TimeError::Compacted) if plan.is_idle => {
            return Ok(plan.revision_before);
        }
        Err(error) => error.to_string(),
    };
    Err(Error::NotFound(format!("{reason}; use --to-revision")))
}

/// The last time at which the cluster is known to have had a state.
fn last_seen(timeline: &Timeline, fetched: &Fetched, now: u64) -> Option<u64> {
    let same = timeline.history().into_iter().filter(|it| it.point == fetched.point());
    same.map(|it| it.stamp.seconds).rfind(|seconds| is_past(*seconds, now))
}
