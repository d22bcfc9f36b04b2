//! A state that was read from a location.

use std::path::Path;
use std::sync::Arc;

use kvorum_auth::AuthState;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{CheckpointError, InitialBlocks, InitialLease, InitialState, RestoredFrom};
use kvorum_mvcc::TimeMark;
use kvorum_types::{ClusterId, LeaseId};

use super::meter::Meter;
use super::replay::State;
use super::second_pass::SecondPass;
use super::survivors::Survivors;
use crate::error::Error;
use crate::keys::Identities;
use crate::location::Location;
use crate::name::{Point, TimelineId};
use crate::note::Note;
use crate::plan::Target;
use crate::timeline::Timeline;

/// The number of revisions that an heir without backups is taken to have made.
const LOST_HEIR_REVISIONS: i64 = 100_000_000;

/// A verified state. Its keys stay in the location, and are downloaded again at each call of [`InitialState::blocks`].
pub struct Fetched {
    pub(super) location: Location,
    pub(super) identities: Identities,
    pub(super) meter: Meter,
    pub(super) state: State,
    pub(super) survivors: Survivors,
    pub(super) detours: Vec<Error>,
    /// The timelines that an heir replaces, as they were listed before the state was read.
    pub(crate) replaced: Vec<Timeline>,
}

impl Fetched {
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
        self.state.seconds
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
        self.location.url().as_ref()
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

    fn earlier_ancestors(&self) -> Vec<RestoredFrom> {
        self.state.ancestors.clone()
    }

    fn time_marks(&self) -> Vec<TimeMark> {
        self.state.time_marks.clone()
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let failed = |error: Error| CheckpointError::Initial(error.into());
        Ok(Box::new(SecondPass::of(self).map(move |block| block.map_err(failed))))
    }
}
