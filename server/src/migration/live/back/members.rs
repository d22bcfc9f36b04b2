//! The orders to the kvorum's members, which pass requests on to the etcd after the hand-over.

use std::time::{Duration, Instant};

use kvorum_proto::admin::{
    HandOverRequest, HandOverResponse, SetUpstreamRequest, SetUpstreamResponse,
};
use tokio::time::sleep;
use tonic::Code;

use super::alarms::roll_back;
use crate::api::relay::{FOLLOWING, PAUSED};
use crate::config::SourceUser;
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::{Remote, RemoteMember};

const SET_UPSTREAM: &str = "/kvorum.admin.v1.Migration/SetUpstream";
const HAND_OVER: &str = "/kvorum.admin.v1.Migration/HandOver";

/// Time after which the kvorum has ended a pause in one way or the other, if it has a leader.
const DECISION_TIME_MAX: Duration = Duration::from_secs(30);
/// Pause between two looks at the kvorum's alarms.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The members of the kvorum.
pub(super) struct Members<'a> {
    source: &'a Remote,
    upstream: SetUpstreamRequest,
}

impl<'a> Members<'a> {
    /// `cluster_id` is that of the etcd, and `user` has the role `root` there.
    pub(super) fn new(
        source: &'a Remote,
        etcd: &Remote,
        cluster_id: u64,
        user: Option<SourceUser>,
    ) -> Members<'a> {
        let (user, password) = user.map(|user| (user.name, user.password)).unwrap_or_default();
        let endpoints = etcd.client.config().endpoints.clone();
        Members { source, upstream: SetUpstreamRequest { endpoints, cluster_id, user, password } }
    }

    /// Tells each member of the etcd. None if the kvorum has to be fenced instead: it is too old or embedded, or `is_forced`.
    pub(super) async fn prepare(self, is_forced: bool) -> Result<Option<Members<'a>>> {
        match self.set_upstream().await {
            Ok(_) => return Ok(Some(self)),
            Err(MigrateError::Call { source, .. }) if source.code() == Code::Unimplemented => {
                errln!(
                    "warning: a member is embedded, or older than 0.3.0, and will pass no requests on"
                );
            }
            Err(MigrateError::Back(BackError::MemberCannotRelay { name, reason })) if is_forced => {
                errln!("warning: kvorum will pass no requests on, because {name} cannot: {reason}");
            }
            Err(MigrateError::Back(BackError::MemberIsDown(name))) if is_forced => {
                errln!("warning: kvorum will pass no requests on, because {name} is down");
            }
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Tells each member of the etcd, and returns the connections to them.
    pub(super) async fn set_upstream(&self) -> Result<Vec<Remote>> {
        let mut members = Vec::new();
        for RemoteMember { name, endpoint } in self.source.members().await? {
            let Some(endpoint) = endpoint else { return Err(BackError::MemberIsDown(name).into()) };
            let refused = |reason| BackError::MemberCannotRelay { name, reason }.into();
            let member = self.source.at(&endpoint)?;
            match self.tell(&member).await {
                Err(MigrateError::Call { source, .. }) if source.code() != Code::Unimplemented => {
                    return Err(refused(match *source {
                        kvorum_client::Error::Status(status) => status.message().to_owned(),
                        other => other.to_string(),
                    }));
                }
                result => result?,
            }
            members.push(member);
        }
        Ok(members)
    }

    async fn tell(&self, member: &Remote) -> Result<()> {
        // The member makes several calls at the etcd, each with a time limit.
        let member = member.with_timeout(DECISION_TIME_MAX);
        member.repeatable::<SetUpstreamResponse>(SET_UPSTREAM, &self.upstream).await.map(drop)
    }

    /// Fails unless the etcd that the kvorum follows is this one. Waits until its leader has finished the hand-over.
    pub(super) async fn confirm_hand_over(&self) -> Result<()> {
        self.tell(self.source).await?;
        self.hand_over(&[], Instant::now()).await
    }

    /// Orders the leader among the `members` of a paused kvorum to follow the etcd, until `deadline`. Waits for the end of
    /// the pause.
    pub(super) async fn hand_over(&self, members: &[Remote], deadline: Instant) -> Result<()> {
        let (begun, mut members) = (Instant::now(), members.iter().cycle());
        while begun.elapsed() < DECISION_TIME_MAX {
            let alarms = self.source.corrupt_alarms().await;
            let phase = alarms.map(|ids| [FOLLOWING, PAUSED].map(|it| ids.contains(&it.member.0)));
            match (phase, members.next().filter(|_| Instant::now() < deadline)) {
                (Ok([true, false]), _) => return Ok(()),
                (Ok([false, false]), _) => return Err(BackError::PauseEnded.into()),
                (Ok([false, true]), Some(member)) => self.order_hand_over(member).await?,
                _ => sleep(LOOK_INTERVAL).await,
            }
        }
        Err(BackError::Undecided.into())
    }

    /// Fails if the leader refuses. The alarms tell any other outcome.
    async fn order_hand_over(&self, member: &Remote) -> Result<()> {
        match member.repeatable::<HandOverResponse>(HAND_OVER, &HandOverRequest {}).await {
            Err(MigrateError::Call { endpoints, source })
                if source.code() == Code::FailedPrecondition && source.etcd().is_none() =>
            {
                let refusal = MigrateError::Call { endpoints, source };
                Err(roll_back(self.source, PAUSED.member.0, refusal).await)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
