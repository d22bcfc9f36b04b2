//! A build without the feature `backup`. Its settings are refused, so there are never any uploads.

use tokio::task::JoinSet;

use super::error::StartError;
use super::spec::MemberSpec;
use crate::api::components::Components;

pub(super) enum PendingUploads {}

pub(super) struct Uploads(Box<PendingUploads>);

impl PendingUploads {
    pub(super) fn of(_: &MemberSpec) -> Result<Option<PendingUploads>, StartError> {
        Ok(None)
    }

    pub(super) fn start(self, _: &Components, _: &mut JoinSet<()>) -> std::io::Result<Uploads> {
        match self {}
    }
}
