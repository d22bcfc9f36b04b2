//! `role`: adds, lists and deletes roles, and changes their permissions and privileges.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::{ArgMatches, Command};
use kvorum_client::{Access, Error, Permission, Privilege};
use tonic::Code;

use super::{bytes, help, name, names, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::output::auth::interval;
use crate::session::Session;

pub fn command() -> Command {
    let add = flags::command("add", "Adds a new role")
        .long_about("Adds a new role, without permissions.")
        .override_usage("kvorumctl role add [OPTIONS] <role name>");
    let delete = flags::command("delete", "Deletes a role")
        .long_about("Deletes a role, and revokes it from all users.")
        .override_usage("kvorumctl role delete [OPTIONS] <role name>");
    let get = flags::command("get", "Gets detailed information of a role")
        .long_about("Prints the keys that a role may read, those that it may write, and its privileges if it has any.")
        .override_usage("kvorumctl role get [OPTIONS] <role name>");
    let list = flags::command("list", "Lists all roles");
    let from_key = "all keys from the given one on";
    let grant = flags::command("grant-permission", "Grants a key to a role")
        .long_about(
            "Allows a role to read, to write or both: a key, the keys from the first to the second without it, or those \
             that a flag selects.\n\nThe permission type is read, write or readwrite.",
        )
        .override_usage(
            "kvorumctl role grant-permission [OPTIONS] <role name> <permission type> <key> [endkey]",
        )
        .arg(flags::switch("prefix", "grant all keys with the given prefix"))
        .arg(flags::switch("from-key", from_key));
    let revoke = flags::command("revoke-permission", "Revokes a key from a role")
        .long_about("Revokes a permission. Name its keys as they were granted.")
        .override_usage("kvorumctl role revoke-permission [OPTIONS] <role name> <key> [endkey]")
        .arg(flags::switch("prefix", "revoke all keys with the given prefix"))
        .arg(flags::switch("from-key", from_key));
    let grant_privilege = flags::command("grant-privilege", "Grants a privilege to a role")
        .long_about(
            "Allows a role some calls that otherwise need the role root. Not in etcd.\n\n\
             monitor: doctor, backup status, du, quota list. Reveals the names and sizes of keys, but no values.\n\
             maintain: compaction, defrag, move-leader, and alarm disarm for NOSPACE.\n\
             backup: snapshot save, backup now. Reveals all data, including the hashes of passwords.",
        )
        .override_usage("kvorumctl role grant-privilege [OPTIONS] <role name> <monitor|maintain|backup>");
    let revoke_privilege = flags::command("revoke-privilege", "Revokes a privilege from a role")
        .override_usage(
            "kvorumctl role revoke-privilege [OPTIONS] <role name> <monitor|maintain|backup>",
        );
    flags::group("role", "Adds, changes, lists and deletes roles").subcommands([
        add,
        delete,
        get,
        list,
        grant,
        revoke,
        grant_privilege,
        revoke_privilege,
    ])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("add", matches)) => add(matches).await,
        Some(("delete", matches)) => delete(matches).await,
        Some(("get", matches)) => get(matches).await,
        Some(("list", matches)) => list(matches).await,
        Some(("grant-permission", matches)) => grant(matches).await,
        Some(("revoke-permission", matches)) => revoke(matches).await,
        Some(("grant-privilege", matches)) => grant_privilege(matches).await,
        Some(("revoke-privilege", matches)) => revoke_privilege(matches).await,
        _ => help(&["role"]),
    }
}

