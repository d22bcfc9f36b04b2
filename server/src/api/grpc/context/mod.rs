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
//! - Outside this folder, nothing but a permit leads to keys, leases or changes: [`guarded_member::GuardedMember`] and
//!   [`guarded_hub::GuardedHub`] wrap the member and its watch hub. So a handler that forgets the check does not compile.
//! - A permit holds the request that it is for. Before a read it is checked again, against an auth state that is not older than the
//!   keys read. Before a command is applied, each member checks its sender.
//! - A stream or a waiting call is checked again whenever the auth state changes, for the user that it was opened by. Its token may
//!   have expired by then.
//! - Denials are confirmed: a member that lags behind may not know a permission yet that the client was just given.
//! - A request that reads replicated state takes a read barrier first, unless its client asked for `serializable`. Even then it takes
//!   one while this member's log has a change of users that is not applied.
//! - A request that needs the role `root` or a privilege takes its read barrier before it is checked (`barriers.rs`).
//! - While authentication is off, a check is two loads and two branches.
//! - While the cluster replays an etcd, that etcd checks and answers most requests (`upstream_requests.rs`, `upstream_check.rs`).
//!   `dispatch/migration.rs` passes them on before a handler runs.

// Who may do what, and the proof of a check.
mod access_rules;
mod permit;

// The check: against this member's users, or those of the etcd of a live migration.
mod barriers;
mod local_check;
mod upstream_check;

// What a permit opens.
mod data_access;
mod guarded_hub;
mod guarded_member;
mod permitted_call;
mod store_reads;
mod upstream_requests;

// What calls share, and its limits.
pub(super) mod meters;
pub(super) mod queue_keys;
mod state;
pub(super) mod turns;
mod watch_meter;

pub(super) use self::access_rules::{Access, Keys};
pub(super) use self::barriers::{Barrier, STARTING_WAIT_MAX};
pub(super) use self::guarded_hub::{Owner, WatchStream};
pub(super) use self::permit::{Origin, Permit, Requester};
pub(super) use self::permitted_call::PermittedCall;
pub(crate) use self::state::Context;
pub(super) use self::state::{CLIENT_API_VERSION, requires_leader};
pub(super) use self::store_reads::must_wait;
pub(super) use self::upstream_requests::{ROUTINGS_MAX, Relayed};

#[cfg(test)]
mod tests;
