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
use crate::current::{Current, Start};
use crate::error::Error;
use crate::keys::Identities;
use crate::location::Location;
use crate::name::{Point, TimelineId};
use crate::plan::Target;
use crate::timelines::Timelines;

/// A verified state. Its keys stay in the location, and are downloaded again at each call of [`InitialState::blocks`].
pub struct Fetched {
    pub(super) location: Location,
    pub(super) identities: Identities,
    pub(super) meter: Meter,
    pub(super) state: State,
    pub(super) survivors: Survivors,
    pub(super) detours: Vec<Error>,
    pub(super) listing: Timelines,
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

    /// The location, as it was listed before this state was read.
    pub fn listing(&self) -> &Timelines {
        &self.listing
    }

    /// The record's entry for a cluster that begins with this state, and with its revision raised by `bump`.
    pub fn successor(&self, cluster: ClusterId, bump: u64) -> Current {
        let target = self.fixed_target().unwrap_or(Target::Revision(self.revision()));
        Current {
            cluster,
            history: None,
            start: Some(Start { parent: self.timeline(), target }),
            first_revision: self.revision().saturating_add_unsigned(bump),
        }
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
