//! The control socket, by which `kvorum dev kill`, `start` and `wipe` reach the running `kvorum dev`.
//!
//! The socket is in the cluster's temporary directory. A request is one line, such as `kill dev-2`. The reply is `ok TEXT` or
//! `error TEXT`, and then the connection is closed.

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use crate::cli::process::Failure;

/// The beginning of the name of a cluster's temporary directory.
pub(super) const DIR_PREFIX: &str = "kvorum-dev-";
const SOCKET: &str = "control";

/// Limits on a request, so that a stray connection cannot block the next command.
const REQUEST_BYTES_MAX: u64 = 1024;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed accept, which usually means that the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A command for one member of a running `kvorum dev`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DevAction {
    Kill,
    Start,
    Wipe,
}

impl DevAction {
    pub(crate) fn named(name: &str) -> Option<DevAction> {
        [DevAction::Kill, DevAction::Start, DevAction::Wipe]
            .into_iter()
            .find(|action| action.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            DevAction::Kill => "kill",
            DevAction::Start => "start",
            DevAction::Wipe => "wipe",
        }
    }
}

/// The member that a command acts on.
#[derive(Args, Debug)]
pub(super) struct Target {
    /// A name such as dev-2, or the word leader
    #[arg(value_parser = member_name)]
    member: String,
    /// The directory that the cluster has printed, if several clusters are running
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// Accepts a name that fits into a request of one line.
fn member_name(name: &str) -> Result<String, &'static str> {
    match name.is_empty() || name.contains(char::is_whitespace) {
        true => Err("it must be a name such as dev-2, or the word leader"),
        false => Ok(name.to_owned()),
    }
}

/// Creates the control socket of the cluster in `dir`.
pub(super) fn listen(dir: &Path) -> io::Result<UnixListener> {
    UnixListener::bind(dir.join(SOCKET))
}

/// Answers requests for ever. It takes one at a time, so that two commands never act on a member together.
pub(super) async fn serve(
    listener: UnixListener,
    carry_out: impl AsyncFn(DevAction, &str) -> Result<String, String>,
) -> ! {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let mut line = String::new();
        let mut reader = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX));
        let Ok(Ok(_)) = timeout(REQUEST_TIME_MAX, reader.read_line(&mut line)).await else {
            continue;
        };
        // A client that only looks for running clusters sends nothing.
        let Some((action, member)) = line.trim_end().split_once(' ') else { continue };
        let result = match DevAction::named(action) {
            Some(action) => carry_out(action, member).await,
            None => Err(format!("this cluster does not know the command {action:?}")),
        };
        let reply = match result {
            Ok(text) => format!("ok {text}"),
            Err(text) => format!("error {text}"),
        };
        // The command is done, whether or not its client still waits.
        let _ = stream.write_all(reply.as_bytes()).await;
    }
}

/// Sends a command to the running cluster, and prints the reply.
pub(super) fn send(action: DevAction, target: &Target) -> Result<(), Failure> {
    let dir = match &target.dir {
        Some(dir) => dir.clone(),
        None => only_running_cluster()?,
    };
    let mut stream = UnixStream::connect(dir.join(SOCKET))
        .map_err(|error| format!("no `kvorum dev` runs in {}: {error}", dir.display()))?;
    writeln!(stream, "{} {}", action.name(), target.member)?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    match reply.split_once(' ') {
        Some(("ok", text)) => {
            out!("{text}\n");
            Ok(())
        }
        Some((_, text)) => Err(text.into()),
        None => Err("`kvorum dev` exited before it replied: its terminal has the reason".into()),
    }
}

/// Finds the directory of this user's running cluster. If there are several, the user must choose, because a wipe deletes data.
fn only_running_cluster() -> Result<PathBuf, Failure> {
    let temp = std::env::temp_dir();
    let entries =
        fs::read_dir(&temp).map_err(|error| format!("cannot read {}: {error}", temp.display()))?;
    let user = rustix::process::geteuid().as_raw();
    let mut running = Vec::new();
    for entry in entries.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(DIR_PREFIX)
            && entry.metadata().is_ok_and(|metadata| metadata.uid() == user);
        // A cluster that was killed leaves its directory behind, with a socket that refuses connections.
        if is_ours && UnixStream::connect(entry.path().join(SOCKET)).is_ok() {
            running.push(entry.path());
        }
    }
    running.sort();
    match running.as_slice() {
        [dir] => Ok(dir.clone()),
        [] => {
            Err("no `kvorum dev` is running: start one with `kvorum dev --members 3 --autopilot`"
                .into())
        }
        dirs => {
            let choices: String =
                dirs.iter().map(|dir| format!("\n  --dir {}", dir.display())).collect();
            Err(format!("several `kvorum dev` are running, so choose one:{choices}").into())
        }
    }
}
