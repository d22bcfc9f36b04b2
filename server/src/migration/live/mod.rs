//! Live migration: a cluster replays a running etcd and takes over from it (`kvorum migrate --from URL`), or hands over to one.
//!
//! ```text
//!  etcd --snapshot--> file --converted--> data directory of the first member, which starts
//!   | ^                                                       |
//!   | +--------------- requests of clients, passed on --------+
//!   +--watch of all keys--> revisions --> entries of the log--+--> the same revisions, versions and leases
//! ```
//!
//! **Equal revisions.** Each revision of the etcd becomes one transaction here, with the same changes in the same order. The
//! transaction compares the version of each key, so a difference is noticed at once.
//!
//! **One writer.** Only the leader replays, and each of its entries is bound to its term. A new leader first waits for all
//! earlier entries, and resumes at the revision that they leave.
//!
//! **One side accepts writes.** [`kvorum_policy::migration`] decides the phases and all steps between them. This module gathers the
//! facts, and takes the steps. The alarms of a phase refuse every write, so an entry with changes of the etcd ends them, makes
//! the changes and raises them again.
//!
//! Leases do not expire while an alarm stands, and start with their whole TTL afterwards. A lease that the etcd has ended
//! and granted again under the same id keeps the TTL that was seen first.

mod back;
mod changes;
mod clients;
mod commands;
mod compare;
mod control;
mod error;
mod leader;
mod origin;
mod progress;
mod remote;
mod replica;
mod settings;
mod snapshot;
mod source;
mod steps;
mod take_over;
mod target;
mod task;
mod users;

pub(crate) use back::run as migrate_back;
pub(crate) use control::ask;
pub(crate) use error::MigrateError;
pub(crate) use settings::{BackSettings, BackTarget, FollowAction, FollowRequest, LiveSettings};
pub(crate) use snapshot::{delete_member, prepare};
pub(crate) use task::run;
