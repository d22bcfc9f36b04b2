//! A client for etcd's v3 API, with failover between endpoints, deadlines, the retry rules of etcd's own client, and
//! typed errors.
//!
//! This crate must never know how a server works: of kvorum it sees `proto`, which is the API, `tls` and `types`.
//!
//! ```no_run
//! # async fn example() -> Result<(), kvorum_client::Error> {
//! use kvorum_client::Client;
//!
//! let client = Client::builder().endpoints(["127.0.0.1:2379", "127.0.0.1:22379"]).connect().await?;
//! client.put("fruit", "apple").await?;
//! let found = client.get("fruit").await?;
//! assert_eq!(found.unwrap().value, "apple");
//! # Ok(())
//! # }
//! ```
//!
//! Create one [`Client`] for a cluster, and clone it for each task: clones share their connections. It needs a tokio runtime.
//!
//! # Revisions and transactions
//!
//! Keys and values are bytes. Each write gives the whole store a new **revision**, and a key remembers the revision of its
//! last change. To change a key only if nobody else has, compare that revision in a transaction:
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::txn;
//!
//! // A key that does not exist is at revision 0.
//! let revision = client.get("fruit").await?.map_or(0, |kv| kv.mod_revision);
//! let unchanged = txn::key("fruit").is_at_revision(revision);
//! let answer = txn::when(unchanged).then(txn::put("fruit", "pear")).commit(&client).await?;
//! if !answer.succeeded {
//!     println!("another client wrote first");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Watches
//!
//! A watch delivers changes in the order of their revisions. Read first, and watch from the next revision: then no change
//! is missed, and none is seen twice.
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::{WatchOptions, prefix_request};
//!
//! let current = client.range(prefix_request("services/")).await?;
//! let next = current.header.unwrap_or_default().revision + 1;
//! let mut watch = client.watch("services/", WatchOptions::new().prefix().start_revision(next));
//! while let Some(update) = watch.next().await {
//!     println!("{:?}", update?.events);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Leases
//!
//! A key that is attached to a lease is deleted when the lease expires. A [`Session`](concurrency::Session) renews its lease
//! in the background, so this key disappears about ten seconds after the program dies:
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::concurrency::{Session, SessionOptions};
//! use kvorum_client::txn;
//!
//! let session = Session::open(&client, SessionOptions::new().ttl(10)).await?;
//! client.put_with(txn::put("services/web-1", "up").lease(session.lease()).into()).await?;
//! println!("the lease is lost: {}", session.done().await);
//! # Ok(())
//! # }
//! ```
//!
//! # Contents
//!
//! | task | with |
//! |---|---|
//! | configure a client | [`Client::builder`], or [`Config`] with [`Client::new`] |
//! | read and write | [`Client::get`], [`Client::put`], [`Client::range`], [`Client::pages`], [`Client::range_stream`] |
//! | change several keys at once | [`txn`]; [`concurrency::transaction`] if values depend on each other |
//! | read keys as they were at a time | [`Client::get_at`], [`Client::revision_at`], [`Client::history`] |
//! | store Rust values | [`Typed`], with JSON or protobuf |
//! | keep names of programs apart | [`Client::with_namespace`] |
//! | never read an older state than before | [`Client::with_ordered_reads`] |
//! | follow changes | [`watch`]; [`informer`] for a local copy that stays current |
//! | work on keys that changed, with retries | [`work_queue`] |
//! | lock, elect a leader | [`concurrency`] |
//! | copy keys to another cluster | [`mirror`] |
//! | pass on the requests of other clients | [`Client::call_encoded`], [`Client::on_behalf_of`] |
//!
//! # Cargo features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `tls` | on | `https` and `unixs` endpoints, which are refused without it; needs a C compiler |
//! | `transport` | on | tonic's own channel and server for the services in [`api`] and [`admin`]; [`Client`] does not use them |
//! | `json` | off | the codec `typed::Json` |
//! | `fips` | off | `tls` with AWS-LC's module for FIPS 140-3 |
//!
//! A program that only uses [`Client`] sets `default-features = false`, and adds `tls` if it needs it.
//!
//! # For users of the crate `etcd-client`
//!
//! | there | here |
//! |---|---|
//! | `Client::connect(["a:2379"], None)` | `Client::builder().endpoint("a:2379").connect()` |
//! | calls take `&mut self` | calls take `&self`: all tasks can share one client |
//! | `put("k", "v", None)` | `put("k", "v")` |
//! | `put("k", "v", Some(PutOptions::new().with_lease(7)))` | `put_with(txn::put("k", "v").lease(7).into())` |
//! | `get("k", None)`, and `kvs()` of its answer | `get("k")`, an [`Option`] |
//! | `get("k/", Some(GetOptions::new().with_prefix()))` | `range(txn::get("k/").prefix().into())` |
//! | `delete("k/", Some(DeleteOptions::new().with_prefix()))` | `delete_range(txn::delete("k/").prefix().into())` |
//! | `Txn::new().when([...]).and_then([...]).or_else([...])` | `when(...).and(...).then(...).otherwise(...)` |
//! | a watch ends with its connection | a watch continues at the next server, and misses nothing |
//! | `lease_keep_alive`, and a task that sends | [`Client::keep_alive`], or a [`Session`](concurrency::Session) |
//! | `lock`, `campaign`: the server waits | [`concurrency`]: the client waits, and survives the loss of a server |
//!
//! # TLS
//!
//! ```no_run
//! # fn example() -> Result<(), kvorum_client::Error> {
//! use kvorum_client::{Client, Config, TlsConfig};
//!
//! let tls = TlsConfig {
//!     ca_file: Some("ca.pem".into()),
//!     certificate: Some(("client.pem".into(), "client-key.pem".into())),
//!     ..TlsConfig::default()
//! };
//! let client = Client::with_tls(Config::new(["https://db-1:2379", "https://db-2:2379"]), tls)?;
//! # Ok(())
//! # }
//! ```
//!
//! # Users
//!
//! With [`Config::credentials`] a client logs in at its first call, and again whenever servers refuse its token: after
//! it has expired, after a change of the password, or after servers were restarted. Watches, leases and transfers
//! continue with the new token. [`Client::with_token`] is for tokens that another program issues.
//!
//! ```no_run
//! # async fn example(root: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::{Access, Permission};
//!
//! root.role_add("reports").await?;
//! root.role_grant_permission("reports", Permission::prefix(Access::Read, "sales/")).await?;
//! root.user_add("ada", "a long password").await?;
//! root.user_grant_role("ada", "reports").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Retries and deadlines
//!
//! 1. A call takes a connection to the next reachable endpoint, round-robin. While no endpoint is reachable, the call
//!    waits: a request that was never sent cannot have changed anything.
//! 2. If the server returns an error, [`retry`] decides by etcd's rules whether to send the request again. A read is
//!    sent again if the server was unavailable. A write is not, since it may have been applied.
//! 3. The whole call, including its retries, fails with [`Error::DeadlineExceeded`] at its deadline
//!    ([`Config::request_timeout`], or [`Client::with_timeout`] for some calls).
//!
//! A watch has no deadline, and continues across lost connections and failed members: see [`watch`]. So do leases that
//! are kept alive ([`lease`]), and the sessions, locks and elections built on them ([`concurrency`]).

