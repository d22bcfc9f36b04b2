//! Users and roles in the state machine: the commands that change them, and the check of every other command.
//!
//! Users and roles are part of the state, but not of the store: like leases, a start loads them from a checkpoint and replays
//! the commands since then.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::{Access, AuthError, AuthState, Change, Claim, Permission, Privilege, Secret};
use kvorum_lease::{LeaseView, Table};
use kvorum_proto::api::etcdserverpb::AlarmRequest;
use kvorum_proto::entry::auth_change::Change as EncodedChange;
use kvorum_proto::entry::{AuthChange, AuthPermission, AuthPrivilege, Command, CommandKind};
use kvorum_proto::wire::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest, TxnRequest};
use kvorum_types::LeaseId;
use prost::Message;

use crate::cluster_version::{CLUSTER_VERSION_MAX, SENDER_CHECKS_VERSION};
use crate::command_error::CommandError;
use crate::permission::{Permissions, check_alarm_change};

/// The `auth_revision` of a command without a user that the member proposes for itself. It needs no permission.
pub const OWN_REVISION: u64 = u64::MAX;

/// The reason why a command was refused because of its sender, or a change of users and roles was refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refused {
    Auth(AuthError),
    /// The bytes are no such request.
    Malformed,
}

impl From<AuthError> for Refused {
    fn from(error: AuthError) -> Refused {
        Refused::Auth(error)
    }
}

impl From<prost::DecodeError> for Refused {
    fn from(_: prost::DecodeError) -> Refused {
        Refused::Malformed
    }
}

impl From<Refused> for CommandError {
    fn from(refused: Refused) -> CommandError {
        match refused {
            Refused::Auth(error) => error.into(),
            Refused::Malformed => CommandError::Malformed,
        }
    }
}

/// Checks a change of members before the leader proposes it, by the rules of the newest cluster version.
pub fn check_member_change(auth_state: &AuthState, command: &Command) -> Result<(), CommandError> {
    Ok(check(auth_state, None, CLUSTER_VERSION_MAX, command.kind(), command)?)
}

/// Checks that the sender of a command may do what it does, under the auth state at the command's position in the log.
///
/// An entry must have the same outcome in every release, so a stricter rule counts only from its `cluster_version` on.
///
/// `leases` is `None` if the command names no lease.
pub(crate) fn check(
    auth_state: &AuthState,
    leases: Option<&Table>,
    cluster_version: u32,
    kind: CommandKind,
    command: &Command,
) -> Result<(), Refused> {
    if !auth_state.is_enabled() || is_own(command) {
        return Ok(());
    }
    let claim = Claim { user: &command.user, revision: command.auth_revision };
    let checks_senders = cluster_version >= SENDER_CHECKS_VERSION;
    if checks_senders {
        auth_state.check_account(claim)?;
    }
    let request = || command.request.clone();
    let permissions = || -> Result<_, AuthError> {
        let leases = move || leases.map_or_else(LeaseView::default, Table::view);
        Ok(Permissions { key_access: auth_state.key_access(claim)?, leases })
    };
    match kind {
        CommandKind::Put => permissions()?.check_put(&PutRequest::decode(request())?)?,
        CommandKind::DeleteRange => {
            permissions()?.check_delete_range(&DeleteRangeRequest::decode(request())?)?;
        }
        CommandKind::Txn => permissions()?.check_txn(&TxnRequest::decode(request())?)?,
        // As in etcd, any user may grant one, whatever the revision of its token.
        CommandKind::LeaseGrant if command.user.is_empty() => {
            return Err(AuthError::NoUserName.into());
        }
        CommandKind::LeaseGrant => {}
        CommandKind::LeaseRevoke => {
            let LeaseRevokeRequest { id } = LeaseRevokeRequest::decode(request())?;
            permissions()?.check_lease_write(LeaseId(id))?;
        }
        CommandKind::Compaction => {
            auth_state.check_privilege(&command.user, Privilege::Maintain)?
        }
        CommandKind::Alarm => {
            // A request that cannot be decoded disarms nothing, and so needs the role `root`.
            let request = AlarmRequest::decode(request()).unwrap_or_default();
            check_alarm_change(auth_state, &command.user, &request)?;
        }
        CommandKind::Downgrade | CommandKind::Quota | CommandKind::Auth => {
            auth_state.check_root(&command.user)?;
        }
        CommandKind::MemberAdd
        | CommandKind::MemberRemove
        | CommandKind::MemberUpdate
        | CommandKind::MemberPromote => {
            if checks_senders {
                auth_state.check_root(&command.user)?;
            }
        }
        // Only members propose these.
        CommandKind::Unspecified
        | CommandKind::MemberAttributes
        | CommandKind::LeaseExpire
        | CommandKind::LeaseCheckpoint
        | CommandKind::MemberObserve
        | CommandKind::RaiseClusterVersion => {}
    }
    Ok(())
}

