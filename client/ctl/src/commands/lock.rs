//! `lock`: holds a lock until it is stopped, or while a command runs.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command as Child, ExitStatus, Stdio};

use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::RangeResponse;
use kvorum_client::concurrency::{Lock, Mutex, Session as Tenure, SessionOptions};
use kvorum_client::{Error, txn};

use super::child::{how, why_not};
use super::{bytes, output};
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};
use crate::session::Session;
use crate::signals::Signals;

/// Default TTL of the session in seconds.
const TTL: i64 = 10;

pub fn command() -> Command {
    flags::command("lock", "Acquires a named lock")
        .long_about(
            "Waits for the lock with this name, and holds it.\n\n\
             With a command, runs it while the lock is held, with ETCD_LOCK_KEY and ETCD_LOCK_REV in its environment, and exits \
             with its exit code. Without one, prints the lock's key and holds it until it is stopped by SIGINT or SIGTERM. \
             Put -- before a command with flags.\n\n\
             A lock does not by itself prevent two owners from working at once: one may lose it without noticing. Guard \
             critical writes with a transaction that compares the create revision of ETCD_LOCK_KEY.",
        )
        .override_usage("kvorumctl lock [OPTIONS] <lockname> [--] [exec-command [argument]...]")
        .arg(flags::integer("ttl", "seconds after which the lock is lost when the servers cannot be reached [default: 10]"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let mut arguments = matches.arguments().into_iter();
    let name = arguments.next().ok_or_else(|| {
        let text = "lock takes a lock name argument and an optional command to execute";
        Failure::usage(text)
    })?;
    let command: Vec<OsString> = arguments.collect();
    let session = Session::open(matches).await?;
    // Catch signals only once there is something to release.
    let options = SessionOptions::new().ttl(matches.integer("ttl").unwrap_or(TTL));
    let tenure = Tenure::open(&session.client, options).await?;
    let mut signals = Signals::catch()?;
    let mutex = Mutex::new(&tenure, bytes(name));
    let lock = tokio::select! {
        lock = mutex.lock() => lock.map_err(Failure::from),
        () = signals.caught() => Err(canceled()),
    };
    let held = match lock {
        Ok(lock) if command.is_empty() => hold(&session, &lock, signals).await,
        Ok(lock) => run_with(&lock, &command).await,
        Err(failure) => Err(failure),
    };
    // End the session even after an error, so that no other session waits for it. If that fails, its lease expires.
    drop(tenure.close().await);
    held
}

/// The error that etcdctl reports when it is stopped while it waits.
pub fn canceled() -> Failure {
    Failure::error("context canceled")
}

/// Shows the lock, and holds it until a signal arrives or it is lost.
async fn hold(session: &Session, lock: &Lock, mut signals: Signals) -> Result {
    let answer = session.client.range(txn::get(lock.key().clone()).into()).await?;
    if answer.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    show(session, output(), &answer)?;
    tokio::select! {
        () = signals.caught() => released(lock.unlock().await),
        _ = lock.session().done() => Err(expired()),
    }
}

/// Prints keys in one write, and flushes them: another program may wait for them.
pub fn show(session: &Session, mut out: impl Write, answer: &RangeResponse) -> Result {
    let mut text = Vec::new();
    session.printer.range(&mut text, answer)?;
    out.write_all(&text)?;
    Ok(out.flush()?)
}

/// Treats a lock as released if its key was already gone.
fn released(unlocked: Result<(), Error>) -> Result<()> {
    match unlocked {
        Ok(()) | Err(Error::LockReleased) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Runs the command while the lock is held. If the command fails, the program ends with its exit code.
async fn run_with(lock: &Lock, command: &[OsString]) -> Result {
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    let mut child = Child::new(program);
    child
        .args(arguments)
        .env("ETCD_LOCK_KEY", std::ffi::OsStr::from_bytes(lock.key()))
        .env("ETCD_LOCK_REV", lock.header().revision.to_string())
        .stdin(Stdio::null());
    // Run the command on another thread, since this one must keep the lease alive.
    let running = tokio::task::spawn_blocking(move || child.status());
    tokio::pin!(running);
    let (ended, is_lost) = tokio::select! {
        ended = &mut running => (ended, false),
        _ = lock.session().done() => {
            warn_lost();
            (running.await, true)
        }
    };
    let unlocked = if is_lost { Err(expired()) } else { unlock_after_command(lock).await };
    match ended.map_err(std::io::Error::other).and_then(|ended| ended) {
        Ok(status) if !status.success() => Err(Failure::new(exit_code(status), how(status))),
        Ok(_) => unlocked,
        Err(error) => Err(Failure::error(why_not(program, &error))),
    }
}

/// Releases the lock. Fails if its lease has ended since the last renewal. The command itself may delete the key.
async fn unlock_after_command(lock: &Lock) -> Result {
    let unlocked = lock.unlock().await;
    let session = lock.session();
    if matches!(unlocked, Err(Error::LockReleased))
        && session.client().lease_time_to_live(session.lease(), false).await?.ttl < 0
    {
        warn_lost();
        return Err(expired());
    }
    released(unlocked)
}

fn warn_lost() {
    errln!("Warning: session expired, the lock is lost while the command runs");
}

fn expired() -> Failure {
    Failure::error("session expired")
}

/// Returns the exit code for a command that failed. A command that was ended by a signal has Go's code -1.
fn exit_code(status: ExitStatus) -> u8 {
    status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}
