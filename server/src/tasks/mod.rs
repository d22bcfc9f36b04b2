//! Work that a member does in the background, each as a future that runs until the member stops: [`auto_compaction`] and
//! compaction [`near_quota`], [`corruption`] checks, indexing its [`revision_times`], sampling its
//! [`usage`], and publishing its [`attributes`].
//! `member/core_thread/serve.rs` spawns them. The threads of the backups publish their [`backup_status`] here.
//!
//! It may use `config`.

pub(crate) mod attributes;
pub(crate) mod auto_compaction;
pub(crate) mod backup_status;
pub(crate) mod corruption;
pub(crate) mod erasure;
pub(crate) mod near_quota;
pub(crate) mod revision_times;
pub(crate) mod scrubber;
pub(crate) mod usage;
