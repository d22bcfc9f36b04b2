//! `kvorum snapshot drill`: proves that a backup can be restored.
//!
//! ```text
//!  backup --every change--> expected HashKV --------------------------+
//!    |                                                                 +--> equal, or the drill has failed
//!    +--restore--> temporary member, which serves --> its own HashKV --+
//! ```
//!
//! The member listens only on sockets in its temporary directory, which nobody else may enter: it holds all keys of the
//! backup. Directory and member are gone when the drill ends.

mod expected;
mod steps;

pub(crate) use expected::Expected;
pub(super) use steps::Drill;
