//! A client in a process of its own, so that a test can stop it as a whole: its tasks, its timers and its connections.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;

use kvorum_testkit::hooks::WAIT_MAX;
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::process::{pause_child, send_signal};

/// Environment variable that tells the child process its role.
const ROLE: &str = "KVORUM_TEST_ROLE";
/// Prefix of the child's messages, which separates them from the output of the test harness.
const MARK: &str = "accomplice says: ";
/// Limit of messages that the test has not read.
const WORDS_MAX: usize = 64;

/// A child process that runs one test of the running test executable. Killed when dropped.
///
/// That test is marked `#[ignore]`. It starts with [`role`], sends messages with [`say`] and receives them with
/// [`listen`].
#[derive(Debug)]
pub struct Accomplice {
    child: Child,
    hears: ChildStdin,
    said: mpsc::Receiver<String>,
}

impl Accomplice {
    /// Starts the test with this full name in a child process, and gives it its role.
    pub fn start(test: &str, role: &str) -> Accomplice {
        let executable = std::env::current_exe().expect("a running test knows its executable");
        let mut child = Command::new(executable)
            .args([test, "--exact", "--ignored", "--nocapture"])
            .env(ROLE, role)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the test executable starts");
        let hears = child.stdin.take().expect("it is piped");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let (says, said) = mpsc::channel(WORDS_MAX);
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                // The harness prints the start of a line before the message.
                if let Some((_, words)) = line.split_once(MARK)
                    && says.blocking_send(words.to_owned()).is_err()
                {
                    return;
                }
            }
        });
        Accomplice { child, hears, said }
    }

    /// Returns the next message of the child. Panics if none arrives in time, or if the child has ended.
    pub async fn hear(&mut self) -> String {
        let said = timeout(WAIT_MAX, self.said.recv()).await;
        said.expect("the accomplice says something").expect("the accomplice lives")
    }

    /// Sends a line to the child.
    pub fn tell(&mut self, line: &str) {
        writeln!(self.hears, "{line}").expect("the accomplice lives");
    }

    /// Pauses the child with SIGSTOP, and waits until it has stopped. Its connections stay open. It reads the lines sent meanwhile
    /// when it continues.
    pub fn pause(&self) {
        pause_child(&self.child);
    }

    /// Lets a paused child continue, with SIGCONT.
    pub fn resume(&self) {
        send_signal(&self.child, Signal::CONT);
    }
}

impl Drop for Accomplice {
    fn drop(&mut self) {
        // Both calls fail only if the child has been waited for, and has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the role of the running test; `None` if it was not started as an accomplice.
pub fn role() -> Option<String> {
    std::env::var(ROLE).ok()
}

/// Sends a line to the test that started this process.
pub fn say(words: &str) {
    println!("{MARK}{words}");
}

/// Waits for a line from the test that started this process, while other tasks continue.
pub async fn listen() -> String {
    let heard = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).expect("the other test lives");
        line.trim_end().to_owned()
    });
    heard.await.expect("reading does not panic")
}
