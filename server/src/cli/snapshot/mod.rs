//! `kvorum snapshot status|restore|drill|dump|list|set-current|prune|salvage`: works on backups, without a running member.
//!
//! Backups in etcd's format are recognised and taken too. A backup may consist of a full one and increments.

mod command;
mod drill;
mod dump;
mod files;
#[cfg_attr(not(feature = "backup"), path = "no_location.rs")]
mod location;
mod new_cluster;
#[cfg(feature = "backup")]
mod opened;
mod output;
mod prefixes;
mod progress;
mod restore;
mod salvage;
mod selection;
mod source;
mod status;
#[cfg(feature = "backup")]
mod successor;
#[cfg(feature = "backup")]
mod timelines;

pub(super) use command::Snapshot;
pub(super) use drill::Expected;
pub(crate) use files::BackupFiles;
pub(super) use output::SnapshotOutput;
pub(crate) use progress::Progress;
pub(crate) use source::{Change, Source};
