//! The audit log: a line of JSON for each request of a client, with its user, its keys, its outcome and its revision.
//!
//! ```text
//!  request --> Audited ----------- answer --> Content --> filter --> line --> LineWriter ==> file, with rotation
//!              method, client,                keys, users            JSON     bounded queue, thread
//!              message, permit                  ^
//!                                               |
//!  handler --> Recorder --------------------> Effect
//!              replies of writes              revision, branches, deleted keys
//! ```
//!
//! - Lines never have values or passwords: [`Content`](content::Content) does not hold any.
//! - A slow or full disk holds up nobody. Lines that find the queue full are dropped and counted, and the file says how many are
//!   missing.
//! - A request gets its line when it is answered, or when its client goes away before.
//! - A line has a revision only if its request has made that revision. A change that may or may not be applied has the outcome
//!   `unknown`.
//! - Without an audit log a request costs a few branches, and allocates nothing.
//!
//! `docs/operate/audit.md` describes the lines.

mod content;
mod effect;
mod line;
mod log;
mod outcome;
mod request;
mod revoke;

pub(crate) use effect::Recorder;
pub(crate) use log::{AuditFile, AuditLog};
pub(crate) use request::Audited;
