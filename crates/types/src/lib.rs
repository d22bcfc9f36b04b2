//! Basic types shared by all crates: ids, revisions, key ranges, log positions, sums of usage, a cursor that never reads
//! past the end of its bytes, and a parser for the durations of flags.
//!
//! This crate must never hold policy: no limits, no defaults, no input or output, no time.

mod cursor;
mod go_duration;
mod id;
mod position;
mod range;
mod revision;
mod usage;

pub use cursor::{ByteCursor, UnexpectedEnd};
pub use go_duration::{BadDuration, parse_go_duration};
pub use id::{ClusterId, Incarnation, LeaseId, MemberId};
pub use position::Position;
pub use range::{KeyRange, RangeEnd, key_after};
pub use revision::{REVISION_BYTES, Revision};
pub use usage::{NamedUsage, Usage, UsageCounter, UsageSummary};
