//! The kit's own calls to one member, without the failover and retries of a client library.

use std::time::Duration;

use kvorum_proto::api::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::wait::eventually;

/// Timeout of a call. After it, the call has failed with an unknown outcome.
const CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// Flow-control window of the connection. The HTTP library counts each unread frame as 256 bytes at least, and closes the
/// connection when they exceed half the window. So a test may leave 65,000 messages unread.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// Creates a connection to the member at `url`, which is opened when it is needed, and again after it broke. Must be called within a
/// tokio runtime.
pub fn connect(url: &str) -> Channel {
    Endpoint::from_shared(url.to_owned())
        .expect("a member's URL is one")
        .connect_timeout(Duration::from_secs(2))
        .timeout(CALL_TIME_MAX)
        .tcp_nodelay(true)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_lazy()
}

/// Applies the timeout to the whole call. The channel's own timeout does not include the wait for a connection.
pub async fn bounded<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(CALL_TIME_MAX, call).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::new(Code::DeadlineExceeded, "no answer in time")),
    }
}

/// Repeats a request until it succeeds. A cluster without a leader, or whose members have just connected, refuses it.
pub async fn retried<T>(what: &str, mut ask: impl AsyncFnMut() -> Result<T, Status>) -> T {
    let asked = eventually(what, async || match ask().await {
        Err(status) if is_passing(&status) => Err(status),
        answered => Ok(answered),
    });
    asked.await.unwrap_or_else(|status| panic!("{what}: {status}"))
}

pub(crate) async fn status(channel: Channel) -> Result<pb::StatusResponse, Status> {
    bounded(MaintenanceClient::new(channel).status(pb::StatusRequest::default())).await
}

/// Lists the members, linearizably.
pub(crate) async fn members(channel: Channel) -> Result<Vec<pb::Member>, Status> {
    let request = pb::MemberListRequest { linearizable: true };
    Ok(bounded(ClusterClient::new(channel).member_list(request)).await?.members)
}

pub(crate) async fn add_member(
    channel: Channel,
    peer_url: &str,
    is_learner: bool,
) -> Result<(), Status> {
    let request = pb::MemberAddRequest { peer_ur_ls: vec![peer_url.to_owned()], is_learner };
    bounded(ClusterClient::new(channel).member_add(request)).await.map(drop)
}

/// Finds a lease that has no time left, and is not revoked yet.
pub(crate) async fn expired_lease(channel: Channel) -> Result<Option<i64>, Status> {
    let mut service = LeaseClient::new(channel).max_decoding_message_size(usize::MAX);
    for lease in bounded(service.lease_leases(pb::LeaseLeasesRequest {})).await?.leases {
        let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: false };
        if bounded(service.lease_time_to_live(request)).await?.ttl == 0 {
            return Ok(Some(lease.id));
        }
    }
    Ok(None)
}

fn is_passing(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || status.message().contains("not enough started members")
}
