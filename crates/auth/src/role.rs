//! Roles: named sets of permissions and privileges.

use std::collections::BTreeSet;

use crate::permission::Permission;
use crate::privilege::Privilege;

/// The memory that a role takes beside its name and its permissions, roughly.
const ROLE_BYTES: usize = 128;

/// The rights that a role gives to its users.
#[derive(Clone, Debug, Default)]
pub(crate) struct Role {
    /// Sorted by key. No two are for the same key or range.
    pub(crate) permissions: Vec<Permission>,
    pub(crate) privileges: BTreeSet<Privilege>,
}

impl Role {
    /// The memory that the role takes, roughly, and on every machine and in every version alike.
    pub(crate) fn bytes(&self, name: &str) -> usize {
        ROLE_BYTES + name.len() + self.permissions.iter().map(Permission::bytes).sum::<usize>()
    }
}
