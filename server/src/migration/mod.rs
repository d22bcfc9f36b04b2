//! Moves from etcd to kvorum and back: [`offline`] from a data directory or a backup, or [`live`] beside a running etcd.
//!
//! It may use `embed` and the folders below it.

mod first_copy;
pub(crate) mod live;
pub(crate) mod offline;
pub(crate) mod progress_bar;
