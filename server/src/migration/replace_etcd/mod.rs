//! `kvorum replace-etcd`: replaces the etcd service of a host by `kvorum.service`, and goes back.
//!
//! Exactly one of the two services has the current data, and the other must not start. A drop-in of etcd's unit keeps etcd from
//! starting, and records the [`Stage`](record::Stage) that says where the current data is. Each command looks at the stage and at
//! the directories, so it can be repeated after any interruption.
//!
//! ```text
//!              block etcd             convert             restore etcd's data           unblock etcd
//!  no drop-in ------------> Converting -------> Converted -------------------> Restored ------------> no drop-in
//!  etcd runs  <------------                    kvorum runs
//!             back, or a failure
//! ```
//!
//! In a cluster, [`kvorum_policy::migration::host`] decides whether this host's data may be converted, in both directions.
//! The data that a direction replaces is never deleted.

mod back;
mod certificates;
mod cluster;
mod command;
mod etcd_dirs;
mod etcd_service;
mod etcd_settings;
mod export;
mod forward;
mod paths;
mod plan;
mod record;
mod settings;
mod settings_file;
mod systemctl;

pub(crate) use command::run;
pub(crate) use settings::ReplaceEtcdSettings;

/// The error that ends the command. It is only printed, so any error converts to it.
type Failure = Box<dyn std::error::Error + Send + Sync>;
