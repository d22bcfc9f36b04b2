//! The Lease service.
//!
//! Grants and revocations go through the log. Everything that depends on time is asked of the leader, for all pending
//! calls together ([`kvorum_consensus::Member::keep_alive`]).
//!
//! | call | source of the answer |
//! |---|---|
//! | Grant, Revoke | the log |
//! | KeepAlive | the leader, after a read barrier: see [`keep_alive`] |
//! | TimeToLive | the leader's deadline, and this member's keys once it has caught up |
//! | Leases | this member's state, after a read barrier |

mod grant;
mod keep_alive;
mod lookup;

pub(crate) use self::grant::{grant, grant_any, revoke};
pub(crate) use self::keep_alive::keep_alive;
pub(crate) use self::lookup::{leases, time_to_live};
