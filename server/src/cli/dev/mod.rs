//! `kvorum dev`: a temporary cluster in one process, whose members can be killed and wiped from another terminal.
//!
//! ```text
//!  kvorum dev kill dev-2 --> socket `control` in the cluster's directory --> `cluster` --> `member`
//! ```

mod arguments;
mod cluster;
mod command;
mod control;
mod member;
mod settings;

pub(super) use command::Dev;
pub(super) use control::DevAction;