async fn add(matches: &ArgMatches) -> Result {
    let [role] = names(matches, "role add command requires role name as its argument")?;
    let session = Session::open(matches).await?;
    let answer = session.client.role_add(&role).await?;
    let line = format!("Role {role} created");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

async fn delete(matches: &ArgMatches) -> Result {
    let [role] = names(matches, "role delete command requires role name as its argument")?;
    let session = Session::open(matches).await?;
    let answer = session.client.role_delete(&role).await?;
    let line = format!("Role {role} deleted");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

async fn get(matches: &ArgMatches) -> Result {
    let [role] = names(matches, "role get command requires role name as its argument")?;
    let session = Session::open(matches).await?;
    let answer = session.client.role_get(&role).await?;
    let privileges = privileges(&session).await?.remove(&role).unwrap_or_default();
    session.printer.role(&mut output(), &role, &answer, &privileges)
}

/// The privileges of the roles that the user may see.
pub async fn privileges(session: &Session) -> Result<BTreeMap<String, Vec<Privilege>>> {
    match session.client.privileges().await {
        // An etcd has no privileges, and neither has an older kvorum or one that follows an etcd.
        Err(error) if error.code() == Code::Unimplemented => Ok(BTreeMap::new()),
        listed => Ok(listed?),
    }
}

async fn list(matches: &ArgMatches) -> Result {
    let [] = names(matches, "role list command requires no arguments")?;
    let session = Session::open(matches).await?;
    let answer = session.client.role_list().await?;
    session.printer.roles(&mut output(), &answer)
}

async fn grant(matches: &ArgMatches) -> Result {
    let mut arguments = matches.arguments().into_iter();
    let (Some(role), Some(access), Some(key)) =
        (arguments.next(), arguments.next(), arguments.next())
    else {
        let text = "role grant command requires role name, permission type, and key [endkey] as its argument";
        return Err(Failure::usage(text));
    };
    let role = name(role)?;
    let access = access_named(&access.to_string_lossy())?;
    let permission = permission(matches, access, bytes(key), arguments.next().map(bytes))?;
    let session = Session::open(matches).await?;
    let answer = session.client.role_grant_permission(&role, permission).await?;
    let line = format!("Role {role} updated");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

async fn revoke(matches: &ArgMatches) -> Result {
    let mut arguments = matches.arguments().into_iter();
    let (Some(role), Some(given)) = (arguments.next(), arguments.next()) else {
        let text =
            "role revoke-permission command requires role name and key [endkey] as its argument";
        return Err(Failure::usage(text));
    };
    let role = name(role)?;
    let given = bytes(given);
    // The kind of access does not matter: servers look for the range alone.
    let range = permission(matches, Access::Read, given.clone(), arguments.next().map(bytes))?;
    let Permission { key, range_end, .. } = range;
    let session = Session::open(matches).await?;
    let answer = session.client.role_revoke_permission(&role, key, range_end.clone()).await?;
    let (what, keys) = match range_end.is_empty() {
        true => ("Permission of key ", given.to_vec()),
        false => ("Permission of range ", interval(&given, &range_end)),
    };
    let line = [what.as_bytes(), &keys, b" is revoked from role ", role.as_bytes()];
    session.printer.auth_change(&mut output(), &line.concat(), answer.header, &answer)
}

async fn grant_privilege(matches: &ArgMatches) -> Result {
    let usage = "role grant-privilege requires a role name and a privilege as its arguments";
    let [role, privilege] = names(matches, usage)?;
    let privilege = privilege_named(&privilege)?;
    let session = Session::open(matches).await?;
    session.client.role_grant_privilege(&role, privilege).await.map_err(explained)?;
    let line = format!("Privilege {privilege} is granted to role {role}");
    session.printer.auth_change(&mut output(), line.as_bytes(), None, &())
}

async fn revoke_privilege(matches: &ArgMatches) -> Result {
    let usage = "role revoke-privilege requires a role name and a privilege as its arguments";
    let [role, privilege] = names(matches, usage)?;
    let privilege = privilege_named(&privilege)?;
    let session = Session::open(matches).await?;
    session.client.role_revoke_privilege(&role, privilege).await.map_err(explained)?;
    let line = format!("Privilege {privilege} is revoked from role {role}");
    session.printer.auth_change(&mut output(), line.as_bytes(), None, &())
}

fn privilege_named(text: &str) -> Result<Privilege> {
    Privilege::from_name(&text.to_lowercase()).ok_or_else(|| {
        Failure::usage(format!(
            "invalid privilege {text:?}: it must be monitor, maintain or backup"
        ))
    })
}

fn explained(error: Error) -> Failure {
    match error {
        Error::Status(status) if status.message().starts_with("unknown service") => {
            Failure::error("the server has no privileges: it is an etcd, or a kvorum before 0.5.0")
        }
        other => other.into(),
    }
}

fn access_named(text: &str) -> Result<Access> {
    match text.to_uppercase().as_str() {
        "READ" => Ok(Access::Read),
        "WRITE" => Ok(Access::Write),
        "READWRITE" => Ok(Access::ReadWrite),
        _ => Err(Failure::usage(format!("invalid permission type: {text}"))),
    }
}

/// Combines a key, the end of a range and the flags into a permission.
fn permission(
    matches: &ArgMatches,
    access: Access,
    key: Bytes,
    end: Option<Bytes>,
) -> Result<Permission> {
    let refused = |text: &str| Err(Failure::usage(text));
    match (matches.is_on("prefix"), matches.is_on("from-key"), end) {
        (true, _, Some(_)) if !key.is_empty() => {
            refused("unexpected endkey argument with --prefix flag")
        }
        (_, true, Some(_)) if !key.is_empty() => {
            refused("unexpected endkey argument with --from-key flag")
        }
        (true, true, _) => refused("--from-key and --prefix flags are mutually exclusive"),
        (true, false, _) => Ok(Permission::prefix(access, key)),
        (false, true, _) if key.is_empty() => Ok(Permission::every_key(access)),
        (false, true, _) => Ok(Permission::from_key(access, key)),
        // An empty key is the smallest one, and etcdctl ignores an end behind it.
        (false, false, _) if key.is_empty() => Ok(Permission::key(access, &b"\0"[..])),
        (false, false, Some(end)) => Ok(Permission::range(access, key, end)),
        (false, false, None) => Ok(Permission::key(access, key)),
    }
}
