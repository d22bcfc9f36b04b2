//! Status and metrics of all endpoints at one moment.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvorum_client::Client;
use kvorum_client::api::etcdserverpb::StatusResponse;

use kvorum_client::metrics::{Page, fetch};

/// Time limit for the answers of one endpoint, so that a lost member does not stop the others' stats.
pub const TIME_MAX: Duration = Duration::from_secs(2);

/// An endpoint, with a client for it alone.
pub struct Target {
    pub endpoint: String,
    pub client: Client,
}

/// The answers of one endpoint.
#[derive(Debug)]
pub struct Answers {
    pub endpoint: String,
    /// The status, or the reason why there is none.
    pub status: Result<StatusResponse, String>,
    /// `None` for an etcd.
    pub kvorum_version: Option<String>,
    /// `None` if the endpoint serves no metrics, for example because they have a port of their own.
    pub page: Option<Page>,
    /// The time at which the page was read.
    pub at: Instant,
}

impl Answers {
    pub fn member_id(&self) -> Option<u64> {
        Some(self.status.as_ref().ok()?.header?.member_id)
    }

    pub fn role(&self) -> &'static str {
        match &self.status {
            Err(_) => "no answer",
            Ok(status) if status.is_learner => "learner",
            Ok(status) if Some(status.leader) == self.member_id() => "leader",
            Ok(_) => "follower",
        }
    }

    /// The errors that the member reports, or the reason why it gave no status.
    pub fn errors(&self) -> &[String] {
        match &self.status {
            Ok(status) => &status.errors,
            Err(error) => std::slice::from_ref(error),
        }
    }
}

/// The answers of all endpoints.
#[derive(Debug)]
pub struct Sample {
    /// Names of the members by their id. Empty if no endpoint lists them.
    pub names: BTreeMap<u64, String>,
    /// In the order of the endpoints.
    pub answers: Vec<Answers>,
}

impl Sample {
    /// Asks all members at the same time, and any of them for their names.
    pub async fn take(cluster: &Client, members: &[Target]) -> Sample {
        let asked = members.iter().map(|Target { endpoint, client }| async move {
            let client = client.with_timeout(TIME_MAX);
            let (status, page) =
                tokio::join!(client.status_with_version(), fetch(&client, endpoint));
            let kvorum_version = status.as_ref().ok().and_then(|(_, version)| version.clone());
            let status = status.map(|(status, _)| status).map_err(|error| error.to_string());
            Answers {
                endpoint: endpoint.clone(),
                status,
                kvorum_version,
                page: page.ok(),
                at: Instant::now(),
            }
        });
        let cluster = cluster.with_timeout(TIME_MAX);
        let (answers, listed) = tokio::join!(join_all(asked), cluster.member_list(false));
        let listed = listed.map(|answer| answer.members).unwrap_or_default();
        let names = listed.into_iter().map(|member| (member.id, member.name)).collect();
        Sample { names, answers }
    }

    /// The statuses of the endpoints that answered.
    pub fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.answers.iter().filter_map(|answers| answers.status.as_ref().ok())
    }

    /// The number of entries that another member has applied, and this one has not.
    pub fn entries_behind(&self, status: &StatusResponse) -> u64 {
        let newest = self.statuses().map(|status| status.raft_applied_index).max();
        newest.unwrap_or(0).saturating_sub(status.raft_applied_index)
    }

    /// The answers of this endpoint.
    pub fn of(&self, endpoint: &str) -> Option<&Answers> {
        self.answers.iter().find(|answers| answers.endpoint == endpoint)
    }
}
