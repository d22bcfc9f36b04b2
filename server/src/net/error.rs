//! The error of a port that cannot be opened.

use std::io;

/// A URL cannot be listened on, or its certificates cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {url}: {source}")]
pub(crate) struct ListenError {
    pub(crate) url: String,
    pub(crate) source: io::Error,
}
