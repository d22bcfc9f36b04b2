//! Changes of users, roles and permissions, with the errors of etcd 3.7.4, and checks against them.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_auth::{
    AUTH_STATE_BYTES_MAX, Access, AuthError, AuthState, Change, Claim, DecodeError, Permission,
    Privilege, Secret,
};
use kvorum_random::Random;

fn add_user(name: &str) -> Change {
    Change::AddUser { name: name.to_owned(), password: Some(Secret::new(&b"hash"[..])) }
}

fn grant_privilege(role: &str, privilege: Privilege) -> Change {
    Change::GrantPrivilege { role: role.to_owned(), privilege }
}

fn revoke_privilege(role: &str, privilege: Privilege) -> Change {
    Change::RevokePrivilege { role: role.to_owned(), privilege }
}

fn add_role(name: &str) -> Change {
    Change::AddRole { name: name.to_owned() }
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.to_owned(), role: role.to_owned() }
}

fn revoke_role(user: &str, role: &str) -> Change {
    Change::RevokeRole { user: user.to_owned(), role: role.to_owned() }
}

fn grant(role: &str, access: Access, key: &str, end: &str) -> Change {
    let permission = Permission::new(access, key.as_bytes().to_vec(), end.as_bytes().to_vec());
    Change::GrantPermission { role: role.to_owned(), permission }
}

fn revoke(role: &str, key: &str, end: &str) -> Change {
    let (key, range_end) = (key.as_bytes().to_vec().into(), end.as_bytes().to_vec().into());
    Change::RevokePermission { role: role.to_owned(), key, range_end }
}

/// The auth state after these changes, which must all succeed.
fn auth_state(changes: impl IntoIterator<Item = Change>) -> AuthState {
    let mut auth_state = AuthState::default();
    for change in changes {
        let formatted = format!("{change:?}");
        auth_state.apply(change).unwrap_or_else(|error| panic!("{formatted}: {error}"));
    }
    auth_state
}

/// An enabled auth state with the user `root`, and a user `ada` with the role `app`.
fn enabled() -> AuthState {
    auth_state([
        add_user("root"),
        grant_role("root", "root"),
        add_user("ada"),
        add_role("app"),
        grant_role("ada", "app"),
        Change::Enable,
    ])
}

fn claim<'a>(auth_state: &AuthState, user: &'a str) -> Claim<'a> {
    Claim { user, revision: auth_state.revision() }
}

#[test]
fn refused_changes_have_etcds_errors_and_change_nothing() {
    let mut auth_state = AuthState::default();
    let name = |name: &str| name.to_owned();
    for (change, error) in [
        (Change::Enable, AuthError::NoRootUser),
        (add_user(""), AuthError::NoUserName),
        (add_role(""), AuthError::NoRoleName),
        (Change::DeleteUser { name: name("ada") }, AuthError::UnknownUser),
        (Change::DeleteRole { name: name("root") }, AuthError::UnknownRole),
        (grant_role("ada", "root"), AuthError::UnknownUser),
        (revoke_role("ada", "root"), AuthError::UnknownUser),
        (grant("app", Access::Read, "a", ""), AuthError::UnknownRole),
        (grant("app", Access::Read, "", "b"), AuthError::InvalidManagement),
        (grant("app", Access::Read, "b", "a"), AuthError::InvalidManagement),
        (revoke("app", "a", ""), AuthError::UnknownRole),
    ] {
        assert_eq!(auth_state.apply(change), Err(error));
    }
    assert!(auth_state.is_untouched());
    auth_state.apply(add_user("root")).unwrap();
    assert_eq!(auth_state.apply(Change::Enable), Err(AuthError::NoRootRole));
    assert_eq!(auth_state.apply(add_user("root")), Err(AuthError::UserExists));
    assert_eq!(auth_state.apply(grant_role("root", "app")), Err(AuthError::UnknownRole));
    assert_eq!(auth_state.apply(revoke_role("root", "app")), Err(AuthError::RoleNotGranted));
    assert_eq!(auth_state.revision(), 2);
}

#[test]
fn the_last_way_to_manage_the_auth_state_cannot_be_closed_while_auth_is_enabled() {
    let mut auth_state = enabled();
    let root = || "root".to_owned();
    let last = [
        Change::DeleteUser { name: root() },
        Change::DeleteRole { name: root() },
        revoke_role("root", "root"),
    ];
    for change in last.clone() {
        assert_eq!(auth_state.apply(change), Err(AuthError::InvalidManagement));
    }
    auth_state.apply(Change::Disable).unwrap();
    let [user, ..] = last;
    auth_state.apply(user).unwrap();
    assert_eq!(auth_state.apply(Change::Enable), Err(AuthError::NoRootUser));
}

