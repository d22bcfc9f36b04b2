//! Asks every endpoint for its view of the cluster, and then the members that none of them has heard. If a member lags,
//! it also asks that one and the leader, since only they know the progress of a catch-up.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_client::admin::view_response::State;
use kvorum_client::admin::{DetailsResponse, ViewResponse};
use kvorum_client::retry::Class;
use kvorum_client::{Client, Error, EtcdError, metrics};
use kvorum_policy::doctor::{self, Answer, Diagnosis, Member, Reply};
use kvorum_proto::peer::{CatchUps, MemberView};
use prost::Message;
use tonic::{Code, Status};

use crate::failure::{Failure, Result};
use crate::session::{Session, advice};

const VIEW: &str = "/kvorum.admin.v1.Examination/View";
const DETAILS: &str = "/kvorum.admin.v1.Examination/Details";

/// The time limit of a call, unless the user sets one. A member waits 3 s for its peers, maybe after an earlier caller's turn.
const TIME_LIMIT: Duration = Duration::from_secs(8);

/// With less, a single peer that hangs would hide all findings.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(4);

/// The answers of all endpoints.
pub struct Survey {
    client: Client,
    pub answers: Vec<Answer>,
}

impl Survey {
    /// With `asks_all`, it also asks the members whose reports their peers have brought.
    pub async fn take(session: &Session, asks_all: bool) -> Survey {
        let client = session.client.sending_password().failing_fast();
        let client =
            client.with_timeout(session.time_limit.unwrap_or(TIME_LIMIT).max(TIME_LIMIT_MIN));
        let mut survey = Survey { client, answers: Vec::new() };
        let replies = join_all(session.endpoints.iter().map(|it| survey.ask_endpoint(it))).await;
        for (endpoint, answer) in session.endpoints.iter().cloned().zip(replies) {
            let failed = |error| Answer::new(endpoint, Reply::Failed(explain(&error)));
            survey.answers.push(answer.unwrap_or_else(failed));
        }
        let members = doctor::diagnose(&survey.answers).members;
        let leader = members.iter().find(|it| it.report().is_some_and(|report| report.is_leader));
        let lags = |member: &Member| leader.is_some_and(|leader| may_catch_up(member, leader));
        let is_needed = |member: &&Member| match member.report() {
            Some(report) if report.is_leader => asks_all || members.iter().any(lags),
            Some(_) => asks_all || lags(member),
            None => true,
        };
        let found = join_all(
            members.iter().filter(is_needed).map(|member| survey.ask_member(&member.listed)),
        )
        .await;
        survey.answers.extend(found.into_iter().flatten());
        survey
    }

    /// Fails if no member has answered the call.
    pub fn diagnose(&self) -> Result<Diagnosis> {
        let replies = || self.answers.iter().map(|answer| &answer.reply);
        if replies().any(|reply| matches!(reply, Reply::View(_))) {
            return Ok(doctor::diagnose(&self.answers));
        }
        if replies().any(|reply| matches!(reply, Reply::Status { .. })) {
            return Err(Failure::error("the server is an etcd, or a kvorum before 0.5.0"));
        }
        if replies().any(|reply| matches!(reply, Reply::Waiting { .. })) {
            return Ok(doctor::diagnose(&self.answers));
        }
        Err(self.failure())
    }

    /// A member's part of a bug report.
    pub async fn details(&self, endpoint: &str) -> Result<DetailsResponse, Error> {
        call(&self.client.at(endpoint)?, DETAILS).await
    }

    /// The answer of an endpoint that was given. An etcd has no view, and is asked for its status.
    async fn ask_endpoint(&self, endpoint: &str) -> Result<Answer, Error> {
        let client = self.client.at(endpoint)?;
        match ask_view(&client, endpoint).await {
            Err(error) if error.code() == Code::Unimplemented => {
                Ok(Answer::new(endpoint, ask_status(&client).await?))
            }
            answer => answer,
        }
    }

