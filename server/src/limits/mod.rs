//! Limits on what a member uses: memory, open files, leases, the quota and free disk space. [`alerts`] reports those that clients reach,
//! and [`fairness`] shares the member among them.
//!
//! It may use `config`.

pub(crate) mod alerts;
pub(crate) mod descriptors;
pub(crate) mod fairness;
pub(crate) mod leases;
pub(crate) mod memory;
pub(crate) mod space;
