//! One binary for all integration tests of this crate: each links the whole crate.

mod auth;
mod calls;
mod fake;
mod history;
mod lease;
mod mirror;
mod tls;
mod watch;
