//! The calls of `systemctl`, and of the other programs of the host.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use kvorum_disk::{Disk, RealDisk};
use tokio::time::sleep;

use super::Failure;
use crate::telemetry::start_progress::{SERVING, WAITING};

pub(super) const KVORUM: &str = "kvorum.service";

/// The directory of the administrator's units and drop-ins.
pub(super) const UNITS_DIR: &str = "/etc/systemd/system";

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The time for which a command waits for a quorum before it reports that other hosts are missing.
const QUORUM_WAIT: Duration = Duration::from_secs(10);

/// A unit of systemd.
#[derive(Clone, Copy)]
pub(super) struct Unit<'a> {
    pub(super) name: &'a str,
}

/// A user of the host, with the primary group.
#[derive(Clone, Copy)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    /// Makes this user the owner of a directory, which is created as a private one if it is missing.
    pub(super) fn give_dir(self, dir: &Path) -> io::Result<()> {
        // The user has to be able to pass through the parents.
        let mut parents = DirBuilder::new();
        dir.parent().map_or(Ok(()), |parent| parents.recursive(true).mode(0o755).create(parent))?;
        RealDisk::new().create_dir_all(dir)?;
        chown(dir, Some(self.uid), Some(self.gid))
    }
}

impl Unit<'_> {
    pub(super) fn named(name: &str) -> Unit<'_> {
        Unit { name }
    }

    pub(super) fn property(self, name: &str) -> Result<String, Failure> {
        self.call(&["show", "--value", "--property", name])
    }

    /// The user that the service runs as.
    pub(super) fn account(self) -> Result<Account, Failure> {
        let user = Some(self.property("User")?).filter(|user| !user.is_empty());
        let id = |flag| output(Command::new("id").args([flag, user.as_deref().unwrap_or("root")]));
        Ok(Account { uid: id("-u")?.parse()?, gid: id("-g")?.parse()? })
    }

    pub(super) fn is_running(self) -> Result<bool, Failure> {
        Ok(self.property("MainPID")? != "0")
    }

    /// Stops the service, also for the next boot. The services that require it continue, and reconnect to its successor.
    pub(super) fn disable(self) -> Result<(), Failure> {
        // Disabling a unit whose file is linked would delete the link. The record alone keeps such an etcd from starting.
        if self.name == KVORUM || !Path::new(UNITS_DIR).join(self.name).is_symlink() {
            self.call(&["disable"])?;
        }
        self.call(&["stop", "--job-mode=ignore-requirements"]).map(drop)
    }

    /// Begins to start the service, also at the next boot. It does not wait, because a member without a quorum is not ready.
    pub(super) fn enable(self) -> Result<(), Failure> {
        self.call(&["enable"])?;
        // The limit on starts may have been reached by the refusals before. A unit that is not loaded has nothing to reset.
        let _ = self.call(&["reset-failed"]);
        self.call(&["start", "--no-block"]).map(drop)
    }

    /// Waits for a service that [`Unit::enable`] has started. True if it serves clients, and false if it waits for a quorum.
    /// It waits without a limit while kvorum opens its data, since systemd ends a start that makes no progress.
    pub(super) async fn await_start(self) -> Result<bool, Failure> {
        let mut waiting_since = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let is_queued = !self.property("Job")?.is_empty();
            let state = self.property("SubState")?;
            let (is_serving, is_waiting) = match (self.name, &*self.property("StatusText")?) {
                (KVORUM, status) => (status == SERVING, status == WAITING || state == "running"),
                // etcd reports no status, and becomes ready with its quorum.
                _ => (true, true),
            };
            match &*state {
                "running" if is_serving => return Ok(true),
                "failed" | "auto-restart" | "dead" if !is_queued => {
                    return Err(self.start_failure());
                }
                _ if !is_waiting => {}
                _ if waiting_since.get_or_insert_with(Instant::now).elapsed() < QUORUM_WAIT => {}
                _ => return Ok(false),
            }
        }
    }

    fn start_failure(self) -> Failure {
        let arguments = ["--unit", self.name, "--lines", "6", "--no-pager", "--output", "cat"];
        let log = output(Command::new("journalctl").args(arguments)).unwrap_or_default();
        format!("{} does not start. Its log ends with:\n{log}", self.name).into()
    }

    fn call(self, arguments: &[&str]) -> Result<String, Failure> {
        output(Command::new("systemctl").args(arguments).arg(self.name))
    }
}

/// Makes systemd read the drop-ins of its units again.
pub(super) fn reload() -> Result<(), Failure> {
    output(Command::new("systemctl").arg("daemon-reload")).map(drop)
}

/// Runs a program that must succeed, and returns its standard output.
pub(super) fn output(command: &mut Command) -> Result<String, Failure> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let done = command.stdin(Stdio::null()).output();
    let done = done.map_err(|error| format!("cannot run `{line}`: {error}"))?;
    if !done.status.success() {
        let reason = String::from_utf8_lossy(&done.stderr);
        return Err(format!("`{line}` has failed: {}", reason.trim()).into());
    }
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}
