//! The life cycle of a member: may this process, with this directory, take part in this cluster, and under which id?
//!
//! Raft assumes that a member never forgets a vote or an entry, and that only one process runs under each id. Wiped disks,
//! reverted snapshots and cloned machines break both assumptions, and a member cannot see that in its own files. So a member
//! asks its peers before it votes, and its directory records what it has learned.
//!
//! [`State`] is what the directory says. [`decide`] takes that state, the [`Flags`] and an [`Event`], which holds the peers'
//! answers and the time, and returns the next [`Action`]. `consensus/src/member/start/sequence.rs` carries the actions
//! out until the member runs, and `consensus/src/member/admission` from then on.
//!
//! ```text
//!                   +--> restoring -------------------------+
//!                   |                                       |
//!     +--> empty ---+--> bootstrapping --+                  v
//!     |             |                    +-- accepted --> member --+-- a force ----------> forced
//!     |             +--> joining --------+                         |
//!     |                                  |                         +-- a stale disk -----> outdated --+
//!     |                                  |                         +-- a removal --------> removed ---+
//!     |                                  |                         +-- corrupt data -----> damaged ---+
//!     |                                  |                                                            |
//!     |                                  +-- the peers reject its id --------------------> refused ---+
//!     |                                                                                               |
//!     +--- setting-aside <------------ with autopilot: a leader has added it under a new id ----------+
//! ```
//!
//! Two arrows lead back to `member`: from `forced` at the first start without the flag, and from `outdated` if no voter is ahead
//! of it. A `forced` member can take every arrow that leaves `member`, and an `outdated` member can be forced or removed too. A
//! member without data decides anew at each start whether it bootstraps, joins or restores. A member of an automatic restore
//! that cannot be completed goes from `member` back to `restoring`, and its next start discards the restored data.
//!
//! # Example
//!
//! The volume of `m3` is reverted to last night's snapshot. Its directory says `member`, so the start opens the log, and asks
//! `m1` and `m2` what they have seen of `m3`. `m1` has seen entry 900, and the disk ends at entry 500. `m3` becomes `outdated`,
//! and exits. With autopilot it starts again and asks for a new id. Once the leader has listed that id, `m3` sets its old data
//! aside, and is `joining`.
//!
//! # Invariants
//!
//! - A member votes and acknowledges entries only after [`Action::Vote`] or [`Action::WriteFirstEntry`], in each run anew.
//! - Data leaves a directory only after a leader has listed the member's new id, because until then it may be the last copy.
//! - With autopilot, a member that has data, or has heard of a member with data, takes part in no bootstrap.
//! - A quorum that works never yields to a forced member.
//!
//! `transitions.txt` beside this file lists the action of every state for every kind of event. A test keeps it current.

mod action;
mod decide;
mod state;

mod attempt;
mod first_start;
mod member_lists;
mod refusals;
mod restart;
mod search;

#[cfg(test)]
mod tests;

pub use self::action::{Action, Exit, Wait};
pub use self::attempt::{Attempt, AttemptEnd, AttemptPeer};
pub use self::decide::{Event, Opened, decide};
pub use self::first_start::{FirstStart, OtherCluster};
pub use self::member_lists::{MemberList, MemberLists};
pub use self::refusals::{Force, Refusals};
pub use self::restart::{OldAddress, Original, Restart, is_conclusive};
pub use self::search::{Answer, BackupSource, MembersWithData, Pods, RETRY_ELECTIONS, Search};
pub use self::state::{DiskEnd, Flags, ForceFlag, Promise, State};
