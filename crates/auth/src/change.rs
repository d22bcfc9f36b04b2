//! Changes of the auth state, with etcd's checks in etcd's order.

use std::sync::Arc;

use bytes::Bytes;

use crate::ROOT;
use crate::auth_state::{AUTH_STATE_BYTES_MAX, AuthError, AuthState};
use crate::role::{Permission, Privilege, Role};
use crate::user::{Secret, User};

/// A change of the auth state.
#[derive(Clone, Debug)]
pub enum Change {
    /// Requests need permissions from now on. Changes nothing if they do already.
    Enable,
    /// Everybody may do everything from now on. All tokens become invalid.
    Disable,
    /// Adds a user without roles.
    AddUser {
        /// The name.
        name: String,
        /// The hash of the password. `None`: the user cannot authenticate with one.
        password: Option<Secret>,
    },
    /// Deletes a user.
    DeleteUser {
        /// The name.
        name: String,
    },
    /// Changes a password. The user's tokens become invalid. A user without a password stays one.
    ChangePassword {
        /// The user's name.
        name: String,
        /// The hash of the new password.
        password: Secret,
    },
    /// Gives a user a role.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Takes a role from a user.
    RevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Adds a role without permissions.
    AddRole {
        /// The name.
        name: String,
    },
    /// Deletes a role, and takes it from all users.
    DeleteRole {
        /// The name.
        name: String,
    },
    /// Gives a role a permission. One for the same key or range is replaced.
    GrantPermission {
        /// The role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Takes a permission from a role.
    RevokePermission {
        /// The role.
        role: String,
        /// The key of the permission.
        key: Bytes,
        /// The end of its range.
        range_end: Bytes,
    },
    /// Gives a role a privilege. Changes nothing if the role has it already.
    GrantPrivilege {
        /// The role.
        role: String,
        /// The privilege.
        privilege: Privilege,
    },
    /// Takes a privilege from a role.
    RevokePrivilege {
        /// The role.
        role: String,
        /// The privilege.
        privilege: Privilege,
    },
    /// Sets the key that signs tokens, if there is none yet.
    SetTokenKey {
        /// The key.
        key: Secret,
    },
}

impl AuthState {
    /// Makes a change. After an error nothing is changed.
    pub fn apply(&mut self, change: Change) -> Result<(), AuthError> {
        match change {
            Change::Enable => self.enable(),
            Change::Disable => {
                if self.is_enabled {
                    self.is_enabled = false;
                    self.token_key = None;
                    self.revision += 1;
                }
                Ok(())
            }
            Change::AddUser { name, password } => self.add_user(name, password),
            Change::DeleteUser { name } => self.delete_user(&name),
            Change::ChangePassword { name, password } => self.change_password(&name, password),
            Change::GrantRole { user, role } => self.grant_role(&user, role),
            Change::RevokeRole { user, role } => self.revoke_role(&user, &role),
            Change::AddRole { name } => self.add_role(name),
            Change::DeleteRole { name } => self.delete_role(&name),
            Change::GrantPermission { role, permission } => self.grant(&role, permission),
            Change::RevokePermission { role, key, range_end } => {
                self.revoke(&role, &key, &range_end)
            }
            Change::GrantPrivilege { role, privilege } => self.grant_privilege(&role, privilege),
            Change::RevokePrivilege { role, privilege } => self.revoke_privilege(&role, privilege),
            Change::SetTokenKey { key } => {
                self.token_key.get_or_insert(key);
                Ok(())
            }
        }
    }

    fn enable(&mut self) -> Result<(), AuthError> {
        if !self.is_enabled {
            let root = self.users.get(ROOT).ok_or(AuthError::NoRootUser)?;
            if !root.is_root() {
                return Err(AuthError::NoRootRole);
            }
            self.is_enabled = true;
        }
        Ok(())
    }

    fn add_user(&mut self, name: String, password: Option<Secret>) -> Result<(), AuthError> {
        if name.is_empty() {
            return Err(AuthError::NoUserName);
        }
        if self.users.contains_key(name.as_str()) {
            return Err(AuthError::UserExists);
        }
        let user = User::new(password, self.revision + 1);
        self.take(user.bytes(&name))?;
        self.users.insert(name.into(), Arc::new(user));
        self.revision += 1;
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let user = self.users.remove(name).ok_or(AuthError::UnknownUser)?;
        self.bytes = self.bytes.saturating_sub(user.bytes(name));
        self.revision += 1;
        Ok(())
    }

    fn change_password(&mut self, name: &str, password: Secret) -> Result<(), AuthError> {
        let since = self.revision + 1;
        self.change_user(name, |user| {
            if user.password.is_some() {
                user.password = Some(password);
            }
            user.since = since;
            Ok(())
        })
    }

