//! A kvorum member as a process or inside another: sockets, configuration, the services clients and peers talk to,
//! threads, start and shutdown.
//!
//! This crate must never decide anything about data: what a request means is the state machine's, what is acknowledged
//! is the consensus crate's.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let server = kvorum_server::Server::builder().data_dir("/var/lib/kvorum").start().await?;
//! println!("serving clients on {:?}", server.endpoints());
//! server.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Modules
//!
//! Each folder uses only those below it in this table, and its `mod.rs` says which.
//!
//! | folder | holds |
//! |---|---|
//! | `cli` | the executable: serving, `dev`, `snapshot`, `wal`, `etcdutl`; signals and systemd |
//! | `migration` | moves from etcd and back, offline or live |
//! | `embed` | members inside a program: [`Builder`], [`Server`], [`Cluster`] |
//! | `member` | one member: bootstrap, start, threads, shutdown |
//! | `api` | the requests of clients: gRPC, HTTP, users, the audit log, errors |
//! | `doctor` | samples of a member, reports between members, and the findings that follow from them |
//! | `net` | sockets, certificates, connections |
//! | `telemetry` | logs, metrics, traces |
//! | `tasks` | work in the background: auto-compaction, corruption checks, the timeline |
//! | `limits` | memory limits, quota, free disk space, fair admission |
//! | [`config`] | settings, from flags, variables and files |
//! | `printing` | macros that print, and do not panic at a closed pipe |
//!
//! # Features
//!
//! All but `fips` are on by default: `backup`, `cli`, `console`, `gateway`, `jemalloc`, `pprof`, `srv` and `traces`. A member
//! with a setting whose feature is off does not start, and the error names both.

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
#[cfg(feature = "cli")]
mod migration;
mod net;
mod tasks;
mod telemetry;

#[cfg(feature = "cli")]
pub use cli::{command, etcdutl};
pub use config::{BackendKind, version};
pub use embed::builder::Builder;
pub use embed::cluster::{Cluster, ClusterBuilder, ClusterError};
#[doc(hidden)]
pub use embed::fuzz as hostile;
pub use embed::server::Server;
pub use kvorum_disk::Disk;
pub use kvorum_heap::{Heap, Policy as MemoryPolicy, Settings as MemorySettings};
pub use kvorum_mvcc::Options as StoreOptions;
#[doc(hidden)]
pub use kvorum_peer::PeerCuts;
pub use kvorum_peer::{CoreMember, PeerRx, PeerTransport, PeerTx};
pub use kvorum_wal::Options as WalOptions;
pub use limits::memory::{MemoryError, RulesError, SettingsFileError};
pub use member::error::{FatalError, StartError};
pub use member::join::JoinError;
pub use tasks::corruption::CorruptionStats;
pub use telemetry::metrics::MetricsError;

/// The former name of [`CorruptionStats`].
#[deprecated(since = "0.4.0", note = "use `CorruptionStats`")]
pub type CorruptionFigures = CorruptionStats;
