//! Which timeline of a location is current, and which one a restore takes.
//!
//! A **timeline** is one unbroken history of one cluster. A restore, a force or reverted disks begin a new timeline, which
//! names its parent. The location has one **record**: the current timeline, and where each other timeline had ended when the
//! record was made.
//!
//! ```text
//!  a1 ------------|                  ended
//!            \
//!  b2         +-----------|          ended
//!                    \     \
//!  c3                 \     +------------>     current
//!  d4                  +--------->             missing from the record: the location is ambiguous
//! ```
//!
//! The first timeline is current. Three events change the record: an automatic restore, a restore with `--as-successor`, and
//! `kvorum snapshot set-current`. The location is **ambiguous** if another timeline is missing from the record, or has grown
//! since. That needs no clock. A restore takes the current timeline unless the location is ambiguous.
//!
//! | module | job |
//! |---|---|
//! | `record`, `stored` | the record; its objects in the location |
//! | `timelines` | the listing of a location, and the family tree of its timelines |
//! | `succession` | compares the record with a listing, finds conflicts, and makes the next record |
//! | `legacy` | derives the record of a location that versions 0.3.0 and 0.4.0 have written |
//! | `choice` | the one decision about what to restore |
//! | `search` | finds the timeline that holds an earlier time or revision |

mod choice;
mod legacy;
mod record;
mod search;
mod stored;
mod succession;
pub(crate) mod timelines;

pub use self::choice::{Choice, Chosen, RestoreFlags};
pub(crate) use self::record::Start;
pub use self::record::{Current, Record};
pub(crate) use self::stored::Stored;
pub use self::succession::Conflict;
pub use self::timelines::Timelines;
