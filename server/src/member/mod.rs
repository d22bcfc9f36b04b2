//! One member, from its [`spec`] to its end.
//!
//! | step | modules |
//! |---|---|
//! | open the ports | [`open_ports`] |
//! | create it from a backup | [`backups`] |
//! | bootstrap a cluster, or join one | [`srv_discovery`], [`discovery`], [`join`] |
//! | open the data, and start the threads | [`open_member`], [`build`], [`workers`] |
//! | tell it where it runs | [`deployment`], [`kubernetes`] |
//!
//! [`core_thread`] takes these steps, and those of the shutdown.
//!
//! It may use `api`, `migration`, `net`, `telemetry`, `tasks`, `limits`, `storage` and `config`.

#[cfg_attr(not(feature = "backup"), path = "backups/disabled.rs")]
mod backups;
mod build;
pub(crate) mod core_thread;
mod deployment;
mod discovery;
pub(crate) mod error;
pub(crate) mod join;
mod kubernetes;
mod open_member;
mod open_ports;
pub(crate) mod pause;
mod root_user;
pub(crate) mod spec;
#[cfg(feature = "srv")]
mod srv_discovery;
mod workers;
