//! Internal to kvorum: continuous backups in a **location**, which is a folder or a bucket. It must never hold up a write,
//! delete what a kept state needs, or return another state than the one that was asked for.
//!
//! ```text
//!  full ----changes----changes----merged------changes--     one timeline for each cluster
//!                         full                  full
//! ```
//!
//! The leader uploads the changes of every few seconds, and now and then a full backup at the end of one of them. A state
//! is a full backup and the changes after it, up to any revision. Objects are immutable. Their names say all that a listing,
//! a choice or a deletion needs, so these need no key. `docs/formats/location.md` has the format.
//!
//! | module | job |
//! |---|---|
//! | `location`, `stores` | the blocking interface of a store; folders, buckets and their credentials |
//! | `name`, `note`, `timeline`, `lineage` | names; the objects of one cluster; clusters that were restored from each other |
//! | `part`, `keys`, `changes` | the bytes of an object: frames, encryption, changes |
//! | `upload`, `retention`, `scrub`, `prune` | writing, merging, reading back and deleting |
//! | `health`, `sharing`, `hold` | the decisions of every member: is it backed up, does it see the location, what does it keep |
//! | `plan`, `fetch`, `automatic` | choosing and reading a state |
//!
//! Only `stores` has a clock, a thread or a socket, so all else runs in the simulation. Every call that takes a location
//! blocks, and must not be made on a thread of an async runtime.

mod automatic;
mod changes;
mod error;
mod fetch;
mod health;
mod hold;
mod keys;
mod lineage;
mod location;
mod name;
mod note;
mod part;
mod plan;
mod prune;
mod retention;
mod scrub;
mod sharing;
#[cfg(feature = "stores")]
mod stores;
mod timeline;
mod upload;

pub use automatic::{AutomaticRestore, BUMP_REVISION};
pub use error::Error;
pub use fetch::{Fetched, Progress, Selection, fetch, fetch_span};
pub use health::Health;
pub use hold::{FreeSpace, Hold, Holding};
pub use keys::{Identities, Recipients};
pub use lineage::{Choice, Timelines};
pub use location::{Location, Store, Upload};
pub use name::{Dated, Object, Point, Stamp, TimelineId, utc};
pub use plan::Target;
pub use prune::Pruning;
pub use retention::Retention;
pub use sharing::{Landmark, Sharing};
#[cfg(feature = "stores")]
pub use stores::{Access, Executor, open_witness};
pub use timeline::{Span, Timeline};
pub use upload::{Done, Event, Job, Saved, Source, UploadOptions, Uploader};