/// True for a command that a member proposed for itself.
fn is_own(command: &Command) -> bool {
    command.auth_revision == OWN_REVISION && command.user.is_empty()
}

/// Changes users, roles, permissions or privileges.
pub(crate) fn apply(auth_state: &mut Arc<AuthState>, request: Bytes) -> Result<(), Refused> {
    let change = AuthChange::decode(request)?.change.ok_or(Refused::Malformed)?;
    // A clone shares everything that does not change. Readers keep the auth state that they have.
    let mut changed = AuthState::clone(auth_state);
    apply_to(&mut changed, change)?;
    *auth_state = Arc::new(changed);
    Ok(())
}

fn apply_to(auth_state: &mut AuthState, encoded: EncodedChange) -> Result<(), Refused> {
    let secret = |bytes: Bytes| Secret::new(Bytes::copy_from_slice(&bytes));
    let known = |privilege| Privilege::from_number(privilege).ok_or(Refused::Malformed);
    let change = match encoded {
        EncodedChange::Enable(_) => Change::Enable,
        EncodedChange::Disable(_) => Change::Disable,
        EncodedChange::AddUser(user) => {
            Change::AddUser { name: user.name, password: user.password_hash.map(secret) }
        }
        EncodedChange::DeleteUser(name) => Change::DeleteUser { name },
        EncodedChange::ChangePassword(user) => {
            Change::ChangePassword { name: user.name, password: secret(user.password_hash) }
        }
        EncodedChange::GrantRole(pair) => Change::GrantRole { user: pair.user, role: pair.role },
        EncodedChange::RevokeRole(pair) => Change::RevokeRole { user: pair.user, role: pair.role },
        EncodedChange::AddRole(name) => Change::AddRole { name },
        EncodedChange::DeleteRole(name) => Change::DeleteRole { name },
        EncodedChange::GrantPermission(AuthPermission { role, access, key, range_end }) => {
            let access = Access::from_number(access).ok_or(Refused::Malformed)?;
            // Copied, so that a key does not keep its whole entry in memory.
            let key = Bytes::copy_from_slice(&key);
            let range_end = Bytes::copy_from_slice(&range_end);
            Change::GrantPermission { role, permission: Permission { access, key, range_end } }
        }
        EncodedChange::RevokePermission(AuthPermission { role, key, range_end, .. }) => {
            Change::RevokePermission { role, key, range_end }
        }
        EncodedChange::TokenKey(key) => Change::SetTokenKey { key: secret(key) },
        EncodedChange::GrantPrivilege(AuthPrivilege { role, privilege }) => {
            Change::GrantPrivilege { role, privilege: known(privilege)? }
        }
        EncodedChange::RevokePrivilege(AuthPrivilege { role, privilege }) => {
            Change::RevokePrivilege { role, privilege: known(privilege)? }
        }
    };
    Ok(auth_state.apply(change)?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kvorum_disk::{Disk, FaultyDisk};
    use kvorum_mvcc as mvcc;
    use kvorum_proto::api::etcdserverpb::AlarmType;
    use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
    use kvorum_proto::entry::{
        AuthAddUser, AuthChangePassword, AuthEnable, AuthUserRole, Batch, Entry, MemberAdd,
        RaiseClusterVersion,
    };
    use kvorum_proto::wire::{CompactionRequest, LeaseGrantRequest};
    use kvorum_types::{ClusterId, Incarnation, MemberId, Position};

    use super::*;
    use crate::checkpoint::{BackupCheck, BackupFile, CheckpointStep};
    use crate::command::{BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION};
    use crate::machine::Payload;
    use crate::open::{LogExtent, Opened, open};

    const ME: (MemberId, Incarnation) = (MemberId(1), Incarnation(1));
    const DIR: &str = "/data/member";

    /// A machine with its disk, and the log that it restarts with.
    struct Restartable {
        disk: Arc<FaultyDisk>,
        log: Vec<Payload>,
        opened: Opened,
    }

    fn start(disk: &Arc<FaultyDisk>) -> Opened {
        open(disk.clone(), Path::new(DIR), mvcc::Config::default(), LogExtent::default())
            .expect("the disk opens")
    }

    fn at(index: usize) -> Position {
        Position::new(1, index as u64)
    }

    impl Restartable {
        fn new() -> Restartable {
            let disk = Arc::new(FaultyDisk::new());
            Restartable { opened: start(&disk), disk, log: Vec::new() }
        }

        fn apply(&mut self, command: Command) -> Result<(), CommandError> {
            let batch = Batch {
                origin: ME.0.0,
                incarnation: ME.1.0,
                sequence: 1,
                commands: vec![command],
                format_version: BATCH_FORMAT_VERSION,
            };
            let payload = Payload::Commands(
                Entry { batches: vec![batch], second: None }.encode_to_vec().into(),
            );
            let position = at(self.log.len());
            self.log.push(payload.clone());
            let mut batches = self.opened.machine.apply(position, payload, Some(ME)).unwrap();
            self.opened.machine.publish();
            batches.remove(0).outcomes.remove(0).map(drop)
        }

        fn change(&mut self, change: EncodedChange) {
            let request = AuthChange { change: Some(change) };
            self.apply(own(CommandKind::Auth, &request)).unwrap();
        }

        /// The user `root`, and `ada`, who may do everything with the key `a`.
        fn add_users(&mut self) {
            let role =
                |user: &str, role: &str| AuthUserRole { user: user.into(), role: role.into() };
            let user = |name: &str| {
                let password_hash = Some("hash".into());
                EncodedChange::AddUser(AuthAddUser { name: name.into(), password_hash })
            };
            self.change(user("root"));
            self.change(EncodedChange::GrantRole(role("root", "root")));
            self.change(user("ada"));
            self.change(EncodedChange::AddRole("app".to_owned()));
            self.change(EncodedChange::GrantPermission(AuthPermission {
                role: "app".to_owned(),
                access: Access::ReadWrite.number(),
                key: "a".into(),
                range_end: Bytes::new(),
            }));
            self.change(EncodedChange::GrantRole(role("ada", "app")));
            self.change(EncodedChange::TokenKey(vec![7; 32].into()));
            self.change(EncodedChange::Enable(AuthEnable {}));
        }

        fn grant_to_app(&mut self, privilege: Privilege) {
            let grant = AuthPrivilege { role: "app".to_owned(), privilege: privilege.number() };
            self.change(EncodedChange::GrantPrivilege(grant));
        }

        fn auth_state(&self) -> Arc<AuthState> {
            self.opened.machine.reader().auth().state()
        }

        fn checkpoint(&mut self) {
            let pending = self.opened.machine.checkpoint(Arc::new(|| ())).unwrap();
            self.opened.maintainer.flush().unwrap();
            let mut writer = self.opened.checkpoints.writer(pending);
            while let CheckpointStep::More = writer.step(|_| true).unwrap() {}
        }

        /// Starts again on the same disk.
        fn restart(self) -> Restartable {
            let Restartable { disk, log, opened } = self;
            drop(opened);
            let mut opened = start(&disk);
            let machine = &mut opened.machine;
            let next = machine.applied().map_or(0, |applied| applied.index as usize + 1);
            for (index, payload) in log.iter().enumerate().skip(next) {
                machine.apply(at(index), payload.clone(), None).unwrap();
            }
            machine.publish();
            Restartable { disk, log, opened }
        }
    }

    fn by(user: &str, auth_revision: u64, kind: CommandKind, request: &impl Message) -> Command {
        Command {
            kind: kind as i32,
            format_version: COMMAND_FORMAT_VERSION,
            user: user.to_owned(),
            auth_revision,
            request: request.encode_to_vec().into(),
        }
    }

    fn own(kind: CommandKind, request: &impl Message) -> Command {
        by("", OWN_REVISION, kind, request)
    }

    fn put(key: &'static str, lease: i64) -> PutRequest {
        PutRequest { key: key.into(), lease, ..PutRequest::default() }
    }

    #[test]
    fn a_command_needs_the_permission_of_its_sender_where_it_is_applied() {
        let mut member = Restartable::new();
        assert_eq!(member.apply(by("", 0, CommandKind::Put, &put("b", 0))), Ok(()));
        member.add_users();
        let revision = member.auth_state().revision();
        let denied = |error: AuthError| Err(CommandError::Auth(error));
        for (user, revision, key, expected) in [
            ("", 0, "a", denied(AuthError::NoUserName)),
            ("ada", revision, "a", Ok(())),
            ("ada", revision, "b", denied(AuthError::PermissionDenied)),
            ("ada", revision - 1, "a", denied(AuthError::OldRevision)),
            ("bob", revision, "a", denied(AuthError::PermissionDenied)),
            ("root", revision, "b", Ok(())),
            ("", OWN_REVISION, "b", Ok(())),
        ] {
            let put = by(user, revision, CommandKind::Put, &put(key, 0));
            assert_eq!(member.apply(put), expected, "{user} {revision} {key}");
        }
        let change = AuthChange { change: Some(EncodedChange::DeleteUser("bob".to_owned())) };
        let by_ada = by("ada", revision, CommandKind::Auth, &change);
        assert_eq!(member.apply(by_ada), denied(AuthError::PermissionDenied));
    }

    /// The command of `root` was admitted, and then its password was changed. The last two commands have no user, or `ada`.
    #[test]
    fn ended_access_is_refused_when_applied_only_from_its_cluster_version_on() {
        for cluster_version in [SENDER_CHECKS_VERSION - 1, SENDER_CHECKS_VERSION] {
            let mut member = Restartable::new();
            let raise = RaiseClusterVersion { cluster_version, ..RaiseClusterVersion::default() };
            member.apply(own(CommandKind::RaiseClusterVersion, &raise)).unwrap();
            member.add_users();
            let admitted = member.auth_state().revision();
            let add_role = |name: &str| {
                let change = AuthChange { change: Some(EncodedChange::AddRole(name.to_owned())) };
                by("root", admitted, CommandKind::Auth, &change)
            };
            let add_member = |user, revision, member_id| {
                let add = MemberAdd { member_id, ..MemberAdd::default() };
                by(user, revision, CommandKind::MemberAdd, &add)
            };
            assert_eq!(member.apply(add_role("first")), Ok(()));
            assert_eq!(member.apply(add_role("second")), Ok(()), "the account is unchanged");
            assert_eq!(member.apply(add_member("root", admitted, 2)), Ok(()));

            let password = AuthChangePassword { name: "root".into(), password_hash: "new".into() };
            member.change(EncodedChange::ChangePassword(password));
            let grant = LeaseGrantRequest { id: 5, ttl: 100 };
            for (command, error) in [
                (add_role("third"), AuthError::OldRevision),
                (add_member("root", admitted, 3), AuthError::OldRevision),
                (by("deleted", admitted, CommandKind::LeaseGrant, &grant), AuthError::OldRevision),
                (add_member("", 0, 4), AuthError::NoUserName),
                (add_member("ada", admitted, 5), AuthError::PermissionDenied),
            ] {
                let is_refused = cluster_version >= SENDER_CHECKS_VERSION;
                let expected = if is_refused { Err(CommandError::Auth(error)) } else { Ok(()) };
                assert_eq!(member.apply(command.clone()), expected, "{command:?}");
            }
        }
    }

    #[test]
    fn the_privilege_maintain_compacts_and_disarms_nospace_and_does_nothing_else() {
        let mut member = Restartable::new();
        member.add_users();
        member.apply(own(CommandKind::Put, &put("b", 0))).unwrap();
        let denied = Err(CommandError::Auth(AuthError::PermissionDenied));
        let compaction = CompactionRequest { revision: 2, ..CompactionRequest::default() };
        let compaction = by("ada", 1, CommandKind::Compaction, &compaction);
        member.grant_to_app(Privilege::Monitor);
        member.grant_to_app(Privilege::Backup);
        assert_eq!(member.apply(compaction.clone()), denied);

        member.grant_to_app(Privilege::Maintain);
        member.checkpoint();
        let mut member = member.restart();
        assert_eq!(member.apply(compaction), Ok(()));
        for (action, alarm, expected) in [
            (AlarmAction::Deactivate, AlarmType::Nospace, Ok(())),
            (AlarmAction::Deactivate, AlarmType::Corrupt, denied.clone()),
            (AlarmAction::Activate, AlarmType::Nospace, denied.clone()),
            (AlarmAction::Activate, AlarmType::Corrupt, denied.clone()),
        ] {
            let request = AlarmRequest { action: action.into(), member_id: 0, alarm: alarm.into() };
            let outcome = member.apply(by("ada", 1, CommandKind::Alarm, &request));
            assert_eq!(outcome, expected, "{action:?} {alarm:?}");
        }
        let revoke = AuthPrivilege { role: "app".to_owned(), privilege: 1 };
        let revoke = AuthChange { change: Some(EncodedChange::RevokePrivilege(revoke)) };
        assert_eq!(member.apply(by("ada", 1, CommandKind::Auth, &revoke)), denied);
    }

    /// Regression test for etcd issues 14571 and 14409, where a restarted member did not know its users.
    #[test]
    fn issues_14571_and_14409_a_restarted_member_knows_its_users() {
        for checkpoint_before in [None, Some(false), Some(true)] {
            let mut member = Restartable::new();
            if checkpoint_before == Some(true) {
                member.apply(own(CommandKind::Put, &put("b", 0))).unwrap();
                member.checkpoint();
            }
            member.add_users();
            if checkpoint_before == Some(false) {
                member.checkpoint();
            }
            let expected = member.auth_state().encode();
            for _ in 0..2 {
                member = member.restart();
                assert_eq!(member.auth_state().encode(), expected, "{checkpoint_before:?}");
            }
            let by_nobody = by("", 0, CommandKind::Put, &put("a", 0));
            assert!(member.apply(by_nobody).is_err(), "{checkpoint_before:?}");
        }
    }

    /// Regression test for etcd issue 14648, where a member that got a snapshot continued with its old users.
    #[test]
    fn issue_14648_a_snapshot_brings_its_users() {
        let (mut from, mut to) = (Restartable::new(), Restartable::new());
        from.add_users();
        from.checkpoint();
        let info = from.opened.checkpoints.latest().unwrap();
        let mut reader = from.opened.checkpoints.read(&info, None).unwrap();
        let mut receiver = to.opened.checkpoints.receive(None);
        receiver.write(&reader.read_at(0, usize::MAX).unwrap()).unwrap();
        to.opened.machine.install(receiver.finish().unwrap()).unwrap();
        assert_eq!(to.auth_state().encode(), from.auth_state().encode());
    }

    #[test]
    fn a_refused_revoke_stays_refused_after_a_restart() {
        let mut member = Restartable::new();
        member.apply(own(CommandKind::Put, &put("b", 0))).unwrap();
        member.checkpoint();
        member.add_users();
        let revision = member.auth_state().revision();
        let grant = LeaseGrantRequest { id: 5, ttl: 100 };
        member.apply(own(CommandKind::LeaseGrant, &grant)).unwrap();
        member.apply(own(CommandKind::Put, &put("b", 5))).unwrap();
        let revoke = by("ada", revision, CommandKind::LeaseRevoke, &LeaseRevokeRequest { id: 5 });
        let denied = Err(CommandError::Auth(AuthError::PermissionDenied));
        assert_eq!(member.apply(revoke), denied);
        // Now the lease has no keys any more.
        member.apply(own(CommandKind::Put, &put("b", 0))).unwrap();
        let member = member.restart();
        let leases = member.opened.machine.reader().leases();
        assert!(leases.get(LeaseId(5)).is_some());
        assert!(member.auth_state().is_enabled());
    }

    #[test]
    fn a_backup_has_the_users_but_not_the_key_for_tokens() {
        let mut member = Restartable::new();
        member.add_users();
        let pin = member.opened.machine.pin().unwrap();
        let mut backup = member.opened.checkpoints.backup(pin, ClusterId::default(), None);
        let bytes = backup.read_at(0, usize::MAX).unwrap();
        assert!(!bytes.windows(32).any(|window| window == [7; 32]));
        let path = Path::new("/data/backup");
        let file = member.disk.open(path, kvorum_disk::OpenMode::Replace).unwrap();
        file.write_all_at(0, &[&bytes]).unwrap();
        let found = BackupFile::verify(&*member.disk, path, BackupCheck::Digest).unwrap();
        let auth = crate::checkpoint::InitialState::auth(&found);
        assert_eq!(auth.encode(), member.auth_state().without_token_key().encode());
        assert!(auth.is_enabled());
    }
}
