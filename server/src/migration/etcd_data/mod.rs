//! The data directory of an etcd: refused or converted when a member starts on it. The commands convert by the same steps.
//!
//! The new member's files are written to `member.new` in its data directory and renamed to `member` once they are
//! complete, so an interrupted conversion is simply started again. The data of the etcd is only read.

mod convert;
mod implied;
mod import;
mod source;
#[cfg(test)]
mod tests;

pub(crate) use convert::{compare_members, convert, marks, members_flag, open};
pub(crate) use implied::check_implied;
pub(crate) use import::{
    ImportError, bootstrap_in_place, nested_data_dir, refuse, refuse_unfinished, take_over,
};
pub(crate) use source::{Source, is_database};
