//! Decides when the leader drops history that nobody has asked it to drop: [periodically](periodic), and
//! [near the quota](near_quota).
//!
//! A compaction cannot be taken back, so the age of a revision is measured on a monotonic clock. Every member measures it, so
//! that a new leader knows it too.

pub mod near_quota;
pub mod periodic;
