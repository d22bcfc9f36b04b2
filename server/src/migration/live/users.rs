//! Makes the users and roles of this cluster those of the etcd. No watch shows them, and only a backup has the passwords.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_auth::{AuthState, User};
use kvorum_disk::RealDisk;
use kvorum_etcd_data::EtcdData;
use kvorum_machine::cluster_version;
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{
    AuthAddUser, AuthChange, AuthDisable, AuthEnable, AuthPermission, AuthUserRole, CommandKind,
    RaiseClusterVersion,
};
use prost::Message;
use tempfile::TempPath;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, info};

use super::commands::command;
use super::error::{MigrateError, Result};
use super::remote::Remote;
use super::snapshot::{BACKUP, receive};
use super::target::Target;
use crate::migration::relay::{Accounts, AuthStatus};

/// The interval at which the etcd is asked whether its users have changed.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a copy, as a multiple of its duration. So the etcd sends backups for at most a tenth of the time.
const PAUSE_FACTOR: u32 = 9;

/// Keeps this cluster's users up to date during the replay.
///
/// A member checks clients against its own users when it cannot ask the etcd. With only those of the first backup, that member would
/// miss an `auth enable`, and admit deleted users.
pub(super) async fn follow(etcd: &Remote, target: &Target, data_dir: &Path) -> Infallible {
    let mut copied = None;
    loop {
        sleep(FOLLOW_INTERVAL).await;
        let begun = Instant::now();
        match copy_if_changed(etcd, target, data_dir, copied).await {
            Ok(status) => copied = Some(status),
            Err(error) => debug!(%error, "cannot copy the users of the etcd, will retry"),
        }
        sleep(begun.elapsed() * PAUSE_FACTOR).await;
    }
}

/// Copies the users unless this cluster has them. `copied` is the etcd's status at the last call, and the result its status now.
async fn copy_if_changed(
    etcd: &Remote,
    target: &Target,
    data_dir: &Path,
    copied: Option<AuthStatus>,
) -> Result<AuthStatus> {
    let status = etcd.auth_status().await?;
    let ours = target.reader().auth().state();
    let is_open = !status.is_enabled && !ours.is_enabled();
    if is_open || (copied == Some(status) && status.revision.is_some()) {
        return Ok(status);
    }
    // Only the revision shows a new password. The first backup has brought the etcd's revision along.
    let accounts = etcd.accounts().await?;
    let is_first_backup = copied.is_none() && status.revision == Some(ours.revision());
    let may_have_new_password = status.revision.is_some() && !is_first_backup;
    if !may_have_new_password && accounts.has_same_content(&Accounts::of(&ours)) {
        return Ok(status);
    }
    let accounts = copy(etcd, target, data_dir, |_| {}).await?;
    info!(auth_enabled = accounts.state.is_enabled, "copied the users of the etcd");
    Ok(accounts.state)
}

