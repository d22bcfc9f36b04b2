//! Access for tests to the client port's parsers of paths, queries and JSON.

use http::Uri;

#[cfg(feature = "gateway")]
pub(crate) use super::gateway::round_trip;

use super::checks;
use super::query::Query;

/// Number of checks that a path selects, if any, and the values of `exclude` in its query.
pub(crate) fn path(uri: &Uri) -> (Option<usize>, Vec<&str>) {
    let query = Query::of(uri);
    (checks::find(uri.path()).map(<[_]>::len), query.all("exclude").collect())
}
