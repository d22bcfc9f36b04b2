//! A member's part in the way back: it learns of the etcd, and as the leader makes its cluster follow that.

use kvorum_proto::admin::SetUpstreamRequest;
use tracing::info;

use super::compare::Replica;
use super::error::{BackError, MigrateError, Result};
use super::remote::Remote;
use super::source::Source;
use super::target::Target;
use super::task::Task;
use super::{back, origin};
use crate::api::relay::{Order, OrderKind, Phase, Refusal, UpstreamSlot};
use crate::config::{ServerUrl, SourceSettings, SourceUser};

impl Task<'_> {
    pub(super) async fn carry_out(&mut self, Order { kind, reply }: Order) {
        // An order whose sender is gone may belong to a pause that is over.
        if reply.is_closed() {
            return;
        }
        let done = match kind {
            OrderKind::SetUpstream(request) => self.set_upstream(&request).await,
            OrderKind::HandOver => self.hand_over().await,
        };
        drop(reply.send(done.map_err(|error| match error {
            MigrateError::NotLeader | MigrateError::Stopped => Refusal::NotLeader,
            error => Refusal::Failed(error.to_string()),
        })));
    }

    /// The etcd of an order. The member calls it with the certificate of its own client port.
    pub(super) fn source_of(&self, request: &SetUpstreamRequest) -> Result<Source> {
        let endpoints = ServerUrl::parse_list(&request.endpoints.join(","));
        let user = SourceUser { name: request.user.clone(), password: request.password.clone() };
        let settings = SourceSettings {
            endpoints: endpoints.map_err(MigrateError::setup)?,
            tls: self.options.security.clients.tls.clone().unwrap_or_default(),
            user: Some(user).filter(|user| !user.name.is_empty()),
        };
        Ok(Source::new(Remote::new(&settings)?, Some(request.cluster_id), true))
    }

    async fn set_upstream(&mut self, request: &SetUpstreamRequest) -> Result<()> {
        let mut source = self.source_of(request)?;
        let etcd = back::sign_in(&source.remote, true).await?;
        let cluster = source.check(&etcd, self.member).await?;
        // Only root may read these.
        etcd.accounts().await?;
        origin::record_upstream(&self.options.storage.data_dir, request)?;
        self.open_control()?;
        self.relay.set_upstream(UpstreamSlot::Ready(source.connect(
            cluster,
            self.member,
            &self.progress,
        )));
        self.relay.set_armed(true);
        self.source = Some(source);
        Ok(())
    }

    /// Makes the cluster follow the etcd. It stays paused until the leader has opened the etcd to clients.
    async fn hand_over(&self) -> Result<()> {
        let target = Target::begin(self.member).await?;
        let source = self.source.as_ref().ok_or(BackError::NotPaused)?;
        let found = back::sign_in(&source.remote, true).await?.revision(true).await?;
        let check = || match target.revision() {
            expected if expected == found => Ok(()),
            expected => Err(BackError::ChangedByOthers { found, expected }),
        };
        match target.phase() {
            Phase { is_following: true, .. } => return Ok(()),
            Phase { is_paused: false, .. } => return Err(BackError::NotPaused.into()),
            Phase { .. } => check()?,
        }
        target.set_phase(Phase { is_following: true, is_paused: true }).await?;
        // An operator may have disarmed the alarm of the pause since the check.
        if let Err(error) = check() {
            target.set_phase(Phase::default()).await?;
            return Err(error.into());
        }
        info!(revision = found, etcd = source.remote.endpoints(), "handing over to the etcd");
        Ok(())
    }
}
