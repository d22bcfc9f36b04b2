//! The orders to the kvorum's members, which pass requests on to the etcd after the hand-over.

use std::time::Duration;

use kvorum_policy::migration::Phase;
use kvorum_policy::migration::hand_over::DECISION_TIME_MAX;
use kvorum_proto::admin::{
    HandOverRequest, HandOverResponse, SetUpstreamRequest, SetUpstreamResponse,
};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::migration::access::SourceUser;
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::{Remote, RemoteMember};

const SET_UPSTREAM: &str = "/kvorum.admin.v1.Migration/SetUpstream";
const HAND_OVER: &str = "/kvorum.admin.v1.Migration/HandOver";

/// Interval at which the kvorum's phase is read.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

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

    /// Notifies each member about the etcd. False if the kvorum has to be fenced instead: it is embedded, or `is_forced`.
    pub(super) async fn prepare(&self, is_forced: bool) -> Result<bool> {
        match self.set_upstream().await {
            Ok(_) => return Ok(true),
            Err(MigrateError::Call { source, .. }) if source.code() == Code::Unimplemented => {
                errln!("warning: a member is embedded, and will pass no requests on");
            }
            Err(MigrateError::Back(BackError::MemberCannotRelay { name, reason })) if is_forced => {
                errln!("warning: kvorum will pass no requests on, because {name} cannot: {reason}");
            }
            Err(MigrateError::Back(BackError::MemberIsDown(name))) if is_forced => {
                errln!("warning: kvorum will pass no requests on, because {name} is down");
            }
            Err(error) => return Err(error),
        }
        Ok(false)
    }

    /// Notifies each member about the etcd, and returns the connections to them.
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

    /// Fails unless the etcd that the kvorum replays is this one. Waits until its leader has finished the hand-over.
    pub(super) async fn confirm_hand_over(&self) -> Result<()> {
        self.tell(self.source).await?;
        timeout(DECISION_TIME_MAX, self.await_leader()).await.map_err(|_| BackError::Undecided)?
    }

    /// Orders `members` in turn to commit the hand-over, until the phase changes. Fails if the leader refuses.
    pub(super) async fn order_commit(&self, members: &[Remote]) -> Result<()> {
        for member in members.iter().cycle() {
            if self.phase().await != Phase::PAUSED {
                break;
            }
            let answer =
                member.repeatable::<HandOverResponse>(HAND_OVER, &HandOverRequest {}).await;
            // The phase tells the outcome after any other answer.
            if let Err(MigrateError::Call { source, .. }) = &answer
                && source.code() == Code::FailedPrecondition
                && source.etcd().is_none()
            {
                return answer.map(drop);
            }
        }
        Ok(())
    }

    /// Waits for the end of the pause. Fails unless the kvorum replays the etcd then.
    pub(super) async fn await_leader(&self) -> Result<()> {
        loop {
            match self.phase().await {
                Phase::REPLAYING => return Ok(()),
                Phase::SERVING => return Err(BackError::PauseEnded.into()),
                Phase::PAUSED | Phase::SWITCHING => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Asks for the phase until the kvorum answers.
    async fn phase(&self) -> Phase {
        loop {
            match self.source.corrupt_alarms().await {
                Ok(alarms) => return Phase::of(|id| alarms.contains(&id)),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
