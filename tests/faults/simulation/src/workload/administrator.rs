//! A client that changes quotas and permissions while the others write.
//!
//! Both make members refuse writes when they apply them. A member that decides otherwise than its peers, after a restart or
//! a snapshot, has another revision and another hash. Only the keys of the mixed clients are ever refused for long.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_consensus::{Environment, LeaseError, Member, ProposeError, ReadBarrierError, Sender};
use kvorum_machine::Reply;
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{
    AuthAddUser, AuthChange, AuthEnable, AuthPermission, AuthPrivilege, AuthUserRole, CommandKind,
    Quota, QuotaChange, quota_change,
};
use kvorum_types::LeaseId;
use prost::Message;

use super::client::Client;
use super::connection::{ClientWorld, Served};
use super::kv;
use super::record::Recorder;
use super::words::prefix_end;
use crate::switches::Switches;

/// The name of the clients' user, and of its role.
const USER: &str = "app";
const ROOT: &str = "root";
/// The user that compacts, and its role. It has only the privilege `maintain`, so a member that has lost that refuses compactions.
const JANITOR: &str = "janitor";

/// The number of the privilege `maintain`.
const MAINTAIN: i32 = 2;

/// The number of the access that allows reading and writing.
const READ_WRITE: i32 = 2;

/// The longest pause between two changes, and between two attempts.
const REST: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);

/// Changes quotas and permissions until the world is over.
pub async fn run<S: ClientWorld>(world: S, switches: Switches) {
    // Its requests are not part of the history.
    let mut client = Client::new(world, 0, Recorder::default());
    if switches.has_users {
        for change in first_rules() {
            let request = AuthChange { change: Some(change) };
            while !client.world.is_over() && !send(&mut client, CommandKind::Auth, &request).await {
                client.rest(RETRY).await;
            }
        }
    }
    while (switches.has_quotas || switches.has_users) && !client.world.is_over() {
        if switches.has_quotas {
            let request = quota_change(&client);
            send(&mut client, CommandKind::Quota, &request).await;
        }
        if switches.has_users {
            let permission = permission(kv::PREFIX.into(), prefix_end(kv::PREFIX));
            let change = match client.once_in(4) {
                true => Change::RevokePermission(permission),
                false => Change::GrantPermission(permission),
            };
            send(&mut client, CommandKind::Auth, &AuthChange { change: Some(change) }).await;
        }
        client.rest(REST).await;
    }
}

/// Checks that all members have the same quotas, permissions and privileges. Returns the difference.
pub fn check(world: &impl ClientWorld) -> Option<String> {
    let connections = world.machines().into_iter().filter_map(|id| world.connection(id));
    let mut held: Vec<_> = connections
        .map(|connection| {
            let rules = connection.reader.auth().state();
            let permissions = rules.role(USER).map(<[_]>::to_vec);
            let privileges: Vec<_> = rules.privileges(JANITOR).collect();
            (
                connection.reader.quotas(),
                rules.is_enabled(),
                rules.revision(),
                permissions,
                privileges,
            )
        })
        .collect();
    held.dedup();
    (held.len() > 1).then(|| format!("members differ in quotas or users: {held:?}"))
}

/// True if the change was applied, or refused because an earlier attempt was.
async fn send<S: ClientWorld>(
    client: &mut Client<S>,
    kind: CommandKind,
    request: &impl Message,
) -> bool {
    let Some(connection) = client.connection().await else { return false };
    let proposing = connection.served.propose(kind, request.encode_to_vec().into());
    let answer = client.within(&connection, proposing).await;
    matches!(answer, Some(Ok(_) | Err(ProposeError::Command(_))))
}

fn permission(key: Bytes, range_end: Bytes) -> AuthPermission {
    AuthPermission { role: USER.to_owned(), access: READ_WRITE, key, range_end }
}

/// The changes that enable authentication. The clients' user may write every key.
fn first_rules() -> [Change; 13] {
    let add_user =
        |name: &str| Change::AddUser(AuthAddUser { name: name.to_owned(), password_hash: None });
    let grant_role = |name: &str| {
        Change::GrantRole(AuthUserRole { user: name.to_owned(), role: name.to_owned() })
    };
    let grant = |key, range_end| Change::GrantPermission(permission(key, range_end));
    [
        Change::AddRole(JANITOR.to_owned()),
        Change::GrantPrivilege(AuthPrivilege { role: JANITOR.to_owned(), privilege: MAINTAIN }),
        add_user(JANITOR),
        grant_role(JANITOR),
        add_user(ROOT),
        grant_role(ROOT),
        add_user(USER),
        Change::AddRole(USER.to_owned()),
        grant_role(USER),
        grant("\0".into(), kv::PREFIX.into()),
        grant(kv::PREFIX.into(), prefix_end(kv::PREFIX)),
        grant(prefix_end(kv::PREFIX), "\0".into()),
        Change::Enable(AuthEnable {}),
    ]
}

fn quota_change<S: ClientWorld>(client: &Client<S>) -> QuotaChange {
    let mut quota = Quota { prefix: kv::PREFIX.into(), ..Quota::default() };
    match client.world.random(4) {
        0 => return QuotaChange { change: Some(quota_change::Change::Delete(quota.prefix)) },
        1 => quota.key_count_max = Some(2 + client.world.random(4)),
        2 => quota.live_bytes_max = Some(500 + client.world.random(5_000)),
        _ => quota.history_bytes_max = Some(5_000 + client.world.random(100_000)),
    }
    QuotaChange { change: Some(quota_change::Change::Set(quota)) }
}

/// A member whose clients are users. As the server does, it names the revision of the rules that it knows.
pub struct WithUsers<E: Environment>(pub Member<E>);

impl<E: Environment> Served for WithUsers<E> {
    fn propose(
        &self,
        kind: CommandKind,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Reply, ProposeError>> {
        let name = Arc::from(match kind {
            CommandKind::Quota | CommandKind::Auth => ROOT,
            CommandKind::Compaction => JANITOR,
            _ => USER,
        });
        let auth_revision = self.0.reader().auth().state().revision();
        let sender = Sender::User { name, auth_revision };
        async move {
            let reply = self.0.propose_command(sender, kind, request, None).await?;
            // The command has been applied, so a failed read must not look like a refusal.
            reply.complete().map_err(|_| ProposeError::Timeout)
        }
        .boxed()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>> {
        Served::read_barrier(&self.0)
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), ReadBarrierError>> {
        Served::caught_up(&self.0)
    }

    fn keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<i64, LeaseError>> {
        Served::keep_alive(&self.0, id)
    }

    fn time_to_live(&self, id: LeaseId) -> BoxFuture<'_, Result<Option<i64>, LeaseError>> {
        Served::time_to_live(&self.0, id)
    }
}
