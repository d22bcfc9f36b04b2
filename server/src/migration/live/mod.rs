//! Live migration: a cluster follows a running etcd and takes over from it (`kvorum migrate --from URL`), or hands over to one.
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
//! earlier entries, and goes on at the revision that they leave.
//!
//! **One side takes writes.** The alarm CORRUPT makes a cluster refuse every write, also after a restart. Here it records the
//! [phase](crate::api::relay::Phase); an entry with changes of the etcd ends the alarms, makes the changes and raises them again. In
//! the etcd it is the **fence**.
//!
//! | step of a take-over | etcd | this cluster |
//! |---|---|---|
//! | look for clients of the etcd; compare keys; copy users | writes | following |
//! | pause | writes | following, paused |
//! | raise the fence; apply the last revisions and leases | fenced | following, paused |
//! | with `--stop-etcd`: stop following, run the command | fenced | paused |
//! | resume | fenced | writes |
//!
//! The first entry that ends the following is the point of no return. A leader that finds the cluster following lifts every
//! fence of it, and ends the pause. One that finds it only paused ends that after a time limit. So whatever fails, and whoever
//! leads afterwards, exactly one side takes writes. The [way back](back) ends in the same phase as the first row.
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
mod fence;
mod follower;
mod hand_over;
mod lead;
mod leases;
mod origin;
mod progress;
mod remote;
mod snapshot;
mod source;
mod take_over;
mod target;
mod task;
mod users;

pub(crate) use back::run as migrate_back;
pub(crate) use control::ask;
pub(crate) use error::MigrateError;
pub(crate) use snapshot::{delete_member, prepare};
pub(crate) use task::run;