#[test]
fn the_revision_rises_as_in_etcd() {
    let mut auth_state = enabled();
    assert_eq!(auth_state.revision(), 6, "enabling does not count");
    for (change, revision) in [
        (Change::Enable, 6),
        (grant_role("ada", "app"), 6),
        (grant("app", Access::Read, "a", ""), 7),
        (grant("app", Access::Read, "a", ""), 8),
        (Change::Disable, 9),
        (Change::Disable, 9),
    ] {
        auth_state.apply(change).unwrap();
        assert_eq!(auth_state.revision(), revision);
    }
}

#[test]
fn a_request_needs_a_user_that_exists_and_the_newest_auth_state() {
    let mut auth_state = enabled();
    let before = claim(&auth_state, "ada");
    assert_eq!(auth_state.key_access(Claim::NOBODY).map(drop), Err(AuthError::NoUserName));
    assert_eq!(
        auth_state.key_access(claim(&auth_state, "bob")).map(drop),
        Err(AuthError::PermissionDenied)
    );
    assert!(auth_state.key_access(claim(&auth_state, "root")).unwrap().is_all());
    assert!(!auth_state.key_access(before).unwrap().is_all());
    assert_eq!(auth_state.check_root(""), Err(AuthError::NoUserName));
    assert_eq!(auth_state.check_root("bob"), Err(AuthError::UnknownUser));
    assert_eq!(auth_state.check_root("ada"), Err(AuthError::PermissionDenied));
    assert_eq!(auth_state.check_root("root"), Ok(()));
    auth_state.apply(add_user("bob")).unwrap();
    assert_eq!(auth_state.key_access(before).map(drop), Err(AuthError::OldRevision));
    auth_state.apply(Change::Disable).unwrap();
    assert!(auth_state.key_access(Claim::NOBODY).unwrap().is_all());
    assert_eq!(auth_state.check_root(""), Ok(()));
    let closed = AuthState::closed();
    assert!(closed.key_access(claim(&closed, "root")).is_err(), "nobody may do anything");
    assert!(closed.check_root("root").is_err());
}

#[test]
fn a_permission_for_the_same_range_is_replaced() {
    let mut auth_state = enabled();
    for access in [Access::Read, Access::ReadWrite, Access::Read] {
        auth_state.apply(grant("app", Access::Read, "a", "b")).unwrap();
        auth_state.apply(grant("app", access, "a", "c")).unwrap();
        let key_access = auth_state.key_access(claim(&auth_state, "ada")).unwrap();
        assert_eq!(key_access.check_write(b"a", b"c").is_ok(), access == Access::ReadWrite);
        assert_eq!(key_access.check_read(b"a", b"c"), Ok(()));
        assert_eq!(auth_state.role("app").unwrap().len(), 2, "{access:?}");
    }
    auth_state.apply(revoke("app", "a", "c")).unwrap();
    assert_eq!(auth_state.apply(revoke("app", "a", "c")), Err(AuthError::PermissionNotGranted));
    assert!(
        auth_state.key_access(claim(&auth_state, "ada")).unwrap().check_read(b"b", b"").is_err()
    );
}

#[test]
fn permissions_of_several_roles_add_up_and_end_with_them() {
    let mut auth_state = enabled();
    for change in [
        grant("app", Access::ReadWrite, "a", "k"),
        add_role("more"),
        grant("more", Access::Read, "k", "\0"),
        grant_role("ada", "more"),
    ] {
        auth_state.apply(change).unwrap();
    }
    let older = auth_state.clone();
    let key_access = auth_state.key_access(claim(&auth_state, "ada")).unwrap();
    assert_eq!(key_access.check_read(b"a", b"\0"), Ok(()));
    assert!(key_access.check_write(b"a", b"\0").is_err());
    auth_state.apply(Change::DeleteRole { name: "more".to_owned() }).unwrap();
    assert!(
        auth_state.key_access(claim(&auth_state, "ada")).unwrap().check_read(b"a", b"\0").is_err()
    );
    let roles = auth_state.user("ada").unwrap().roles().iter().map(|role| role.as_ref());
    assert_eq!(roles.collect::<Vec<&str>>(), ["app"]);
    // Readers of an older auth state are not disturbed.
    assert!(older.key_access(claim(&older, "ada")).unwrap().check_read(b"a", b"\0").is_ok());
}

#[test]
fn tokens_are_older_than_a_new_password_or_a_user_added_again() {
    let mut auth_state = enabled();
    let since = |auth_state: &AuthState| auth_state.user("ada").unwrap().since();
    let first = since(&auth_state);
    let password = || Secret::new(&b"other"[..]);
    auth_state
        .apply(Change::ChangePassword { name: "ada".to_owned(), password: password() })
        .unwrap();
    let second = since(&auth_state);
    assert!(second > first);
    auth_state.apply(Change::DeleteUser { name: "ada".to_owned() }).unwrap();
    auth_state.apply(Change::AddUser { name: "ada".to_owned(), password: None }).unwrap();
    assert!(since(&auth_state) > second);
    // A user without a password does not get one.
    auth_state
        .apply(Change::ChangePassword { name: "ada".to_owned(), password: password() })
        .unwrap();
    assert_eq!(auth_state.user("ada").unwrap().password(), None);
}

