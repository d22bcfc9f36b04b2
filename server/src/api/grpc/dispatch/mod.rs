//! The way from a request to its handler: finds the method, receives the message, routes it during a live migration,
//! and checks the permission.
//!
//! Which methods there are, which access they need and who answers them stands in [`table`] alone.

mod admission;
mod host;
mod method;
mod migration;
mod reflection;
pub(crate) mod service;
pub(crate) mod starting;
pub(crate) mod table;
