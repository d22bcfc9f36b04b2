//! A member as a process of its own, which can be killed and paused, and the search for the executable `kvorum`.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant, SystemTime};
use std::{env, thread};

use kvorum_testkit::hooks::{MemberProcess, WAIT_MAX};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// Number of log lines printed when a test fails.
const LOG_LINES_PRINTED: usize = 40;

/// A running `kvorum` process. Killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `kvorum` with these arguments, and appends its output to `log`. The process does not inherit environment
    /// variables that set flags.
    pub fn start<I, S>(arguments: I, log: &Path) -> Process
    where
        I: IntoIterator<Item = S>,
        S: AsRef<std::ffi::OsStr>,
    {
        Process::start_under(&[], arguments, log)
    }

    /// Starts `kvorum` through another program that replaces itself by it, such as `ip netns exec NAME`. `wrapper` has
    /// the words of that command.
    pub fn start_under<I, S>(wrapper: &[String], arguments: I, log: &Path) -> Process
    where
        I: IntoIterator<Item = S>,
        S: AsRef<std::ffi::OsStr>,
    {
        let file: File = OpenOptions::new().create(true).append(true).open(log).expect("log opens");
        let mut words = wrapper.iter().map(OsString::from).chain([executable().into_os_string()]);
        let mut command = Command::new(words.next().expect("the executable is one"));
        command.args(words);
        for (variable, _) in env::vars_os() {
            let name = variable.to_string_lossy();
            if name.starts_with("KVORUM_") || name.starts_with("ETCD_") {
                command.env_remove(&variable);
            }
        }
        // The directory of a test may be on tmpfs or in a container, which is no finding for the doctor.
        command.env("KVORUM_ALLOW_VOLATILE_DATA", "true");
        let child = command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("log is shared"))
            .stderr(file)
            .spawn()
            .expect("kvorum starts");
        Process { child, log: log.to_owned() }
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL, and waits until it is gone.
    pub fn kill(mut self) {
        self.end();
    }

    /// Pauses the process with SIGSTOP, and waits until it has stopped. Its connections stay open.
    pub fn pause(&self) {
        pause_child(&self.child);
    }

    /// Lets a paused process continue, with SIGCONT.
    pub fn resume(&self) {
        send_signal(&self.child, Signal::CONT);
    }

    /// Ends the process with SIGTERM. Returns its exit status, and the time it took to end.
    pub fn terminate(&mut self) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        send_signal(&self.child, Signal::TERM);
        (self.wait(Duration::from_secs(30)), begun.elapsed())
    }

    /// True if the process has not ended.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("a child can be waited for").is_none()
    }

    /// Waits until the process ends by itself. Panics if that takes longer than `time_max`.
    pub fn wait(&mut self, time_max: Duration) -> ExitStatus {
        let deadline = Instant::now() + time_max;
        loop {
            if let Some(status) = self.child.try_wait().expect("a child can be waited for") {
                return status;
            }
            assert!(Instant::now() < deadline, "kvorum still runs\n{}", self.last_log_lines());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the whole log, including that of earlier processes with the same file.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the last lines of the log.
    pub fn last_log_lines(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let first_printed = lines.len().saturating_sub(LOG_LINES_PRINTED);
        format!("{}:\n{}", self.log.display(), lines[first_printed..].join("\n"))
    }

    fn end(&mut self) {
        // Both calls fail only if the child has been waited for, and has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl MemberProcess for Process {
    fn pause(&self) {
        Process::pause(self);
    }

    fn resume(&self) {
        Process::resume(self);
    }

    fn stop(&mut self) {
        let (status, _) = self.terminate();
        assert!(status.success(), "{status}\n{}", self.last_log_lines());
    }

    fn wait_stopped(&mut self) -> String {
        self.wait(WAIT_MAX);
        self.last_log_lines()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
        if thread::panicking() {
            eprintln!("{}", self.last_log_lines());
        }
    }
}

/// Returns the path of the `kvorum` executable that cargo built for the running test.
///
/// Cargo tells a test the paths of its own package's executables, but not those of other packages. So the path is
/// derived from that of the test: `target/<profile>/deps/<test>` and `target/<profile>/kvorum`. Building the whole
/// workspace builds both. If the test was built alone, `kvorum` may be missing or older than its sources: then this
/// panics and says so.
///
/// The variable `KVORUM_TEST_EXECUTABLE` selects another executable, such as a release build, which is not checked.
pub fn executable() -> PathBuf {
    if let Some(named) = env::var_os("KVORUM_TEST_EXECUTABLE") {
        return PathBuf::from(named);
    }
    const ADVICE: &str =
        "build it with `cargo build --workspace --profile test`, as `cargo test --workspace` does";
    let test = env::current_exe().expect("the running test has a path");
    let profile = test
        .ancestors()
        .find(|dir| dir.file_name().is_some_and(|name| name == "deps"))
        .and_then(Path::parent)
        .unwrap_or_else(|| panic!("{} is not where cargo puts tests", test.display()));
    let executable = profile.join(format!("kvorum{}", env::consts::EXE_SUFFIX));
    let Ok(built) = modified(&executable) else {
        panic!("there is no {}: {ADVICE}", executable.display());
    };
    // Next to the executable, cargo writes a list of its sources.
    let sources = fs::read_to_string(profile.join("kvorum.d")).unwrap_or_default();
    for source in sources.split_whitespace().filter(|path| path.ends_with(".rs")) {
        if modified(Path::new(source)).is_ok_and(|changed| changed > built) {
            panic!("{} is older than {source}: {ADVICE}", executable.display());
        }
    }
    executable
}

fn modified(path: &Path) -> std::io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}

/// Sends a signal. The child may not have handled it yet when this returns.
pub(crate) fn send_signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal)
        .expect("a child that was not waited for can be signalled");
}

/// Sends SIGSTOP, and waits until all threads of the child have stopped, or the child has exited.
///
/// The kernel gives the signal to one thread, and stops the others only when that thread runs. On a busy machine, a member could
/// answer its leader meanwhile.
pub(crate) fn pause_child(child: &Child) {
    send_signal(child, Signal::STOP);
    // NOWAIT leaves the child's state for later calls: a second pause, or the one that collects the exit status.
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    retry_on_intr(|| waitid(WaitId::Pid(Pid::from_child(child)), options))
        .expect("a child can be waited for");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a member that a test had paused still confirmed a read of its leader.
    #[test]
    fn a_child_has_stopped_when_its_pause_returns() {
        // `cat` runs until its input is closed.
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut running_count = 0;
        for _ in 0..100 {
            pause_child(&child);
            let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
            let stopped = waitid(WaitId::Pid(Pid::from_child(&child)), options).unwrap();
            running_count += usize::from(stopped.is_none());
            // A second pause must not wait for a second stop.
            pause_child(&child);
            send_signal(&child, Signal::CONT);
        }
        assert!(child.wait().unwrap().success());
        assert_eq!(running_count, 0);
    }
}
