//! Informer: a local copy of a range that stays current, shared by any number of readers and handlers.
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::informer::{Event, Informer};
//!
//! let services = Informer::new(&client, "services/");
//! services.add_handler(|event| match event {
//!     Event::Listed(list) => println!("{} services at first", list.kvs.len()),
//!     Event::Put { kv, previous: None } => println!("{:?} is new", kv.key),
//!     Event::Put { kv, .. } => println!("{:?} has changed", kv.key),
//!     Event::Deleted { kv, .. } => println!("{:?} is gone", kv.key),
//!     _ => {}
//! })?;
//! services.synced().await;
//! let address = services.get("services/search").map(|kv| kv.value.clone());
//! # Ok(())
//! # }
//! ```
//!
//! # Model
//!
//! ```text
//!  servers ==list, then watch==> copy of the range + log of recent events
//!                                   |          |          |
//!                                  get()   handler 1   handler 2    each reads the log at its own speed
//! ```
//!
//! One task lists the range once and then watches it. After a lost connection the watch resumes where it was. If the
//! events since then were compacted, the task lists the range again, and the log gets the differences. If the servers
//! refuse (a missing permission, a wrong password), the task tries again, with pauses of at most ten seconds;
//! [`Informer::last_error`] says why.
//!
//! # Guarantees
//!
//! A handler, or a [`Subscription`], gets the whole list first ([`Event::Listed`]), as of one revision, and then every
//! later event once, in order. That holds no matter when it was added, and across lost connections. Two things it may
//! notice:
//!
//! - If it falls behind by more than the log holds ([`InformerOptions::log_events`], [`InformerOptions::log_bytes`]), it
//!   gets a new `Listed`, which replaces all it knew, and continues from there.
//! - Of changes that the servers compacted before the informer saw them, only the result is reported: a `Put` with the latest
//!   value, or a `Deleted`.
//!
//! Each handler runs on a thread of its own. So it may block, and costs nobody else anything but the memory of the log,
//! which is bounded. If it panics, the panic is printed as usual, [`Registration::last_panic`] keeps it, and the handler
//! continues with the next event.
//!
//! # Work per key
//!
//! Where only the latest state of a key matters, feed a [`WorkQueue`](crate::work_queue::WorkQueue) with
//! [`Informer::feed`]: it merges the changes of a key, retries failures, and limits the rate.

mod follow;
mod handle;
mod handler;
mod store;
mod subscription;

pub use handle::Informer;
pub use handler::Registration;
pub use store::{Event, InformerOptions, Listing};
pub use subscription::Subscription;
