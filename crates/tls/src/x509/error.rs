//! The error of the parser.

/// The field of a certificate that does not parse.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);
