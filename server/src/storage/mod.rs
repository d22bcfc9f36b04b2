//! A member's directories as the machine sees them: their paths and locks, whether they last, who can use them, and how a restore
//! fills them.
//!
//! The crates below know these directories only as a [`kvorum_disk::Disk`].
//!
//! It may use `config` and `platform`.

#[cfg(feature = "cli")]
pub(crate) mod backup_file;
pub(crate) mod dirs;
mod guarded_disk;
mod inspection;
#[cfg(feature = "cli")]
pub(crate) mod leftovers;
pub(crate) mod mounts;
pub(crate) mod permissions;
mod presence;
pub(crate) mod restore;
#[cfg(feature = "cli")]
pub(crate) mod staging;

pub(crate) use guarded_disk::guard;
pub(crate) use inspection::Storage;
pub(crate) use presence::Presence;
