//! The input of a diagnosis.

use kvorum_proto::peer::{CatchUp, ClusterView, Report};

/// The result of asking one endpoint.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The endpoint, as it was given.
    pub endpoint: String,
    /// Its reply.
    pub reply: Reply,
    /// The catch-ups that its member takes part in. Members before version 0.5.0 report none.
    pub catch_ups: Vec<CatchUp>,
}

/// The reply of an endpoint.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The member runs, and has asked its peers.
    View(ClusterView),
    /// The member serves nobody yet.
    Waiting {
        /// Its name.
        name: String,
        /// The reason, as `/readyz` has it.
        reason: String,
    },
    /// The server gives no view: it is of version 0.3.0 or older, or an etcd. This is from its status.
    Status {
        /// The id of its cluster.
        cluster_id: u64,
        /// Its own id.
        member_id: u64,
        /// True if it knows a leader.
        has_leader: bool,
    },
    /// The call has failed with this error.
    Failed(String),
}

impl Answer {
    /// An answer without catch-ups.
    pub fn new(endpoint: impl Into<String>, reply: Reply) -> Answer {
        Answer { endpoint: endpoint.into(), reply, catch_ups: Vec::new() }
    }

    /// The view of a member that runs.
    pub fn view(&self) -> Option<&ClusterView> {
        if let Reply::View(view) = &self.reply { Some(view) } else { None }
    }

    /// True if the endpoint is this URL. Endpoints may lack the scheme.
    pub fn is_at(&self, url: &str) -> bool {
        address(&self.endpoint) == address(url)
    }
}

/// The report of the member whose view this is.
pub(crate) fn own_report(view: &ClusterView) -> Option<&Report> {
    view.members.iter().find(|member| member.id == view.member_id)?.report.as_ref()
}

fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/')
}
