//! Work queue: keys that need attention, each at most once, with retries and a limited rate.
//!
//! ```no_run
//! # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
//! use kvorum_client::Informer;
//! use kvorum_client::work_queue::{WorkQueue, WorkQueueOptions};
//!
//! let orders = Informer::new(&client, "orders/");
//! let queue = WorkQueue::new(WorkQueueOptions::new().per_second(100.0));
//! orders.feed(&queue);
//! while let Some(work) = queue.next().await {
//!     // The copy has the latest state of the key, whatever has happened to it.
//!     match deliver(orders.get(work.key())).await {
//!         Ok(()) => work.done(),
//!         Err(_) => {
//!             work.retry();
//!         }
//!     }
//! }
//! # Ok(())
//! # }
//! # type Order = std::sync::Arc<kvorum_client::api::mvccpb::KeyValue>;
//! # async fn deliver(_: Option<Order>) -> Result<(), ()> { Ok(()) }
//! ```
//!
//! # Guarantees
//!
//! - A key that is added while it waits keeps its position, once. One that is added while a worker has it comes again
//!   afterwards. So no two workers ever have the same key, and no change is missed.
//! - A key is given out until a worker says [`WorkItem::done`]. After [`WorkItem::retry`], and if the worker drops it or
//!   panics, it comes again after a pause that doubles with each failure.
//! - The queue holds a limited number of keys ([`WorkQueueOptions::keys`]). At the limit [`WorkQueue::add`] waits, and
//!   [`WorkQueue::try_add`] refuses.
//!
//! The queue is in the memory of this program. To share work between programs, keep it in keys and let workers claim
//! them in a transaction, as `client/examples/work_queue.rs` does.

mod queue;
mod schedule;

pub use queue::{NotAdded, WorkItem, WorkQueue};
pub use schedule::WorkQueueOptions;
