//! Decides which member is to lead. Raft's safety depends on none of this: a wrong decision costs an election.
//!
//! | module | runs on | decides |
//! |---|---|---|
//! | [`handover`] | the leader | whether it transfers the leadership, to which voter, and why |
//! | [`failover`] | a voter that has lost the leader | which voter stands for election at once |

mod candidacy;
pub mod failover;
pub mod handover;

pub use self::candidacy::{Candidacy, Rank, SYNC_SAMPLES};
