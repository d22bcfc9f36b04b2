//! Asks every endpoint for its view of the cluster, and then the members that none of them has heard.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_client::admin::view_response::State;
use kvorum_client::admin::{DiagnoseResponse, ViewResponse};
use kvorum_client::retry::Class;
use kvorum_client::{Client, Error};
use kvorum_doctor::{Answer, Diagnosis, Reply};
use kvorum_proto::peer::{ClusterView, MemberView};
use prost::Message;
use tonic::{Code, Status};

use crate::failure::{ERROR, Failure};
use crate::session::{Session, advice};

const VIEW: &str = "/kvorum.admin.v1.Examination/View";

/// The time limit of a call, unless the user sets one. A member waits 3 s for its peers, maybe after an earlier caller's turn.
const TIME_MAX: Duration = Duration::from_secs(8);

/// The answers of all endpoints.
pub struct Survey {
    client: Client,
    pub answers: Vec<Answer>,
    /// The endpoints that do not know the call. Their peers bring their reports.
    older: Vec<String>,
}

impl Survey {
    /// With `asks_all`, it also asks the members whose reports their peers have brought.
    pub async fn take(session: &Session, asks_all: bool) -> Survey {
        let client = session.client.sending_password().failing_fast();
        let client = client.with_timeout(session.time_limit.unwrap_or(TIME_MAX));
        let mut survey = Survey { client, answers: Vec::new(), older: Vec::new() };
        let replies = join_all(session.endpoints.iter().map(|it| survey.ask(it))).await;
        for (endpoint, reply) in session.endpoints.iter().cloned().zip(replies) {
            match reply {
                Ok(reply) => survey.answers.push(Answer { endpoint, reply }),
                Err(error) if error.code() == Code::Unimplemented => survey.older.push(endpoint),
                Err(error) => {
                    let reply = Reply::Failed(format!("{error}{}", advice(&error.to_string())));
                    survey.answers.push(Answer { endpoint, reply });
                }
            }
        }
        let members = kvorum_doctor::diagnose(&survey.answers).members;
        let unheard = members.iter().filter(|member| asks_all || member.report().is_none());
        let found = join_all(unheard.map(|member| survey.ask_member(&member.listed))).await;
        survey.answers.extend(found.into_iter().flatten());
        survey
    }

    /// None if no member has answered the call.
    pub fn diagnose(&self) -> Option<Diagnosis> {
        let counts = |answer: &Answer| match answer.reply {
            Reply::View(_) => true,
            Reply::Waiting { .. } => self.older.is_empty(),
            Reply::Failed(_) => false,
        };
        self.answers.iter().any(counts).then(|| kvorum_doctor::diagnose(&self.answers))
    }

    /// The findings of a server of version 0.3.0, which judges by itself. One with a leader knows more than one without.
    pub async fn ask_older_servers(&self) -> Result<DiagnoseResponse, Failure> {
        let ask = async |endpoint: &String| self.client.at(endpoint)?.diagnose().await;
        let answers = join_all(self.older.iter().map(ask)).await;
        let has_leader =
            |it: &DiagnoseResponse| it.findings.iter().all(|it| it.kind != "no-leader");
        let best = answers.into_iter().max_by_key(|answer| answer.as_ref().ok().map(has_leader));
        best.ok_or_else(|| self.failure())?.map_err(Failure::of_own_call)
    }

    /// Makes a call whose request has no fields.
    pub async fn call<M: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
    ) -> Result<M, Error> {
        decode(self.client.at(endpoint)?.call_encoded(path, Class::Once, Bytes::new()).await?)
    }

    async fn ask(&self, endpoint: &str) -> Result<Reply, Error> {
        let ViewResponse { name, state } = self.call(endpoint, VIEW).await?;
        match state.ok_or_else(|| Status::internal("the response is empty"))? {
            State::View(view) => Ok(Reply::View(decode(view)?)),
            State::Wait(reason) => Ok(Reply::Waiting { name, reason }),
        }
    }

    /// Asks a member at the URLs that it advertises. From here they may lead nowhere, or to a stranger, which is no fault.
    async fn ask_member(&self, member: &MemberView) -> Option<Answer> {
        let views = || self.answers.iter().filter_map(Answer::view);
        if views().any(|view| view.member_id == member.id) {
            return None;
        }
        let is_known = |view: &ClusterView| views().any(|it| it.cluster_id == view.cluster_id);
        let ask = async |url: &String| {
            let reply = self.ask(url).await.ok().filter(|reply| match reply {
                Reply::View(view) => view.member_id == member.id && is_known(view),
                Reply::Waiting { name, .. } => *name == member.name,
                Reply::Failed(_) => false,
            });
            Some(Answer { endpoint: url.clone(), reply: reply? })
        };
        let urls = member.client_urls.iter().filter(|url| {
            !self.answers.iter().any(|answer| answer.is_at(url)) && !self.client.would_drop_tls(url)
        });
        join_all(urls.map(ask)).await.into_iter().flatten().next()
    }

    fn failure(&self) -> Failure {
        let errors = self.answers.iter().filter_map(|answer| match &answer.reply {
            Reply::Failed(error) => Some(error.as_str()),
            Reply::View(_) | Reply::Waiting { .. } => None,
        });
        let mut errors: Vec<&str> = errors.collect();
        errors.dedup();
        Failure::new(ERROR, errors.join("; "))
    }
}

fn decode<M: Message + Default>(encoded: Bytes) -> Result<M, Error> {
    Ok(M::decode(encoded).map_err(|error| Status::internal(error.to_string()))?)
}
