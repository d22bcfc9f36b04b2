//! The description of a gRPC method: its path, its kind, the access it needs, and its handler. The [table](super::table) lists all.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::{Access, Barrier, Relayed};
use crate::api::grpc::services::{kv, lease};
use crate::api::grpc::wire::reply::{Answered, Messages};

/// A gRPC method.
pub(crate) struct Method {
    /// The path of its requests: `/package.Service/Method`.
    pub(crate) path: &'static str,
    /// The access that its requests need.
    pub(crate) access: Access,
    /// The read barrier before its permission is checked. None if the handler or the log orders its requests.
    pub(super) barrier: Option<Barrier>,
    /// True if a learner answers it too. KV/Range decides for itself: a learner answers serializable reads.
    pub(super) serves_learner: bool,
    /// True if a learner answers it from the cluster's data. A joining member lets it wait until it has that data.
    pub(super) needs_data: bool,
    /// True if it changes nothing and its response may be long, so that the response is refused when memory is short.
    /// Reads of keys and leases ask for memory before they read.
    pub(super) is_listing: bool,
    /// True if `kvorumctl` needs it to diagnose an outage. A user may then send its password in place of a token, which it
    /// cannot get without a quorum.
    pub(super) takes_password: bool,
    /// The routing of its requests while the cluster replays an etcd.
    pub(super) relayed: Relayed,
    pub(super) handler: Handler,
}

/// The code that answers a method, by the kind of its streams.
pub(super) enum Handler {
    /// One request, one response.
    Unary(Unary),
    /// One request, a stream of responses.
    ResponseStream(ResponseStreamHandler),
    /// The Watch call, which has streams in both directions.
    Watch,
    /// The LeaseKeepAlive call, which has streams in both directions.
    LeaseKeepAlive,
}

/// The handler of a unary method. Frequent ones have a name instead of a function, so that no call of theirs has to
/// allocate its future.
pub(super) enum Unary {
    Range,
    Put,
    Txn,
    DeleteRange,
    Compact,
    LeaseGrant,
    LeaseRevoke,
    LeaseTimeToLive,
    LeaseLeases,
    /// All others. Their futures are boxed, which also keeps the tasks of frequent calls small.
    Rare(UnaryHandler),
}

pub(super) type UnaryHandler = for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<Bytes, CallError>>;

pub(super) type ResponseStreamHandler =
    for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<Messages, CallError>>;

impl Method {
    /// Returns two flags: the client streams its requests, and the server streams its responses.
    pub(super) fn streams(&self) -> (bool, bool) {
        match self.handler {
            Handler::Unary(_) => (false, false),
            Handler::ResponseStream(_) => (false, true),
            Handler::Watch | Handler::LeaseKeepAlive => (true, true),
        }
    }

    /// True if calls are counted by method. kvorum's own services are not.
    pub(super) fn is_counted(&self) -> bool {
        !self.path.starts_with("/kvorum.")
    }
}

impl Unary {
    /// Answers a call with a response that is charged to its connection. A listing is refused if memory is short.
    pub(super) async fn answer(
        &self,
        call: Call<'_>,
        is_listing: bool,
    ) -> Result<Answered, CallError> {
        let account = call.account();
        let response = match self {
            Unary::Range => kv::range(call).await,
            Unary::Put => return kv::put(call).await,
            Unary::Txn => return kv::txn(call).await,
            Unary::DeleteRange => return kv::delete_range(call).await,
            Unary::Compact => kv::compact(call).await,
            Unary::LeaseGrant => lease::grant(call).await,
            Unary::LeaseRevoke => lease::revoke(call).await,
            Unary::LeaseTimeToLive => lease::time_to_live(call).await,
            Unary::LeaseLeases => lease::leases(call).await,
            Unary::Rare(handler) => handler(call).await.map(|response| account.hold(response)),
        }?;
        if is_listing {
            account.admit_response(response.len())?;
        }
        Ok(Answered::One(response))
    }
}
