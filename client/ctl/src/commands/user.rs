//! `user`: adds, changes, lists and deletes users.

use std::io::Write;

use clap::{ArgMatches, Command};

use super::{help, names, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::password;
use crate::session::Session;

pub fn command() -> Command {
    let interactive = || {
        flags::switch(
            "interactive",
            "ask for the password; if false, read it from standard input [default: true]",
        )
    };
    let add = flags::command("add", "Adds a new user")
        .long_about(
            "Adds a new user, without any role.\n\n\
             The password is asked for, unless it follows the name or a flag. Others can see passwords on a command line: \
             in scripts, use --interactive=false and a pipe.",
        )
        .override_usage("kvorumctl user add [OPTIONS] <user name or user:password>")
        .arg(interactive())
        .arg(flags::text("new-user-password", "password of the new user"))
        .arg(flags::switch(
            "no-password",
            "create a user without a password, known only by the common name of a certificate",
        ));
    let delete = flags::command("delete", "Deletes a user")
        .override_usage("kvorumctl user delete [OPTIONS] <user name>");
    let get = flags::command("get", "Gets detailed information of a user")
        .override_usage("kvorumctl user get [OPTIONS] <user name>")
        .arg(flags::switch("detail", "print the permissions of the user's roles"));
    let list = flags::command("list", "Lists all users");
    let passwd = flags::command("passwd", "Changes password of user")
        .long_about("Changes the password of a user. It has to log in again everywhere.")
        .override_usage("kvorumctl user passwd [OPTIONS] <user name>")
        .arg(interactive());
    let grant = flags::command("grant-role", "Grants a role to a user")
        .override_usage("kvorumctl user grant-role [OPTIONS] <user name> <role name>");
    let revoke = flags::command("revoke-role", "Revokes a role from a user")
        .override_usage("kvorumctl user revoke-role [OPTIONS] <user name> <role name>");
    flags::group("user", "Adds, changes, lists and deletes users")
        .subcommands([add, delete, get, list, passwd, grant, revoke])
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("add", matches)) => add(matches).await,
        Some(("delete", matches)) => delete(matches).await,
        Some(("get", matches)) => get(matches).await,
        Some(("list", matches)) => list(matches).await,
        Some(("passwd", matches)) => passwd(matches).await,
        Some(("grant-role", matches)) => grant_role(matches).await,
        Some(("revoke-role", matches)) => revoke_role(matches).await,
        _ => help(&["user"]),
    }
}

async fn add(matches: &ArgMatches) -> Result {
    let [given] = names(matches, "user add command requires user name as its argument")?;
    kvorum_client::secrets::hide_password_in_process_list(&given);
    let (name, password) = match (matches.text("new-user-password"), given.split_once(':')) {
        _ if matches.is_on("no-password") => (given.as_str(), None),
        ("", Some(("", _))) => {
            return Err(Failure::usage("empty user name is not allowed"));
        }
        ("", Some((name, password))) => (name, Some(password.to_owned())),
        ("", None) => (given.as_str(), Some(new_password(matches, &given)?)),
        (password, _) => (given.as_str(), Some(password.to_owned())),
    };
    let session = Session::open(matches).await?;
    let answer = match password {
        Some(password) => session.client.user_add(name, password).await?,
        None => session.client.user_add_without_password(name).await?,
    };
    let line = format!("User {name} created");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

/// Asks for a new password, or reads it from standard input if the user wants that.
fn new_password(matches: &ArgMatches, user: &str) -> Result<String> {
    if matches.get_one("interactive").copied().unwrap_or(true) {
        return password::ask_new(user);
    }
    password::read().map_err(Failure::error)
}

async fn delete(matches: &ArgMatches) -> Result {
    let [name] = names(matches, "user delete command requires user name as its argument")?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_delete(&name).await?;
    let line = format!("User {name} deleted");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

async fn get(matches: &ArgMatches) -> Result {
    let [name] = names(matches, "user get command requires user name as its argument")?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_get(&name).await?;
    if !matches.is_on("detail") {
        return session.printer.user(&mut output(), &name, &answer);
    }
    let mut privileges = super::role::privileges(&session).await?;
    writeln!(output(), "User: {name}")?;
    for role in &answer.roles {
        writeln!(output())?;
        let permissions = session.client.role_get(role).await?;
        let privileges = privileges.remove(role).unwrap_or_default();
        session.printer.role(&mut output(), role, &permissions, &privileges)?;
    }
    Ok(())
}

async fn list(matches: &ArgMatches) -> Result {
    let [] = names(matches, "user list command requires no arguments")?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_list().await?;
    session.printer.users(&mut output(), &answer)
}

async fn passwd(matches: &ArgMatches) -> Result {
    let [name] = names(matches, "user passwd command requires user name as its argument")?;
    let password = new_password(matches, &name)?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_change_password(name, password).await?;
    session.printer.auth_change(&mut output(), b"Password updated", answer.header, &answer)
}

async fn grant_role(matches: &ArgMatches) -> Result {
    let missing = "user grant command requires user name and role name as its argument";
    let [user, role] = names(matches, missing)?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_grant_role(&user, &role).await?;
    let line = format!("Role {role} is granted to user {user}");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}

async fn revoke_role(matches: &ArgMatches) -> Result {
    let missing = "user revoke-role requires user name and role name as its argument";
    let [user, role] = names(matches, missing)?;
    let session = Session::open(matches).await?;
    let answer = session.client.user_revoke_role(&user, &role).await?;
    let line = format!("Role {role} is revoked from user {user}");
    session.printer.auth_change(&mut output(), line.as_bytes(), answer.header, &answer)
}
