//! Members inside a program: the public [`builder`], the handle of a running [`server`], and a [`cluster`] of several.
//!
//! It may use `member` and the folders below it.

pub(crate) mod builder;
pub(crate) mod cluster;
pub mod fuzz;
mod hooks;
pub(crate) mod server;
