//! Access for tests to the parsers of untrusted input on a member's ports and command line. Input is read exactly as a
//! member reads it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Uri};
use http_body::{Body, Frame};
pub use kvorum_peer::fuzz::{CALLED, PeerStream, peer_stream};
use kvorum_peer::fuzz::{discover_reply, hash_reply};
use kvorum_proto::peer::HashReply;
use kvorum_types::{ClusterId, MemberId};

use super::server::Server;
use crate::api::grpc::{deadline, receive};
use crate::config::{
    ConfigError, ExternalJwt, InitialCluster, MemberConfig, MemberOptions, ServerUrl,
};
use crate::limits::memory::Account;
use crate::member::join;

/// Results of two requests to a peer that answers every request with the same bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerAnswer {
    /// Answer to a request for the hash of history.
    pub hash: Result<HashReply, String>,
    /// Answer to a discovery request by a joining member: the cluster id and the member's own id.
    pub joined: Result<(ClusterId, MemberId), String>,
}

/// Peer URLs of the members in the `--initial-cluster` of [`peer_answer`], which joins as the second one.
pub const LISTED: [&str; 2] = ["unix:///first", "unix:///second"];

/// Calls the peer [`CALLED`], which answers with `bytes` and closes. Messages have at most `bytes_max` bytes.
pub async fn peer_answer(bytes: &[u8], bytes_max: u32) -> PeerAnswer {
    PeerAnswer {
        hash: hash_reply(bytes, bytes_max).await.map_err(|error| error.to_string()),
        joined: join(bytes, bytes_max).await.map_err(|error| error.to_string()),
    }
}

async fn join(bytes: &[u8], bytes_max: u32) -> io::Result<(ClusterId, MemberId)> {
    let reply = discover_reply(bytes, bytes_max).await?;
    let url = |text: &str| text.parse::<ServerUrl>().map_err(io::Error::other);
    let members = vec![
        ("first".to_owned(), vec![url(LISTED[0])?]),
        ("second".to_owned(), vec![url(LISTED[1])?]),
    ];
    let builder = Server::builder().name("second").initial_cluster(InitialCluster::new(members));
    let own = join::find_self(&builder.spec.config, &reply.members).map_err(io::Error::other)?;
    Ok((ClusterId(reply.cluster_id), MemberId(own.id)))
}

/// Number of health checks that a path selects, if any, and the values of `exclude` in its query. `None` if `text` is
/// no valid URI.
pub fn path(text: &[u8]) -> Option<(Option<usize>, Vec<String>)> {
    let uri = Uri::try_from(text).ok()?;
    let (check_count, excluded) = crate::api::http::fuzz::path(&uri);
    Some((check_count, excluded.into_iter().map(str::to_owned).collect()))
}

/// A transaction from a JSON body, as it is encoded, and again after it has been written as JSON and read once more.
/// `None` if the body is refused.
#[cfg(feature = "gateway")]
pub fn transaction(json: &[u8]) -> Option<(Bytes, Bytes)> {
    crate::api::http::fuzz::round_trip(json)
}

/// The name of each usable key in a JWKS file, and the user of `token` under these keys. `None` if the file is refused.
pub fn external_jwt(
    jwks: &[u8],
    token: &[u8],
    options: &ExternalJwt,
    now: Duration,
) -> Option<(Vec<String>, Option<String>)> {
    crate::api::auth::fuzz_external_jwt(jwks, token, options, now)
}

/// The request message in a body that arrives in these chunks.
pub async fn request(chunks: Vec<Bytes>, bytes_max: usize) -> Result<Bytes, String> {
    let body = Chunks(chunks.into());
    let message = receive::message(body, &HeaderMap::new(), bytes_max, &Account::default()).await;
    message.map_err(|error| error.to_string())
}

/// The client's timeout, parsed from this `grpc-timeout` header.
pub fn timeout(grpc_timeout: &[u8]) -> Option<Duration> {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-timeout", HeaderValue::from_bytes(grpc_timeout).ok()?);
    deadline::timeout(&headers).ok().flatten()
}

/// Checks the settings that matter only to a member without a log.
pub fn check_bootstrap(options: &MemberOptions) -> Result<(), ConfigError> {
    options.0.check_bootstrap()
}

/// The settings that have a text form, as the names and values of flags.
pub fn flags(options: &MemberOptions) -> Vec<(&'static str, String)> {
    let MemberConfig { name, network, bootstrap, raft, .. } = &options.0;
    let urls =
        |urls: &[ServerUrl]| urls.iter().map(ServerUrl::as_str).collect::<Vec<_>>().join(",");
    let mut flags = vec![
        ("name", name.clone()),
        ("listen-client-urls", urls(&network.listen_client_urls)),
        ("listen-metrics-urls", urls(&network.listen_metrics_urls)),
        ("advertise-client-urls", urls(&network.advertise_client_urls)),
        ("listen-peer-urls", urls(&network.listen_peer_urls)),
        ("initial-advertise-peer-urls", urls(&network.initial_advertise_peer_urls)),
        ("heartbeat-interval", raft.heartbeat_interval.as_millis().to_string()),
        ("election-timeout", raft.election_timeout.as_millis().to_string()),
        ("snapshot-catchup-entries", raft.snapshot_catchup_entries.to_string()),
    ];
    if !bootstrap.initial_cluster_token.is_empty() {
        flags.push(("initial-cluster-token", bootstrap.initial_cluster_token.clone()));
    }
    // A default name may hold such letters, but a list of members cannot.
    let is_plain = |name: &str| !name.is_empty() && !name.contains(['=', ',']);
    let cluster = bootstrap.initial_cluster.to_string();
    if !cluster.is_empty() && bootstrap.initial_cluster.members().all(|(name, _)| is_plain(name)) {
        flags.push(("initial-cluster", cluster));
    }
    flags
}

/// A request body that arrives in these chunks.
struct Chunks(VecDeque<Bytes>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|data| Ok(Frame::data(data))))
    }
}
