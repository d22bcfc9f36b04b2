//! Internal to kvorum: delivers events to watchers, with range index, catch-up, batching and progress notifications. This
//! crate must never own a socket, a thread or a clock, and must never delay a write.
//!
//! # Model
//!
//! A [`Hub`] follows a store and sends each change to the watchers of its key. A [`Stream`] belongs to one client:
//! requests go in, replies come out of its queue. All work is done by [`Hub::step`], which the caller runs whenever the
//! hub's wake callback is called.
//!
//! ```text
//!   store: publish --wake--+                +--> queue of stream 1 --wake--> drain --> client
//!                          v                |
//!   streams: request --> step: changes --> ranges that hold them --> one chunk for all watchers of the same range
//!                          ^                |
//!   client reads: drain ---+                +--> queue of stream 2 ...
//! ```
//!
//! The hub's revision is the newest one whose changes it has sent to synced watchers. A watcher is in one of six
//! states:
//!
//! | state | receives | leaves the state when |
//! |---|---|---|
//! | synced | new changes as the hub reads them | its client does not read: blocked |
//! | catching up | past changes from its next revision on, in turns with others | it reaches the hub's revision: synced |
//! | listing | the keys at one revision, page by page (not in etcd) | all keys are sent: synced or catching up |
//! | blocked | nothing, and nothing is read for it | its client has read half of the queue: catching up or listing |
//! | deferred | nothing: other watchers have taken the memory for large revisions | it is its turn: catching up |
//! | parked | nothing: it needs a corrupt record | a pause has passed: it tries again, and is cancelled if the record is lost |
//!
//! # Worked example
//!
//! The store is at revision 7, and the hub's revision is 6. A client creates a watcher with start revision 0.
//!
//! 1. The step replies `created` with revision 7, the newest published one. The watcher will receive everything from 8
//!    on.
//! 2. The hub's next run of changes is 7 to 9. The watcher is synced already and receives exactly 8 and 9.
//! 3. The client stops reading. At revision 40 the queue is full: the watcher is blocked, with next revision 40.
//! 4. The client reads again. The watcher catches up from 40 to the hub's revision, and is synced again.
//!
//! # Invariants
//!
//! - A watcher's queued events are all that it wants, each once and in order. The events of a revision are in one
//!   response, and no other reply comes between the fragments of a response.
//! - The hub's revision never decreases, not even when a snapshot is installed, and neither does any watcher's
//!   revision.
//! - A progress reply is sent only when all the watchers it covers are synced. It carries the hub's revision and is
//!   queued after their events.
//! - A synced watcher is not cancelled when a compaction overtakes the hub: see [`kvorum_mvcc::Follower`]. Nor is it when a
//!   large revision sets it back, as long as its client reads: see `hub_state/retention.rs`.
//! - A watcher that is catching up never waits for the whole scan of one that is further behind: see `backlog.rs`.
//! - A stream's queue holds at most `queue_bytes_max` plus one response, and in addition short replies to cancel
//!   requests, at most one per watcher. Cancel requests take effect at once, even if the client does not read. Of a large
//!   revision, the stream's watchers collect at most as much again.
//! - All watchers together collect at most `collected_bytes_max` plus one response, and none that waits holds any of that: see
//!   `hub_state/budget.rs`.
//! - The length of a step is limited by [`Options`], however large a revision is: see `hub_state/large_revisions.rs`.
//!
//! # Not done here
//!
//! The server handles permissions, the cluster's fields in response headers, and streams that require a leader.

mod hub;
mod options;
mod reply;
mod stream;

mod backlog;
mod channel;
mod encoder;
mod hub_shared;
mod hub_state;
mod inbox;
mod queue;
mod ranges;
mod run;
mod slab;
mod watcher;

pub use channel::{Ended, Held, Meter, Wake};
pub use hub::Hub;
pub use hub_shared::HubStats;
pub use hub_state::{RepairCheck, Step};
pub use inbox::{Create, Filters};
pub use options::Options;
pub use reply::{Events, Reply};
pub use stream::{Stream, TooManyStreams};
