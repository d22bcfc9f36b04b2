//! The way back: `kvorum migrate back` hands the data of a running kvorum to an etcd.
//!
//! | `--to` | |
//! |---|---|
//! | a file, with `--follow` | saves a copy for an etcd that is to follow |
//! | the URL of that etcd | replays each later revision there, through its API, until told to take over |
//! | a file, without `--follow` | stops the writes, and saves everything |
//!
//! An etcd cannot be kept from taking writes and replay revisions at once, as a kvorum can. So authentication is enabled in
//! the copy, and only a user with a known password may write until the etcd takes over ([`guard`]). A write of anybody else
//! shows in its revision. A revision is a write request of its own there; [`pipeline`] keeps many of them in order.
//!
//! | step of a hand-over | by | kvorum | etcd |
//! |---|---|---|---|
//! | tell each member of the etcd | this command | writes | guarded |
//! | pause; replay the last revisions and leases | this command | paused | guarded |
//! | follow the etcd: the point of no return | kvorum's leader | following, paused | guarded |
//! | open the etcd, and resume | kvorum's leader | following | writes |
//!
//! The leader ends a pause that this command has abandoned. Members that cannot pass requests on are fenced instead, for good.

mod alarms;
mod copy;
mod etcd;
mod file;
mod guard;
mod live;
mod members;
mod pipeline;
mod precheck;

pub(super) use guard::{open as open_guard, sign_in};
pub(crate) use live::run;
