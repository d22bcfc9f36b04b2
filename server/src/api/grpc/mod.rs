//! The gRPC services of the client port, on top of HTTP/2 streams.
//!
//! ```text
//! request -> service -> table -> receive -> admission -> call.accept -> kv, maintenance, cluster, snapshot, .. -> reply
//!               |         +- watch, lease.keep_alive: a stream of requests -> the hub, the member -> reply
//!               +- reflection
//!               +- host: services of the embedding program
//! ```
//!
//! Which methods there are, which access they need and who answers them stands in [`table`] alone.
//!
//! The KV service is written by hand instead of generated, because its calls are the server's hottest path:
//!
//! - The bytes of a request go to the log as the client sent them; decoding borrows from them.
//! - A response is encoded once, behind its prefix, into one buffer of exactly its length.
//! - Between the connection and a handler there is no boxed body, no stream of messages and no router.
//!
//! Requests are checked in etcd's order: the message itself, a member without a vote, the client's version, a required
//! leader, then the rules of the request.

mod admission;
mod alarm;
mod auth;
mod call;
mod call_end;
mod cluster;
mod concurrency;
mod context;
mod deadline;
mod decode;
mod defragment;
mod disk;
mod doctor;
mod downgrade;
mod framing;
mod gzip;
mod health;
mod heap;
mod history;
mod host;
mod kv;
mod leader_watch;
mod lease;
mod location;
mod maintenance;
mod meters;
mod method;
mod migration;
mod prefix;
mod queue_keys;
mod range_stream;
mod reads;
mod receive;
mod reflection;
mod reply;
mod requests;
mod service;
mod shared_runs;
mod snapshot;
mod space;
mod starting;
mod table;
mod turns;
mod watch;
mod written;

pub(crate) mod fuzz;

pub(crate) use context::Context;
pub(crate) use doctor::early_view;
pub(crate) use framing::broken_off;
pub(crate) use reply::ReplyBody;
pub(crate) use service::GrpcService;
pub(crate) use starting::{JOIN_WAIT, still_joining};
pub(crate) use table::VIEW;
pub(crate) use watch::Watches;
