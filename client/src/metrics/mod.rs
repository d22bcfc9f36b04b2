//! A server's metrics, read from its page `/metrics`. For kvorum's own programs.
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), String> {
//! use kvorum_client::metrics::{Buckets, fetch};
//!
//! let page = fetch(&client, "127.0.0.1:2379").await?;
//! println!("{:?}", page.sums_by("grpc_server_started_total", &[], "grpc_method"));
//! let syncs = page.buckets("etcd_disk_wal_fsync_duration_seconds", &[]);
//! println!("{:?}", syncs.quantile_since(&Buckets::default(), 0.99));
//! # Ok(())
//! # }
//! ```

mod fetch;
mod page;

pub use fetch::fetch;
pub use page::{Buckets, Page};
