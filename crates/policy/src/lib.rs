//! Internal to kvorum: everything that it decides by itself, as functions of facts and time.
//! This crate must never read a clock, a socket or a file: the server and the simulation gather the facts, and act.
//!
//! ```text
//!  member or simulation --facts, time--> policy --action, reason--> member or simulation
//! ```
//!
//! So a decision is read on one page, is tested by a table, and meets every fault of the simulation.
//!
//! | module | decides | carried out in |
//! |---|---|---|
//! | [`leadership`] | who leads, after a failure or by a handover | `consensus/src/elections` |
//! | [`lifecycle`] | whether a member may start and vote, and under which id | `consensus/src/member/start`, `consensus/src/member/admission` |
//! | [`membership`] | who joins, votes, is replaced or removed | `consensus/src/membership` |
//! | [`witness`] | when a leader holds the witness | `consensus/src/membership/witness` |
//! | [`catch_up`] | how far a member is with its snapshot, and when it will be done | `consensus/src/snapshots` |
//! | [`compaction`] | which history is dropped | `server/src/tasks` |
//! | [`hashes`] | whose data is right when members differ | `server/src/tasks`, `server/src/doctor` |
//! | [`migration`] | whether this cluster or an etcd accepts writes | `server/src/migration/live` |
//! | [`doctor`] | what is wrong, and how an operator repairs it | `kvorumctl doctor`, the console |
//!
//! # Rules
//!
//! - A step that cannot be taken back rests on a verified fact, such as a committed entry or a quorum's answer.
//! - The last copy of an acknowledged write is never discarded without the operator.
//! - If it cannot be sure, a member waits and says why.
//!
//! # Not decided here
//!
//! Three decisions stay with the data structures that they walk: which backups expire (`backup/src/retention.rs`), which are
//! restored (`backup/src/plan.rs`), and when a lease ends (`lease/src/lib.rs`). The schedules of scrubs and erasures (`server/src/tasks`)
//! and the alarm of the quota (`server/src/limits/space.rs`) change no key and no history, and are the server's.

pub mod catch_up;
pub mod compaction;
pub mod doctor;
pub mod hashes;
pub mod leadership;
pub mod lifecycle;
pub mod membership;
pub mod migration;
mod quorum;
pub mod witness;
