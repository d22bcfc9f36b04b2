//! Internal to kvorum: basic types shared by all crates, such as ids, revisions, key ranges, log positions, sums of usage,
//! a cursor that never reads past the end of its bytes, parsers for the durations, sizes and URLs of flags,
//! formatters for sizes and tables, and a decoder for text files.
//!
//! This crate must never hold policy: no limits, no defaults, no input or output, no time.

mod cursor;
mod duration;
mod id;
mod position;
mod range;
mod size;
mod table;
mod text;
mod url;
mod usage;

pub use cursor::{ByteCursor, UnexpectedEnd};
pub use duration::{BadDuration, parse_duration};
pub use id::{ClusterId, Incarnation, LeaseId, MemberId};
pub use position::{Position, REVISION_BYTES, Revision};
pub use range::{KeyRange, RangeEnd, key_after};
pub use size::{BadSize, format_size, format_size_with_tenths, parse_size};
pub use table::format_table;
pub use text::{BadEncoding, decode_commented_text, decode_text};
pub use url::{Address, Scheme, ServerUrl, UrlError, without_scheme};
pub use usage::{NamedUsage, Usage, UsageCounter, UsageSummary};
