//! Tells a member its zone, its node and its StatefulSet. A start with data never waits for Kubernetes.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use kvorum_consensus::Orchestrator;
use kvorum_peer::CoreMember;
use kvorum_policy::membership::placement::Placement;
use kvorum_policy::membership::scale_down::{Scale, ScaleError};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::kubernetes::{ApiError, ApiServer};
use super::spec::MemberSpec;
use crate::config::{ConfigError, MemberConfig};

/// The time limit of a request for the zone, and the pause before the next one.
const ZONE_INTERVAL: Duration = Duration::from_secs(30);

/// The surroundings of a member, by its settings.
pub(super) struct Deployment {
    placement: Placement,
    statefulset: Option<StatefulSet>,
    /// Set if the zone is to be read from the node.
    zone_source: Option<ApiServer>,
    restarts_after_removal: bool,
}

/// The StatefulSet of this member's pod.
pub(super) struct StatefulSet {
    name: String,
    api: ApiServer,
}

impl StatefulSet {
    /// `None` without `--autopilot-statefulset`.
    pub(super) fn of(config: &MemberConfig) -> Result<Option<StatefulSet>, ConfigError> {
        let Some(name) = config.statefulset() else { return Ok(None) };
        let api = ApiServer::of_pod(&config.role.service_account_dir)?;
        Ok(Some(StatefulSet { name: name.to_owned(), api }))
    }
}

impl Deployment {
    pub(super) fn of(spec: &MemberSpec) -> Result<Deployment, ConfigError> {
        let config = &spec.config;
        let role = &config.role;
        let api = || ApiServer::of_pod(&role.service_account_dir);
        Ok(Deployment {
            placement: Placement { zone: role.zone.clone(), node: role.node.clone() },
            statefulset: StatefulSet::of(config)?,
            zone_source: (role.reads_zone_from_node && role.zone.is_none())
                .then(api)
                .transpose()?,
            restarts_after_removal: spec.restarts_after_removal,
        })
    }

    pub(super) fn apply(self, member: &CoreMember, tasks: &mut JoinSet<()>) {
        member.set_placement(self.placement.clone());
        if self.restarts_after_removal {
            member.set_restarts_after_removal();
        }
        if let Some(statefulset) = self.statefulset {
            member.set_orchestrator(Box::new(statefulset));
        }
        if let Some((api, node)) = self.zone_source.zip(self.placement.node) {
            tasks.spawn(read_zone(member.clone(), api, node));
        }
    }
}

impl Orchestrator for StatefulSet {
    fn scale(&self) -> BoxFuture<'_, Result<Scale, ScaleError>> {
        let explain =
            |error: ApiError| ScaleError { message: error.to_string(), cause: error.cause() };
        self.api.scale(&self.name).map_err(explain).boxed()
    }
}

async fn read_zone(member: CoreMember, api: ApiServer, node: String) {
    loop {
        let answered = timeout(ZONE_INTERVAL, api.zone(&node)).await;
        match answered.unwrap_or_else(|elapsed| Err(io::Error::from(elapsed).into())) {
            Ok(zone) => {
                info!(node, zone, "read the zone of this member's node");
                return member.set_placement(Placement { zone, node: Some(node) });
            }
            Err(error) => {
                warn!(node, %error, "cannot read the zone of this member's node, retrying; let its service account get nodes");
            }
        }
        sleep(ZONE_INTERVAL).await;
    }
}
