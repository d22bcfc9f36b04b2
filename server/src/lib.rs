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
//! | about | modules |
//! |---|---|
//! | the executable and its subcommands | `command`, `dev`, `drill`, `snapshot_tool`, `wal_tool`, `etcdutl` |
//! | flags, variables and configuration files | `config` |
//! | a member: description, start, shutdown | `builder`, `assembly`, `running`, `server` |
//! | who the member is, and who its peers are | `identity`, `joining`, `srv`, `founding`, `attributes` |
//! | ports and connections | `sockets`, `ports`, `listen`, `certificates` |
//! | requests: gRPC, HTTP, users, the audit log | `grpc`, `http`, `auth`, `errors`, `audit` |
//! | work in the background | `compactor`, `corruption`, `space`, `memory` |
//! | what it reports | `logging`, `metrics`, `traces`, `progress`, `systemd` |
//! | the data of an etcd, and moves from and to one | `etcd_data`, `follow` |
//! | members inside other programs | `cluster`, `embedding` |

pub mod command;
pub mod config;
pub mod etcdutl;

mod assembly;
mod attributes;
mod audit;
mod auth;
mod builder;
mod busy_poll;
mod certificates;
mod cluster;
mod compaction_hashes;
mod compactor;
mod corruption;
mod dev;
mod dirs;
mod drill;
mod embedding;
mod errors;
mod etcd_data;
mod failure;
mod follow;
mod founding;
mod grpc;
mod http;
mod identity;
mod joining;
mod limits;
mod listen;
mod logging;
mod memory;
mod metrics;
mod parts;
mod ports;
mod printable;
mod process;
mod progress;
mod relay;
mod running;
mod server;
mod serving;
mod slow;
mod snapshot_tool;
mod sockets;
mod space;
mod srv;
mod systemd;
mod threads;
mod traces;
mod unix_time;
pub mod version;
mod wal_tool;

#[doc(hidden)]
pub mod hostile;

pub use builder::Builder;
pub use cluster::{Cluster, ClusterBuilder, ClusterError};
pub use corruption::CorruptionFigures;
pub use failure::{FatalError, StartError};
pub use joining::JoinError;
pub use kvorum_disk::Disk;
pub use kvorum_heap::{Heap, Policy as MemoryPolicy, Settings as MemorySettings};
pub use kvorum_machine::BackendKind;
pub use kvorum_mvcc::Options as StoreOptions;
use kvorum_peer as peer;
#[doc(hidden)]
pub use kvorum_peer::PeerCuts;
pub use kvorum_peer::{CoreMember, PeerRx, PeerTransport, PeerTx};
use kvorum_peer::{clock, socket};
pub use kvorum_wal::Options as WalOptions;
pub use memory::{MemoryError, RulesError, SettingsFileError};
pub use metrics::MetricsError;
pub use server::Server;
