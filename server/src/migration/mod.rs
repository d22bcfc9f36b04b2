//! Moves from etcd to kvorum and back: [`offline`] from a data directory or a backup, or [`live`] beside a running etcd.
//!
//! It may use `embed` and the folders below it.

pub(crate) mod conversion;
pub(crate) mod live;
pub(crate) mod offline;
