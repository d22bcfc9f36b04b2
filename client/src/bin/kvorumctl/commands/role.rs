//! `role`: adds, lists and deletes roles, and changes their permissions.

use bytes::Bytes;
use clap::{ArgMatches, Command};
use kvorum_client::{Access, Permission};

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
        .long_about("Prints the keys that a role may read, and those that it may write.")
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
    flags::group("role", "Adds, changes, lists and deletes roles")
        .subcommands([add, delete, get, list, grant, revoke])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("add", matches)) => add(matches).await,
        Some(("delete", matches)) => delete(matches).await,
        Some(("get", matches)) => get(matches).await,
        Some(("list", matches)) => list(matches).await,
        Some(("grant-permission", matches)) => grant(matches).await,
        Some(("revoke-permission", matches)) => revoke(matches).await,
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
    session.printer.role(&mut output(), &role, &answer)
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