    /// Asks at an advertised URL. Credentials go there only once its metrics have shown the member's id.
    async fn ask_url(&self, url: &str, member_id: u64) -> Option<Answer> {
        let client = self.client.at(url).ok()?;
        match ask_view(&client.on_behalf_of(None).ok()?, url).await {
            Err(error) if error.etcd() == Some(EtcdError::UserEmpty) => {}
            Err(error) if error.code() == Code::Unimplemented => {}
            answer => return answer.ok(),
        }
        let page = metrics::fetch(&client, url).await.ok()?;
        page.sum("etcd_server_id", &[&format!("server_id=\"{member_id:x}\"")])?;
        self.ask_endpoint(url).await.ok()
    }

    /// Asks a member at the URLs that it advertises. From here they may lead nowhere, or to a stranger, which is no fault.
    async fn ask_member(&self, member: &MemberView) -> Option<Answer> {
        let views = || self.answers.iter().filter_map(Answer::view);
        if views().any(|view| view.member_id == member.id) {
            return None;
        }
        let is_known = |cluster_id| views().any(|it| it.cluster_id == cluster_id);
        let ask = async |url: &String| {
            self.ask_url(url, member.id).await.filter(|answer| match &answer.reply {
                Reply::View(view) => view.member_id == member.id && is_known(view.cluster_id),
                Reply::Status { cluster_id, .. } => is_known(*cluster_id),
                Reply::Waiting { name, .. } => *name == member.name,
                Reply::Failed(_) => false,
            })
        };
        let urls = member.client_urls.iter().filter(|url| {
            !self.answers.iter().any(|answer| answer.is_at(url)) && !self.client.would_drop_tls(url)
        });
        join_all(urls.map(ask)).await.into_iter().flatten().next()
    }

    fn failure(&self) -> Failure {
        let errors = self.answers.iter().filter_map(|answer| match &answer.reply {
            Reply::Failed(error) => Some(error.as_str()),
            _ => None,
        });
        let mut errors: Vec<&str> = errors.collect();
        errors.dedup();
        Failure::error(errors.join("; "))
    }
}

/// True for a member that follows the log slowly, or needs entries that the leader has purged.
fn may_catch_up(member: &Member, leader: &Member) -> bool {
    let rafts = member.raft().zip(leader.raft());
    member.state == doctor::State::Behind
        || rafts.is_some_and(|(own, leader)| own.last_index < leader.purged_index)
}

async fn ask_view(client: &Client, endpoint: &str) -> Result<Answer, Error> {
    let ViewResponse { name, state } = call(client, VIEW).await?;
    match state.ok_or_else(|| Status::internal("the response is empty"))? {
        State::View(view) => {
            let CatchUps { members: catch_ups } = decode(view.clone())?;
            Ok(Answer { catch_ups, ..Answer::new(endpoint, Reply::View(decode(view)?)) })
        }
        State::Wait(reason) => Ok(Answer::new(endpoint, Reply::Waiting { name, reason })),
    }
}

async fn ask_status(client: &Client) -> Result<Reply, Error> {
    let status = client.status().await?;
    let header = status.header.unwrap_or_default();
    Ok(Reply::Status {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        has_leader: status.leader != 0,
    })
}

fn explain(error: &Error) -> String {
    let error = error.to_string();
    let limit = if error.contains("without an answer") {
        "; or it is out of connections, which its peers can tell"
    } else {
        ""
    };
    format!("{error}{}{limit}", advice(&error))
}

/// Makes a call whose request has no fields.
async fn call<M: Message + Default>(client: &Client, path: &'static str) -> Result<M, Error> {
    decode(client.call_encoded(path, Class::Once, Bytes::new()).await?)
}

fn decode<M: Message + Default>(encoded: Bytes) -> Result<M, Error> {
    Ok(M::decode(encoded).map_err(|error| Status::internal(error.to_string()))?)
}
