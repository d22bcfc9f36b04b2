//! Simulates weeks of continuous backups from one seed: retention, scrubs, and restores by time. Timelines, clones and the
//! automatic restore are in the seeds of the main simulation, beside the faults of Raft.
//!
//! Uploader, restore and state machine are the real ones. Weeks of Raft's heartbeats would take hours, so a cluster here is
//! one log with three members, of which one leads, and a deposed one may not know that yet.
//!
//! | module | job |
//! |---|---|
//! | `time`, `bucket` | the true time; a store that is slow, fails, loses objects and refuses deletes |
//! | `log`, `model` | the state machine of a cluster; what it has been through, and what its uploaders have called saved |
//! | `member`, `cluster`, `world` | who uploads, and the passing of time |
//! | `episodes` | faults |
//! | `checker` | a restore gives exactly the model's state or an error, and what is promised can be restored |

mod bucket;
mod checker;
mod cluster;
mod episodes;
mod log;
mod member;
mod model;
mod outcome;
mod time;
mod world;

pub(crate) use self::log::{keys_at, keys_of};
pub(crate) use self::model::Keys;
pub use self::outcome::{Outcome, run};
