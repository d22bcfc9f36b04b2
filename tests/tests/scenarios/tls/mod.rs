//! TLS of clients and peers, with real processes and certificates made for each test.

mod cluster;
mod embedded;
pub(crate) mod files;
mod flags;
mod handshakes;
mod load;
pub(crate) mod member;
mod refusals;
mod spiffe;
mod switch;
