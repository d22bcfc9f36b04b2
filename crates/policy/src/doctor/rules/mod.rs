//! The rules that turn the facts about a cluster into findings. `docs/operate/doctor.md` lists them.

pub(crate) mod backups;
pub(crate) mod capacity;
mod catch_up;
pub(crate) mod deployment;
pub(crate) mod endpoints;
pub(crate) mod identities;
pub(crate) mod members;
pub(crate) mod precautions;
pub(crate) mod quorum;
pub(crate) mod replication;
pub(crate) mod storage;
pub(crate) mod witness;

pub use backups::are_uploads_late;
