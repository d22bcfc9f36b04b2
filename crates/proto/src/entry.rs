//! The payload of a Raft entry: batches of commands. The encoding is described in `docs/formats/entry.md`.

pub use generated::{
    AuthAddUser, AuthChange, AuthChangePassword, AuthDisable, AuthEnable, AuthPermission,
    AuthPrivilege, AuthUserRole, Batch, Command, CommandKind, Downgrade, Entry, LeaseCheckpoint,
    LeaseCheckpoints, LeaseExpire, LeaseRef, MemberAdd, MemberAttributes, MemberObserve,
    MemberPromote, MemberRemove, MemberUpdate, Quota, QuotaChange, Quotas, RaiseClusterVersion,
};
pub use generated::{auth_change, quota_change};

#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
mod generated {
    include!("generated/kvorum.entry.v1.rs");
}