/// Copies users, passwords, roles, and whether authentication is enabled. Returns the state of the etcd that was copied.
pub(super) async fn copy(
    etcd: &Remote,
    target: &Target,
    data_dir: &Path,
    report: impl Fn(&'static str),
) -> Result<Accounts> {
    let accounts = etcd.accounts().await?;
    let expected = if accounts.users.is_empty() {
        Arc::new(accounts.auth_state())
    } else {
        report("reading the passwords from a backup of the etcd");
        let auth_state = read_backup(etcd, &data_dir.join(BACKUP)).await?;
        let is_older =
            accounts.state.revision.is_some_and(|revision| auth_state.revision() < revision);
        if is_older || !Accounts::of(&auth_state).has_same_content(&accounts) {
            return Err(MigrateError::UsersChanged);
        }
        auth_state
    };
    let auth = target.reader().auth();
    let changes = differences(&auth.state(), &expected);
    if changes.is_empty() {
        return Ok(accounts);
    }
    report("users or roles have changed: copying them");
    let cluster_version_min = cluster_version::of_command(CommandKind::Auth);
    if target.reader().cluster_version() < cluster_version_min {
        let raise = RaiseClusterVersion {
            cluster_version: cluster_version_min,
            ..RaiseClusterVersion::default()
        }
        .encode_to_vec()
        .into();
        let raised = target.member.propose(CommandKind::RaiseClusterVersion, raise).await;
        raised.map_err(|error| MigrateError::UsersNotCopied(error.to_string()))?;
    }
    let encode = |change| command(CommandKind::Auth, &AuthChange { change: Some(change) });
    // One entry, so that no request finds authentication disabled in between.
    target.execute(changes.into_iter().map(encode).collect()).await?;
    match differences(&auth.state(), &expected).is_empty() {
        true => Ok(accounts),
        false => Err(MigrateError::UsersNotCopied("this cluster refuses some of them".to_owned())),
    }
}

async fn read_backup(etcd: &Remote, path: &Path) -> Result<Arc<AuthState>> {
    // Deletes the file, also if a take-over cancels this call. After a crash, the next start does.
    let _temporary = TempPath::try_from_path(path).map_err(MigrateError::of_file(path))?;
    receive(etcd, path).await?;
    let path = path.to_owned();
    let open =
        move || EtcdData::open(Arc::new(RealDisk::new()), &path, None).map(|it| it.auth().clone());
    let opened = spawn_blocking(open).await.map_err(|_| MigrateError::Stopped)?;
    opened.map_err(|error| MigrateError::UsersNotCopied(error.to_string()))
}

/// The changes that turn the auth state `ours` into `expected`. A user or role that differs is deleted and added again.
fn differences(ours: &AuthState, expected: &AuthState) -> Vec<Change> {
    let sorted_grants = |auth_state: &AuthState, role: &str| {
        let grants = auth_state.role(role)?.iter();
        let grants = grants.map(|it| (it.key.clone(), it.range_end.clone(), it.access.number()));
        Some(grants.collect::<BTreeSet<_>>())
    };

    // Find the roles whose permissions differ, including those that only one side has.
    let roles = ours.roles().chain(expected.roles()).map(|(name, _)| name);
    let roles: BTreeSet<&str> =
        roles.filter(|name| sorted_grants(ours, name) != sorted_grants(expected, name)).collect();

    // Find the users that differ. Deleting a role revokes it, so a user with one of those roles differs too.
    let is_equal = |one: &User, other: &User| {
        let keeps_roles = one.roles().iter().all(|role| !roles.contains(role.as_ref()));
        keeps_roles && (one.password(), one.roles()) == (other.password(), other.roles())
    };
    let differs = |name: &&str| {
        !ours.user(name).zip(expected.user(name)).is_some_and(|(a, b)| is_equal(a, b))
    };
    let users: BTreeSet<&str> =
        ours.users().chain(expected.users()).map(|(name, _)| name).filter(differs).collect();
    if roles.is_empty() && users.is_empty() && ours.is_enabled() == expected.is_enabled() {
        return Vec::new();
    }

    // Authentication is off meanwhile, because `root` cannot be deleted while it is on.
    let mut changes = vec![Change::Disable(AuthDisable {})];
    let old_users = users.iter().filter(|name| ours.user(name).is_some());
    changes.extend(old_users.map(|name| Change::DeleteUser((*name).to_owned())));

    // Replace the roles before adding the users, who can only be granted roles that exist.
    for role in roles {
        if ours.role(role).is_some() {
            changes.push(Change::DeleteRole(role.to_owned()));
        }
        let Some(grants) = sorted_grants(expected, role) else { continue };
        changes.push(Change::AddRole(role.to_owned()));
        for (key, range_end, access) in grants {
            let permission = AuthPermission { role: role.to_owned(), access, key, range_end };
            changes.push(Change::GrantPermission(permission));
        }
    }
    for name in users {
        let Some(user) = expected.user(name) else { continue };
        let password_hash = user.password().map(|hash| hash.reveal().clone());
        changes.push(Change::AddUser(AuthAddUser { name: name.to_owned(), password_hash }));
        changes.extend(user.roles().iter().map(|role| {
            Change::GrantRole(AuthUserRole { user: name.to_owned(), role: role.to_string() })
        }));
    }
    if expected.is_enabled() {
        changes.push(Change::Enable(AuthEnable {}));
    }
    changes
}
