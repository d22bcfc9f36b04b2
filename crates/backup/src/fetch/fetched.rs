//! A state that was read from a location.

use std::io::{BufReader, Read, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_auth::AuthState;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{CheckpointError, InitialBlocks, InitialLease, InitialState, RestoredFrom};
use kvorum_mvcc::TimeMark;
use kvorum_types::{ClusterId, LeaseId};

use super::replay::State;
use crate::error::Error;
use crate::location::Location;
use crate::name::{Point, TimelineId};
use crate::note::Note;
use crate::part::read_frame;
use crate::plan::Target;
use crate::timeline::Timeline;

/// The number of revisions that an heir without backups is taken to have made.
const LOST_HEIR_REVISIONS: i64 = 100_000_000;

/// A verified state. Its files are gone when it is dropped, also after a crash.
pub struct Fetched {
    url: PathBuf,
    state: State,
    pub(super) seconds: u64,
    pub(super) detours: Vec<Error>,
    /// The timelines that an heir replaces, as they were listed before the state was read.
    pub(crate) replaced: Vec<Timeline>,
}

impl Fetched {
    pub(super) fn of(location: &Location, state: State) -> Fetched {
        let url = location.url().into();
        Fetched { url, seconds: state.seconds, state, detours: Vec::new(), replaced: Vec::new() }
    }

    /// The cluster that had this state.
    pub fn timeline(&self) -> TimelineId {
        self.state.timeline
    }

    /// The revision, and the last index of which the state has everything.
    pub fn point(&self) -> Point {
        self.state.at
    }

    /// The target that gives exactly this state at any later time, if an upload has ended with it.
    pub fn fixed_target(&self) -> Option<Target> {
        (!self.state.is_cut).then_some(Target::Index(self.state.at.index))
    }

    /// The time of the state, in seconds since the Unix epoch.
    pub fn unix_seconds(&self) -> u64 {
        self.seconds
    }

    /// The errors of the objects that could not be used, and were not needed.
    pub fn detours(&self) -> &[Error] {
        &self.detours
    }

    /// Records that the cluster which is made from this state, with its revision raised by `bump`, replaces the chosen one.
    pub fn record_heir(
        &self,
        location: &Location,
        heir: ClusterId,
        bump: u64,
    ) -> Result<(), Error> {
        let revision = self.revision().saturating_add_unsigned(bump);
        self.replaced_by(heir).try_for_each(|timeline| {
            Note::Heir(timeline.succession(heir, revision)).write(location, timeline.id)
        })
    }

    /// The highest revision that the clusters which an heir would replace may have used.
    pub fn replaced_revision(&self, heir: ClusterId) -> Option<i64> {
        let saved = self.replaced_by(heir).filter_map(Timeline::end).map(|end| end.point.revision);
        let lost =
            self.replaced_by(heir).filter_map(|timeline| timeline.heirs_first_revision(Some(heir)));
        saved.chain(lost.map(|first| first.saturating_add(LOST_HEIR_REVISIONS))).max()
    }

    fn replaced_by(&self, heir: ClusterId) -> impl Iterator<Item = &Timeline> {
        // The first members of the heir may be running already.
        self.replaced.iter().filter(move |timeline| timeline.id.cluster != heir)
    }
}

impl InitialState for Fetched {
    fn path(&self) -> &Path {
        &self.url
    }

    fn revision(&self) -> i64 {
        self.state.at.revision
    }

    fn compact_revision(&self) -> i64 {
        self.state.compact_revision
    }

    fn leases(&self) -> Vec<InitialLease> {
        let ttls = self.state.ttls.iter();
        ttls.map(|(id, ttl)| InitialLease { id: LeaseId(*id), ttl: *ttl, remaining: 0 }).collect()
    }

    fn auth(&self) -> Arc<AuthState> {
        self.state.auth.clone()
    }

    fn quotas(&self) -> Quotas {
        self.state.quotas.clone()
    }

    fn restored_from(&self) -> Option<RestoredFrom> {
        Some(self.state.timeline.at(self.state.at.index))
    }

    fn time_marks(&self) -> Vec<TimeMark> {
        self.state.time_marks.clone()
    }

    /// All iterators share one offset in the file, so only the last one may be used.
    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let State { full, spool, spool_bytes, last_blocks, .. } = &self.state;
        let failed = |source| CheckpointError::Io { path: self.url.clone(), source };
        let mut spool = BufReader::new(spool);
        spool.rewind().map_err(failed)?;
        let mut spool = spool.take(*spool_bytes);
        let spooled = std::iter::from_fn(move || {
            let block = (spool.limit() > 0).then(|| read_frame(&mut spool))?;
            Some(block.inspect_err(|_| spool.set_limit(0)).map_err(failed))
        });
        Ok(Box::new(full.blocks()?.chain(spooled).chain(last_blocks.iter().cloned().map(Ok))))
    }
}
