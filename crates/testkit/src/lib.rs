//! Clusters for tests: starts real members in the test's own process, breaks them in the ways in which machines,
//! networks and disks break, and starts them again.
//!
//! This crate must never be a dependency of anything but tests.
//!
//! ```no_run
//! # async fn a_value_outlives_its_leader() {
//! let mut cluster = kvorum_testkit::Cluster::of(3).in_memory().start().await;
//! let client = cluster.client();
//! client.put("greeting", "hello").await.unwrap();
//! let leader = cluster.wait_leader().await;
//! cluster.kill(leader);
//! assert_eq!(client.get("greeting").await.unwrap().unwrap().value, "hello");
//! # }
//! ```
//!
//! Add the crate to `[dev-dependencies]`, and write such code in a `#[tokio::test]`. Members are numbered from 0.
//! [`Cluster::client`] reaches all of them, and [`Cluster::client_of`] only one. The program under test can connect to
//! [`Cluster::client_urls`] with any client for etcd.
//!
//! # Cause a fault, and wait for its effect
//!
//! A fault begins at once, but the cluster needs time to react. Do not sleep: [`eventually`] repeats a check until it passes.
//!
//! ```no_run
//! # async fn the_majority_takes_writes() {
//! use kvorum_testkit::{Cluster, eventually};
//!
//! let mut cluster = Cluster::of(3).in_memory().dump_on_failure().start().await;
//! let isolated = cluster.isolate_leader().await;
//! let majority = cluster.client_of((isolated + 1) % 3);
//! eventually("a write without the old leader", async || majority.put("a", "1").await).await;
//! cluster.heal();
//! # }
//! ```
//!
//! # Skip time
//!
//! Leases run on a clock that the test can move forward:
//!
//! ```no_run
//! # async fn a_key_ends_with_its_lease(cluster: kvorum_testkit::Cluster) {
//! use kvorum_testkit::client::txn;
//!
//! let client = cluster.client();
//! let lease = client.lease_grant(3600, 0).await.unwrap().id;
//! client.put_with(txn::put("owner", "ada").lease(lease).into()).await.unwrap();
//! cluster.advance(std::time::Duration::from_secs(3700)).await;
//! assert_eq!(client.get("owner").await.unwrap(), None);
//! # }
//! ```
//!
//! # Contents
//!
//! | to | there is |
//! |---|---|
//! | end members | [`kill`](Cluster::kill), [`stop`](Cluster::stop), [`restart`](Cluster::restart) |
//! | make them hang | [`pause`](Cluster::pause), [`resume`](Cluster::resume) |
//! | divide the network | [`partition`](Cluster::partition), [`isolate_leader`](Cluster::isolate_leader), [`heal`](Cluster::heal) |
//! | spoil a disk | [`slow_disk`](Cluster::slow_disk), [`fail_next_sync`](Cluster::fail_next_sync) |
//! | let leases expire without waiting | [`advance`](Cluster::advance) |
//! | wait for the cluster | [`wait_leader`](Cluster::wait_leader), [`wait_synced`](Cluster::wait_synced), [`wait_ready`](Cluster::wait_ready), [`wait_stopped`](Cluster::wait_stopped) |
//! | wait for anything else | [`eventually`] |
//! | see why a test failed | [`dump_on_failure`](ClusterBuilder::dump_on_failure) |
//!
//! - Tests may run in parallel, in one process or in several: each cluster has ports of its own for as long as it lives.
//! - Nothing of a cluster is left when it is dropped.
//! - Every function here panics when it cannot do its job, as tests do. Waits end after a minute.

mod calls;
mod clock;
mod cluster;
mod disk;
mod faults;
mod member;
mod membership;
mod ports;
mod progress;
mod rig;
mod wait;
#[cfg(all(test, not(feature = "gateway")))]
mod without_features;

pub use cluster::{Cluster, ClusterBuilder};
pub use wait::eventually;

/// The client library, whose [`Client`](kvorum_client::Client) a cluster gives out.
pub use kvorum_client as client;
/// The server library, whose [`Builder`](kvorum_server::Builder) sets up the members.
pub use kvorum_server as server;

/// The parts on which kvorum's own tests build, in the package `kvorum-tests`. They and the hidden methods of [`Cluster`] and
/// [`ClusterBuilder`] reach the kit's private state, and may change at any time.
#[doc(hidden)]
pub mod hooks {
    pub use crate::calls::{bounded, connect, retried};
    pub use crate::clock::LeapingClock;
    pub use crate::member::{Member, Running};
    pub use crate::ports::Port;
    pub use crate::rig::{MemberProcess, Rig};
    pub use crate::wait::WAIT_MAX;
}
