//! Verification of certificate chains, by the rules of Go's `crypto/x509`, which are etcd's.
//!
//! A chain leads from the other side's certificate, the leaf, over intermediate CAs that it has sent to a trusted
//! certificate. A leaf that is trusted itself is a chain of one. The limits of a trusted certificate count like those of
//! an intermediate one.
//!
//! | rule | leaf | intermediate | trusted |
//! |---|---|---|---|
//! | is valid now, has a supported key and no unknown critical extension | yes | yes | yes |
//! | its extended key usages, if any, allow the connection | yes | yes | yes |
//! | has `CA:TRUE` | | yes | from version 3 |
//! | its key usage, if any, has `keyCertSign` | | yes | yes |
//! | its path length and name constraints hold for those below it | | yes | yes |
//! | its policies and policy constraints count | yes | yes | |
//!
//! The work for one handshake is bounded by `CHAIN_LENGTH_MAX`, `ISSUERS_TRIED_MAX` and `COMPARISONS_MAX`. A chain
//! beyond one of them is refused. Host names and revocation are the caller's job.

mod constraints;
mod fault;
mod policies;
mod search;

pub(crate) use fault::{Fault, Problem};
pub(crate) use search::{Trusted, Usage};

/// Maximum number of certificates in a chain, with the leaf and the trusted one.
const CHAIN_LENGTH_MAX: usize = 10;

/// Maximum number of possible issuers that are tried, each with one signature check. Go has the same limit.
const ISSUERS_TRIED_MAX: usize = 100;

/// Maximum number of comparisons of a name with a name constraint.
const COMPARISONS_MAX: usize = 250_000;

#[cfg(all(test, feature = "server"))]
mod builder;
#[cfg(all(test, feature = "server"))]
mod tests;
