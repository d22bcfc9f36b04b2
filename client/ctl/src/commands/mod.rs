//! The commands of kvorumctl. Each file has the flags, the arguments and the code of one command; [`cli`] reads the command
//! line.

mod alarm;
mod auth;
mod backup;
mod check_disk;
mod child;
pub mod cli;
mod compaction;
mod compare;
mod completion;
mod defrag;
mod del;
mod doctor;
mod downgrade;
mod du;
mod elect;
mod endpoint;
mod get;
mod heap;
mod history;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod move_leader;
mod options;
mod page;
mod put;
mod quota;
mod role;
mod snapshot;
mod top;
mod txn;
mod undo;
mod usage;
mod user;
mod version;
mod watch;
mod words;

use std::ffi::OsString;
use std::io::{Stdout, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use bytes::Bytes;
use clap::{ArgMatches, Command};

use crate::bench;
use crate::failure::{Failure, Result};
use crate::flags::Flags;
use crate::go::quote::quoted;
use crate::output::terminal::{self, IgnoreClosed, Output};

/// Returns every command, in the order in which help shows them.
pub fn all() -> Vec<Command> {
    vec![
        get::command(),
        put::command(),
        del::command(),
        // Letters that were enough before there were `top`, `help`, `undo`, `doctor` and `backup`.
        txn::command().alias("t"),
        watch::command(),
        history::command(),
        undo::command(),
        compaction::command(),
        lease::command(),
        lock::command(),
        elect::command(),
        endpoint::command(),
        member::command(),
        move_leader::command(),
        alarm::command(),
        doctor::command(),
        du::command(),
        quota::command(),
        defrag::command(),
        snapshot::command(),
        backup::command(),
        make_mirror::command(),
        downgrade::command().alias("do"),
        auth::command(),
        user::command().alias("u"),
        role::command(),
        heap::command().aliases(["h", "he"]),
        top::command(),
        bench::check::command().subcommand(check_disk::command()),
        bench::command().alias("b"),
        version::command(),
        options::command(),
        completion::command(),
        usage::command(),
    ]
}

/// Runs the command that was chosen on the command line.
pub async fn run(matches: &ArgMatches) -> Result {
    let Some((name, matches)) = matches.subcommand() else { return help(&[]) };
    match name {
        "get" => get::run(matches).await,
        "put" => put::run(matches).await,
        "del" => del::run(matches).await,
        "txn" => txn::run(matches).await,
        "watch" => watch::run(matches).await,
        "history" => history::run(matches).await,
        "undo" => undo::run(matches).await,
        "compaction" => compaction::run(matches).await,
        "lease" => lease::run(matches).await,
        "lock" => lock::run(matches).await,
        "elect" => elect::run(matches).await,
        "endpoint" => endpoint::run(matches).await,
        "member" => member::run(matches).await,
        "move-leader" => move_leader::run(matches).await,
        "alarm" => alarm::run(matches).await,
        "doctor" => doctor::run(matches).await,
        "du" => du::run(matches).await,
        "quota" => quota::run(matches).await,
        "snapshot" => snapshot::run(matches).await,
        "backup" => backup::run(matches).await,
        "make-mirror" => make_mirror::run(matches).await,
        "defrag" => defrag::run(matches).await,
        "downgrade" => downgrade::run(matches).await,
        "auth" => auth::run(matches).await,
        "user" => user::run(matches).await,
        "role" => role::run(matches).await,
        "heap" => heap::run(matches).await,
        "top" => top::run(matches).await,
        "check" | "bench" => match matches.subcommand() {
            Some(("disk", matches)) if name == "check" => check_disk::run(matches).await,
            Some((kind, matches)) if name == "check" => bench::check::run(kind, matches).await,
            Some((kind, matches)) => bench::run(kind, matches).await,
            None => help(&[name]),
        },
        "version" => version::run(),
        "options" => options::run(),
        "help" => usage::run(matches),
        "completion" => completion::run(matches),
        _ => help(&[]),
    }
}

/// Prints the help of the command at the end of `path`.
fn help(path: &[&str]) -> Result {
    let mut root = page::with_pages(cli::command());
    root.build();
    let mut command = &mut root;
    for name in path {
        command = command.find_subcommand_mut(name).expect("a command of ours");
    }
    let help = page::finished(&command.render_help().to_string());
    Ok(output().write_all(help.as_bytes())?)
}

/// Standard output, to which answers are printed. A terminal gets control characters as text, and a closed pipe nothing.
fn output() -> Output<IgnoreClosed<Stdout>> {
    terminal::standard()
}

/// Returns the bytes of an argument unchanged.
fn bytes(argument: OsString) -> Bytes {
    argument.into_vec().into()
}

/// Returns an argument that names a user or a role.
fn name(argument: OsString) -> Result<String> {
    argument.into_string().map_err(|argument| {
        Failure::usage(format!("the name {} is not UTF-8", quoted(argument.as_bytes())))
    })
}

/// Returns the arguments, which name users or roles. Fails with the message `missing` if there are more or fewer.
fn names<const COUNT: usize>(matches: &ArgMatches, missing: &str) -> Result<[String; COUNT]> {
    let arguments = <[OsString; COUNT]>::try_from(matches.arguments());
    let arguments = arguments.map_err(|_| Failure::usage(missing))?;
    let names = arguments.into_iter().map(name).collect::<Result<Vec<String>>>()?;
    names.try_into().map_err(|_| Failure::usage(missing))
}
