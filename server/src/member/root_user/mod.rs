//! `--root-password-file`: adds the user `root`, keeps authentication on, and compares root's password with the file.
//!
//! Root's password is replicated state, and the file is one member's setting. Members may have different files, and an operator may
//! have changed the password on purpose. So a file that differs is only reported, unless `--reset-root-password` asks for more.

mod comparison;
mod enabling;
mod file;

use std::sync::Arc;

use kvorum_peer::CoreMember;

use crate::api::auth::Authenticator;
use crate::doctor::Doctor;

pub(super) use self::file::PasswordFile;

/// Looks after the user `root` on one member.
pub(super) struct RootUser {
    pub(super) file: PasswordFile,
    /// The auth revision at which root gets the password in the file.
    pub(super) reset_at: Option<u64>,
    pub(super) member: CoreMember,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) doctor: Arc<Doctor>,
}
