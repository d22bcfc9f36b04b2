//! Access for tests to the client port's parsers of untrusted input.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Body;

use super::receive;
use crate::limits::memory::Account;

/// Parses a body with a single message.
pub(crate) async fn message<B>(body: B, bytes_max: usize) -> Result<Bytes, String>
where
    B: Body<Data = Bytes> + Unpin,
{
    let taken = receive::message(body, &HeaderMap::new(), bytes_max, &Account::default()).await;
    taken.map_err(|error| error.to_string())
}

/// The timeout that these headers give.
pub(crate) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    super::deadline::timeout(headers).ok().flatten()
}
