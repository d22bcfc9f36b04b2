//! Components of the requests that a migration sends.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::RangeRequest;

/// The `client-api-version` of all calls of a migration. It tells them from those of clients in the etcd's metrics.
pub(crate) const API_VERSION: &str = "kvorum";

/// The key that stands for every key when it is both start and end of a range.
pub(crate) const EVERY_KEY: Bytes = Bytes::from_static(b"\0");

/// The cheapest read whose response has the current revision.
pub(crate) fn revision_request(serializable: bool) -> RangeRequest {
    RangeRequest { key: EVERY_KEY, serializable, count_only: true, ..RangeRequest::default() }
}
