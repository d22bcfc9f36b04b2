//! A fetched state as the first state of a new member.

use std::path::Path;
use std::sync::Arc;

use kvorum_auth::AuthState;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{CheckpointError, InitialBlocks, InitialLease, InitialState, RestoredFrom};
use kvorum_mvcc::TimeMark;
use kvorum_types::LeaseId;

use super::fetched::Fetched;
use super::second_pass::SecondPass;
use crate::error::Error;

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
