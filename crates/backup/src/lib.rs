//! Continuous backups in a **location**: a folder or a bucket. It must never hold up a write, nor delete what a kept
//! state needs.
//!
//! ```text
//!  full ----changes----changes----merged------changes--     one line for each cluster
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
//! | `name`, `line`, `lineage` | names; the objects of one cluster; clusters that were restored from each other |
//! | `part`, `keys`, `changes` | the bytes of an object: frames, encryption, changes |
//! | `upload`, `maintenance`, `retention` | writing, merging and deleting |
//! | `fetch` | reading a state |
//!
//! Every call blocks, and must not be made on a thread of an async runtime.

mod changes;
mod error;
mod fetch;
mod keys;
mod line;
mod lineage;
mod location;
mod maintenance;
mod name;
mod part;
mod retention;
#[cfg(feature = "stores")]
mod stores;
mod upload;

pub use error::Error;
pub use fetch::{Fetched, Selection, fetch, fetch_span};
pub use keys::{Identities, Recipients};
pub use line::{Line, Span, Target};
pub use lineage::{Choice, Lines};
pub use location::{Location, Store, Upload};
pub use name::{LineId, Object, Point, Stamp, utc};
pub use retention::Retention;
#[cfg(feature = "stores")]
pub use stores::{Access, Executor};
pub use upload::{Event, Source, Uploader};