    fn grant_role(&mut self, user: &str, role: String) -> Result<(), AuthError> {
        let found = self.users.get(user).ok_or(AuthError::UnknownUser)?;
        if role != ROOT && !self.roles.contains_key(role.as_str()) {
            return Err(AuthError::UnknownRole);
        }
        let Err(index) = found.index_of(&role) else { return Ok(()) };
        self.change_user(user, |user| {
            user.roles.insert(index, role.into());
            user.forget_grants();
            Ok(())
        })
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<(), AuthError> {
        if self.is_enabled && user == ROOT && role == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        self.change_user(user, |user| {
            let index = user.index_of(role).map_err(|_| AuthError::RoleNotGranted)?;
            user.roles.remove(index);
            user.forget_grants();
            Ok(())
        })
    }

    /// Replaces a user with a changed copy, and raises the revision.
    fn change_user(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut User) -> Result<(), AuthError>,
    ) -> Result<(), AuthError> {
        let (stored_name, user) = self.users.get_key_value(name).ok_or(AuthError::UnknownUser)?;
        let stored_name = stored_name.clone();
        let mut changed = User::clone(user);
        let before = changed.bytes(name);
        change(&mut changed)?;
        let after = changed.bytes(name);
        self.take(after.saturating_sub(before))?;
        self.bytes = self.bytes.saturating_sub(before.saturating_sub(after));
        self.users.insert(stored_name, Arc::new(changed));
        self.revision += 1;
        Ok(())
    }

    fn add_role(&mut self, name: String) -> Result<(), AuthError> {
        if name.is_empty() {
            return Err(AuthError::NoRoleName);
        }
        if self.roles.contains_key(name.as_str()) {
            return Err(AuthError::RoleExists);
        }
        self.take(Role::default().bytes(&name))?;
        self.roles.insert(name.into(), Arc::default());
        self.revision += 1;
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let role = self.roles.remove(name).ok_or(AuthError::UnknownRole)?;
        self.bytes = self.bytes.saturating_sub(role.bytes(name));
        self.change_users_with(name, |user| {
            if let Ok(index) = user.index_of(name) {
                user.roles.remove(index);
            }
        });
        self.revision += 1;
        Ok(())
    }

    fn grant(&mut self, role: &str, permission: Permission) -> Result<(), AuthError> {
        if !permission.has_keys() {
            return Err(AuthError::InvalidManagement);
        }
        let mut changed = self.copy_of_role(role)?;
        let permissions = &mut changed.permissions;
        match permissions.iter_mut().find(|one| one.is_for(&permission.key, &permission.range_end))
        {
            Some(found) => found.access = permission.access,
            None => {
                self.take(permission.bytes())?;
                // Behind all others with the same key, as etcd sorts them.
                let index = permissions.partition_point(|one| one.key <= permission.key);
                permissions.insert(index, permission);
            }
        }
        self.replace_role(role, changed);
        Ok(())
    }

    fn revoke(&mut self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        let mut changed = self.copy_of_role(role)?;
        let found = changed.permissions.iter().position(|one| one.is_for(key, range_end));
        let revoked = changed.permissions.remove(found.ok_or(AuthError::PermissionNotGranted)?);
        self.bytes = self.bytes.saturating_sub(revoked.bytes());
        self.replace_role(role, changed);
        Ok(())
    }

    fn grant_privilege(&mut self, role: &str, privilege: Privilege) -> Result<(), AuthError> {
        let mut changed = self.copy_of_role(role)?;
        if changed.privileges.insert(privilege) {
            self.replace_role(role, changed);
        }
        Ok(())
    }

    fn revoke_privilege(&mut self, role: &str, privilege: Privilege) -> Result<(), AuthError> {
        let mut changed = self.copy_of_role(role)?;
        if !changed.privileges.remove(&privilege) {
            return Err(AuthError::PermissionNotGranted);
        }
        self.replace_role(role, changed);
        Ok(())
    }

    fn copy_of_role(&self, name: &str) -> Result<Role, AuthError> {
        self.roles.get(name).map(|role| Role::clone(role)).ok_or(AuthError::UnknownRole)
    }

    fn replace_role(&mut self, role: &str, changed: Role) {
        self.roles.insert(role.into(), Arc::new(changed));
        self.change_users_with(role, |_| {});
        self.revision += 1;
    }

    /// Changes all users that have a role. Their permissions are compiled again when they are next needed.
    fn change_users_with(&mut self, role: &str, change: impl Fn(&mut User)) {
        let users = self.users.iter().filter(|(_, user)| user.has_role(role));
        let users: Vec<_> =
            users.map(|(name, user)| (name.clone(), User::clone(user.as_ref()))).collect();
        for (name, mut user) in users {
            self.bytes = self.bytes.saturating_sub(user.bytes(&name));
            change(&mut user);
            user.forget_grants();
            self.bytes = self.bytes.saturating_add(user.bytes(&name));
            self.users.insert(name, Arc::new(user));
        }
    }

    /// Counts `bytes` more, or refuses a change that would need them.
    fn take(&mut self, bytes: usize) -> Result<(), AuthError> {
        let sum = self.bytes.saturating_add(bytes);
        if sum > AUTH_STATE_BYTES_MAX {
            return Err(AuthError::TooLarge);
        }
        self.bytes = sum;
        Ok(())
    }
}