mod backup;
mod builder;
mod channel;
mod client;
mod cluster;
pub mod concurrency;
mod config;
mod connections;
mod diagnostics;
mod error;
mod history;
#[doc(hidden)]
pub mod http1;
pub mod informer;
mod kv;
pub mod lease;
mod mailbox;
mod maintenance;
#[doc(hidden)]
pub mod metrics;
pub mod mirror;
mod namespace;
mod ordering;
mod pages;
mod peer_url;
#[doc(hidden)]
pub mod platform;
mod preface;
mod privileges;
mod range;
pub mod retry;
mod roles;
#[doc(hidden)]
pub mod secrets;
mod snapshot;
mod snapshot_base;
mod space;
mod streaming;
#[cfg(feature = "times")]
#[doc(hidden)]
pub mod times;
mod tls;
pub mod txn;
pub mod typed;
mod users;
pub mod watch;
pub mod work_queue;

pub use builder::ClientBuilder;
#[doc(hidden)]
pub use channel::JoinedWrites;
pub use client::Client;
pub use config::{Config, Credentials};
pub use error::Error;
pub use history::{Change, History};
pub use informer::Informer;
pub use kv::{RangeStream, prefix_request};
pub use kvorum_proto::admin;
pub use kvorum_proto::api;
pub use kvorum_proto::errors::EtcdError;
pub use lease::KeepAlive;
pub use pages::Pages;
pub use privileges::Privilege;
pub use range::{EVERY_KEY_AFTER, prefix_end};
pub use roles::{Access, Permission};
pub use snapshot::{Snapshot, SnapshotChunk};
pub use snapshot_base::{SnapshotBase, SnapshotBaseError, SnapshotFormat};
pub use tls::TlsConfig;
pub use typed::Typed;
pub use watch::{UpdateKind, Watch, WatchOptions, WatchUpdate};
