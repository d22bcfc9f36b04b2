//! The usage of the prefixes that have a quota.
//!
//! The usage is not stored: each member counts it in its index at a start, and then
//! follows each transaction and compaction. So it depends on the log alone, and all members refuse the same writes.
//!
//! | limit | refuses a transaction that ends above it and |
//! |---|---|
//! | keys, live bytes | makes the number larger |
//! | bytes of history | puts a key with the prefix |
//!
//! Counting a prefix with millions of keys would hold up all writes. So its proposer first sends one `prepare` for every
//! [`STEP_ITEMS`](crate::quota::STEP_ITEMS) keys and changes. Setting the quota counts what is left, so no outcome depends on these steps.

mod count;
mod counts;
mod history_bytes;

pub(crate) use counts::QuotaCounts;
