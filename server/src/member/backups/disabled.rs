//! A build without the feature `backup`. Its settings are refused, so there are never any uploads.

use std::time::Duration;

use tokio::task::JoinSet;

use super::error::StartError;
use super::spec::MemberSpec;
use crate::api::components::Components;

pub(super) enum PendingBackups {}

pub(super) struct Backups(Box<PendingBackups>);

impl PendingBackups {
    pub(super) fn of(_: &MemberSpec) -> Result<Option<PendingBackups>, StartError> {
        Ok(None)
    }

    pub(super) fn start(
        self,
        _: &MemberSpec,
        _: &Components,
        _: &mut JoinSet<()>,
    ) -> std::io::Result<Backups> {
        match self {}
    }
}

impl Backups {
    pub(super) async fn upload_rest(&mut self, _was_leader: bool, _: Duration) {
        match *self.0 {}
    }
}

pub(super) fn open_witness(_: &mut MemberSpec) -> Result<(), StartError> {
    Ok(())
}