#[test]
fn the_token_key_is_set_once_and_ends_with_authentication() {
    let mut auth_state = enabled();
    let key = |byte: u8| Change::SetTokenKey { key: Secret::new(vec![byte; 32]) };
    auth_state.apply(key(1)).unwrap();
    auth_state.apply(key(2)).unwrap();
    assert_eq!(auth_state.token_key(), Some(&Secret::new(vec![1; 32])));
    assert_eq!(auth_state.without_token_key().token_key(), None);
    auth_state.apply(Change::Disable).unwrap();
    assert_eq!(auth_state.token_key(), None);
}

/// Regression test for CVE-2021-28235: passwords could be seen in debug output.
#[test]
fn cve_2021_28235_secrets_are_not_printed() {
    let canary = || Secret::new(&b"canary"[..]);
    let mut auth_state = enabled();
    let change = Change::AddUser { name: "bob".to_owned(), password: Some(canary()) };
    let mut formatted = format!("{change:?}");
    auth_state.apply(change).unwrap();
    auth_state.apply(Change::SetTokenKey { key: canary() }).unwrap();
    formatted += &format!("{auth_state:?}");
    assert!(!formatted.contains("canary") && !formatted.contains("99, 97, 110"), "{formatted}");
}

#[test]
fn the_auth_state_has_a_limit() {
    let mut auth_state = enabled();
    let (mut count, long) = (0, "k".repeat(1024 * 1024));
    let refused = loop {
        let key = format!("{count}{long}");
        match auth_state.apply(grant("app", Access::Read, &key, "")) {
            Ok(()) => count += 1,
            Err(error) => break error,
        }
    };
    assert_eq!((refused, count), (AuthError::TooLarge, AUTH_STATE_BYTES_MAX / (1024 * 1024) - 1));
    auth_state.apply(Change::DeleteRole { name: "app".to_owned() }).unwrap();
    auth_state.apply(add_role("app")).unwrap();
}

#[test]
fn other_encodings_are_refused() {
    assert!(matches!(AuthState::decode(&[0xff]), Err(DecodeError::Malformed(_))));
    assert_eq!(
        AuthState::decode(&[8, 9]).unwrap_err(),
        DecodeError::UnknownFormatVersion { found: 9 }
    );
    let whole = enabled().encode();
    for length in 0..whole.len() {
        // A cut message is refused or gives another auth state, and never panics.
        let _ = AuthState::decode(&whole[..length]);
    }
}

/// Users with roles, and roles with permissions, as plain maps: no revision, no compiled lists.
#[derive(Default)]
struct Model {
    users: BTreeMap<String, BTreeSet<String>>,
    roles: BTreeMap<String, BTreeMap<(String, String), Access>>,
}

impl Model {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::AddUser { name, .. } => {
                self.users.insert(name.clone(), BTreeSet::new());
            }
            Change::DeleteUser { name } => {
                self.users.remove(name);
            }
            Change::GrantRole { user, role } => {
                self.users.get_mut(user).unwrap().insert(role.clone());
            }
            Change::RevokeRole { user, role } => {
                self.users.get_mut(user).unwrap().remove(role);
            }
            Change::AddRole { name } => {
                self.roles.insert(name.clone(), BTreeMap::new());
            }
            Change::DeleteRole { name } => {
                self.roles.remove(name);
                for roles in self.users.values_mut() {
                    roles.remove(name);
                }
            }
            Change::GrantPermission { role, permission } => {
                let range = Model::range(&permission.key, &permission.range_end);
                self.roles.get_mut(role).unwrap().insert(range, permission.access);
            }
            Change::RevokePermission { role, key, range_end } => {
                self.roles.get_mut(role).unwrap().remove(&Model::range(key, range_end));
            }
            other => panic!("{other:?} is not modelled"),
        }
    }

    fn range(key: &[u8], end: &[u8]) -> (String, String) {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        (text(key), text(end))
    }

    fn allows(&self, user: &str, key: &str, writes: bool) -> bool {
        let Some(roles) = self.users.get(user) else { return false };
        let mut granted = roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        roles.contains("root")
            || granted.any(|((start, end), access)| {
                let is_in = match end.as_str() {
                    "" => start == key,
                    "\0" => start.as_str() <= key,
                    end => (start.as_str()..end).contains(&key),
                };
                is_in && *access != if writes { Access::Read } else { Access::Write }
            })
    }
}

