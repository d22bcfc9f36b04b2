//! The components that all client calls share: the policy for every call, and the check of its permissions, which is the only way
//! from a request to the store.
//!
//! ```text
//! request -> Requester::check -> Permit -> handler -> Context::view(permit)       reads
//!                |                                 -> Context::propose(permit)    the log, where it is checked again
//!                +-- the table says what the method needs
//! ```
//!
//! - A handler gets its request together with a [`Permit`]. Only a check makes one.
//! - Outside this folder, nothing but a permit leads to keys, leases or changes: [`member::GuardedMember`] and
//!   [`watches::GuardedHub`] wrap the member and its watch hub. So a handler that forgets the check does not compile.
//! - A permit holds the request that it is for. Before a read it is checked again, against an auth state that is not older than the
//!   keys read. Before a command is applied, each member checks its sender.
//! - A stream or a waiting call is checked again whenever the auth state changes, for the user that it was opened by. Its token may
//!   have expired by then.
//! - Denials are confirmed: a member that lags behind may not know a permission yet that the client was just given.
//! - A request that reads replicated state takes a read barrier first, unless its client asked for `serializable`. Even then it takes
//!   one while this member's log has a change of users that is not applied.
//! - A request that needs the role `root` or a privilege takes its read barrier before it is checked (`barriers.rs`).
//! - While authentication is off, a check is two loads and two branches.
//! - While the cluster replays an etcd, that etcd checks and answers most requests (`relayed.rs`, `authorize.rs`).
//!   `dispatch/migration.rs` passes them on before a handler runs.

mod needs;
mod permit;

pub(super) mod meters;
pub(super) mod queue_keys;
pub(super) mod turns;

mod member;
mod watch_meter;
mod watches;

mod shared;

mod authorize;
mod barriers;
mod check;
mod guarded;
mod permitted;
mod relayed;
mod store_reads;

pub(super) use self::barriers::{Barrier, STARTING_WAIT_MAX};
pub(super) use self::needs::{Access, Keys};
pub(super) use self::permit::{Origin, Permit, Requester};
pub(super) use self::permitted::Permitted;
pub(super) use self::relayed::{ROUTINGS_MAX, Relayed};
pub(crate) use self::shared::Context;
pub(super) use self::shared::{CLIENT_API_VERSION, requires_leader};
pub(super) use self::store_reads::must_wait;
pub(super) use self::watches::{Owner, WatchStream};

#[cfg(test)]
mod tests;
