//! Runs kvorum, a replicated key-value store that speaks etcd's v3 API, inside your program.
//!
//! This crate must never decide anything about data: it gives sockets, threads and settings to the crates that do.
//!
//! # Start a member
//!
//! A [`Server`] is one member of a cluster, with threads of its own. By default it is the only member, and listens on free
//! ports of the loopback interface. [`Builder::in_memory`] can replace the data directory.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kvorum_server::Server;
//!
//! let server = Server::builder().data_dir("/var/lib/app").start().await?;
//! // The ports are open now. This waits until there is a leader, and the member has caught up.
//! server.ready().await?;
//! println!("revision {}, served at {:?}", server.revision(), server.endpoints());
//! server.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Start a cluster, and connect a client
//!
//! A [`Cluster`] runs several members in this process, in memory unless it gets a directory. Keys are read and written through
//! a client: `kvorum-client`, or any client for etcd.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kvorum_client::Client;
//! use kvorum_server::Cluster;
//!
//! let cluster = Cluster::builder().members(3).start().await?;
//! let client = Client::builder().endpoints(cluster.endpoints()).connect().await?;
//! client.put("fruit", "apple").await?;
//! cluster.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Builder`] shows a member whose peers run on other machines. To kill, pause or partition members in a test, use
//! `kvorum-testkit`.
//!
//! # Configure it
//!
//! The settings of a member are methods of [`Builder`], and their types are in [`config`]. [`ClusterBuilder::configure`] sets up
//! each member of a cluster. To accept the flags of `kvorum`, use [`config::read`] and [`Builder::from_options`].
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! use kvorum_server::Server;
//! use kvorum_server::config::ServerUrl;
//!
//! let server = Server::builder()
//!     .data_dir("/var/lib/app")
//!     .listen_client_urls(vec![ServerUrl::http("127.0.0.1", 2379)])
//!     .election_timeout(Duration::from_secs(2))
//!     .quota_backend_bytes(Some(8 << 30))
//!     .start()
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! A member installs nothing for the whole process. It logs to your `tracing` subscriber or to [`Builder::logs_to`], has its own
//! [`Server::metrics`], and leaves the allocator alone without [`Builder::heap`].
//!
//! # Serve your own gRPC services
//!
//! [`Builder::add_service`] serves what tonic generates on the client port, with the same TLS and limits on connections. The
//! service authenticates its callers itself. A panic in it costs one call.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # let (_, greeter) = tonic_health::server::health_reporter();
//! let server = kvorum_server::Server::builder().in_memory().add_service(greeter).start().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Stop it
//!
//! [`Server::stop`] transfers the leadership, and lets open requests finish. Dropping the handle stops the member at once, and
//! blocks until its files are closed. Neither loses an acknowledged write from the data directory.
//!
//! # Errors
//!
//! | call | error | means |
//! |---|---|---|
//! | [`Builder::start`] | [`StartError`] | Nothing of the member runs. |
//! | [`Server::wait`], [`Server::ready`], [`Server::stop`] | [`FatalError`] | The member has stopped, after a failed sync for example. |
//! | [`ClusterBuilder::start`], [`Cluster::wait`] | [`ClusterError`] | One of these, with the member's name. |
//!
//! Your program lives on when a member fails, so watch for that:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = kvorum_server::Server::builder().in_memory().start().await?;
//! match server.wait().await {
//!     Err(error) if error.is_removed() => println!("the cluster has removed this member"),
//!     ended => ended?,
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! All but `fips` and `portable` are on by default. A member with a setting whose feature is off does not start, and the error names both.
//!
//! | feature | for |
//! |---|---|
//! | `backup` | continuous backups to a folder or a bucket |
//! | `cli` | the commands of the executable as functions: `command::run`, `etcdutl::run` |
//! | `gateway`, `console` | the API as JSON; the page for browsers |
//! | `jemalloc` | memory limits and heap settings |
//! | `pprof`, `traces` | profiles; traces for OpenTelemetry |
//! | `srv` | discovery of the initial members in DNS |
//! | `fips` | AWS-LC's module for FIPS 140-3 |
//! | `portable` | tests on Linux of the code for other systems, which need no feature |
//!
//! # Modules
//!
//! For readers of the source: each folder uses only those below it, and its `mod.rs` says which.
//!
//! | folder | holds |
//! |---|---|
//! | `cli` | the executable: serving, each subcommand with its arguments, `etcdutl`; signals and systemd |
//! | `embed` | members inside a program: [`Builder`], [`Server`], [`Cluster`] |
//! | `member` | one member: bootstrap, start, threads, shutdown |
//! | `api` | the requests of clients: gRPC, HTTP, users, the audit log, errors |
//! | `migration` | everything about moving from etcd and back: conversion, live migration, relay, `replace-etcd` |
//! | `doctor` | samples of a member, reports between members, and the findings that follow from them |
//! | `net` | sockets, certificates, connections |
//! | `telemetry` | logs, metrics, traces |
//! | `tasks` | work in the background: auto-compaction, corruption checks, the revision times |
//! | `limits` | memory limits, quota, free disk space, fair admission |
//! | `storage` | a member's directories: locks, mounts, permissions, deletion, and the staging of a restore |
//! | [`config`] | settings, from flags, variables and files |
//! | `platform` | calls and files that differ between Linux and other systems |
//! | `printing` | macros that print, and do not panic at a closed pipe |

#![cfg_attr(
    not(all(
        feature = "backup",
        feature = "cli",
        feature = "console",
        feature = "pprof",
        feature = "srv",
        feature = "traces"
    )),
    allow(dead_code, unused_imports, reason = "a feature that is off leaves its helpers unused")
)]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

#[macro_use]
mod printing;

mod api;
#[cfg(feature = "cli")]
mod cli;
pub mod config;
mod doctor;
mod embed;
mod limits;
mod member;
mod migration;
mod net;
mod platform;
mod storage;
mod tasks;
mod telemetry;

#[cfg(feature = "cli")]
pub use cli::{command, etcdutl};
pub use embed::builder::Builder;
pub use embed::cluster::{Cluster, ClusterBuilder, ClusterError};
#[doc(hidden)]
pub use embed::fuzz;
pub use embed::server::{Server, WitnessStatus};
pub use kvorum_heap::{Heap, Policy as MemoryPolicy, Settings as MemorySettings};
#[doc(hidden)]
pub use kvorum_peer::PeerCuts;
pub use limits::memory::{MemoryError, MemorySettingsError, SettingsFileError};
pub use member::error::{FatalError, StartError};
pub use member::join::JoinError;
pub use tasks::corruption::CorruptionStats;
pub use telemetry::metrics::MetricsError;
