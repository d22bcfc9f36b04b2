//! The gRPC services of the client port, on top of HTTP/2 streams.
//!
//! Each folder uses only those below it:
//!
//! | folder | holds |
//! |---|---|
//! | [`dispatch`] | the table of methods, and the way from a request to its handler |
//! | [`services`] | the handlers |
//! | [`call`] | one call: its request, its reads, its end |
//! | [`context`] | what all calls share, and the permits that lead to data |
//! | [`wire`] | framing, compression, deadlines, status |
//!
//! The KV service is written by hand instead of generated, because its calls are the server's hottest path:
//!
//! - The bytes of a request go to the log as the client sent them; decoding borrows from them.
//! - A response is encoded once, behind its prefix, into one buffer of exactly its length.
//! - Between the connection and a handler there is no boxed body, no stream of messages and no router.
//!
//! Requests are checked in etcd's order: the message itself, a member without a vote, the client's version, a required
//! leader, then the rules of the request.

mod call;
mod context;
mod dispatch;
mod services;
mod wire;

pub(crate) use context::Context;
pub(crate) use dispatch::service::{GrpcService, MAY_BE_STALE_HEADER};
pub(crate) use dispatch::starting::{JOIN_WAIT, still_joining};
pub(crate) use dispatch::table::VIEW;
pub(crate) use services::admin::doctor::early_view;
pub(crate) use services::watch::Watches;
pub(crate) use wire::framing::{CallBody, broken_off};
pub(crate) use wire::reply::ReplyBody;
pub(crate) use wire::{deadline, receive};