#[test]
fn random_changes_agree_with_a_plain_model() {
    let (users, roles) = (["ada", "bob", "eve"], ["app", "log", "root"]);
    let keys = ["a", "b", "c", "d", "e"];
    let mut random = Random::new(30);
    let mut pick = |count: usize| random.below(count as u64) as usize;
    let (mut auth_state, mut model) = (enabled(), Model::default());
    for change in [
        add_user("root"),
        grant_role("root", "root"),
        add_user("ada"),
        add_role("app"),
        grant_role("ada", "app"),
    ] {
        model.apply(&change);
    }
    for step in 0..5_000 {
        let (user, role) = (users[pick(3)], roles[pick(3)]);
        let (key, end) = (keys[pick(5)], ["", "\0", "b", "c", "d", "e"][pick(6)]);
        let access = [Access::Read, Access::Write, Access::ReadWrite][pick(3)];
        let change = match pick(12) {
            0 => add_user(user),
            1 if step % 7 == 0 => Change::DeleteUser { name: user.to_owned() },
            2 => add_role(role),
            3 if step % 7 == 0 => Change::DeleteRole { name: role.to_owned() },
            4 | 5 => grant_role(user, role),
            6 => revoke_role(user, role),
            7 => revoke(role, key, end),
            _ => grant(role, access, key, end),
        };
        if auth_state.apply(change.clone()).is_ok() {
            model.apply(&change);
        }
        if step % 50 == 0 {
            let encoded = auth_state.encode();
            auth_state = AuthState::decode(&encoded).unwrap();
            assert_eq!(auth_state.encode(), encoded);
        }
        for user in users {
            let key_access = auth_state.key_access(claim(&auth_state, user));
            for key in keys {
                let check = |writes| match &key_access {
                    Ok(key_access) if writes => key_access.check_write(key.as_bytes(), b"").is_ok(),
                    Ok(key_access) => key_access.check_read(key.as_bytes(), b"").is_ok(),
                    Err(_) => false,
                };
                for writes in [false, true] {
                    let expected = model.allows(user, key, writes);
                    assert_eq!(check(writes), expected, "step {step}: {change:?}, {user} {key}");
                }
            }
        }
    }
}

#[test]
fn a_privilege_belongs_to_the_users_of_its_role_and_ends_with_the_role() {
    let mut auth_state = enabled();
    let denied = Err(AuthError::PermissionDenied);
    assert_eq!(auth_state.check_privilege("root", Privilege::Backup), Ok(()));
    assert_eq!(auth_state.check_privilege("ada", Privilege::Backup), denied);
    assert_eq!(
        auth_state.apply(grant_privilege("typo", Privilege::Backup)),
        Err(AuthError::UnknownRole)
    );
    let not_granted = auth_state.apply(revoke_privilege("app", Privilege::Backup));
    assert_eq!(not_granted, Err(AuthError::PermissionNotGranted));

    let revision = auth_state.revision();
    for _ in 0..2 {
        auth_state.apply(grant_privilege("app", Privilege::Backup)).unwrap();
        assert_eq!(auth_state.revision(), revision + 1);
    }
    auth_state.apply(grant("app", Access::Read, "k", "")).unwrap();
    auth_state.apply(revoke("app", "k", "")).unwrap();
    assert_eq!(auth_state.check_privilege("ada", Privilege::Backup), Ok(()));
    assert_eq!(auth_state.check_privilege("ada", Privilege::Monitor), denied);
    assert_eq!(auth_state.check_root("ada"), denied);

    auth_state.apply(Change::DeleteRole { name: "app".to_owned() }).unwrap();
    auth_state.apply(add_role("app")).unwrap();
    auth_state.apply(grant_role("ada", "app")).unwrap();
    assert_eq!(auth_state.check_privilege("ada", Privilege::Backup), denied);
}

#[test]
fn only_an_auth_state_with_privileges_has_format_version_2() {
    let mut auth_state = auth_state([add_role("r")]);
    assert_eq!(auth_state.encode().as_ref(), b"\x08\x01\x18\x02\x2a\x03\x0a\x01r");
    for privilege in Privilege::ALL {
        auth_state.apply(grant_privilege("r", privilege)).unwrap();
    }
    let pinned = b"\x08\x02\x18\x05\x2a\x08\x0a\x01r\x1a\x03\x01\x02\x03";
    assert_eq!(auth_state.encode().as_ref(), pinned);
    let decoded = AuthState::decode(pinned).unwrap();
    assert_eq!(decoded.privileges("r").collect::<Vec<_>>(), Privilege::ALL);

    let unknown = AuthState::decode(b"\x08\x02\x2a\x06\x0a\x01r\x1a\x01\x09");
    assert_eq!(unknown.unwrap_err(), DecodeError::UnknownAccess { found: 9 });
}
