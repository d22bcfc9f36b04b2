//! Requests to the process that replays an etcd, over a Unix socket in its data directory.
//!
//! A request is one line: `status`, or `take-over` with the words `force` and `stop` as options. The answer is lines for the
//! operator, and a last one that is `done` or begins with `failed: `. At the line `stop` the asking process runs the command
//! that stops the etcd, with the operator's rights, and then writes a line.

use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream as Stream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::migration::take_over::Options;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::error::{MigrateError, Result};
use super::settings::{FollowAction, FollowRequest};
use crate::platform::DirAlias;

/// The name of the socket.
const SOCKET: &str = "migrate.sock";
/// The longest path that every system takes for a socket.
const PATH_BYTES_MAX: usize = 100;
/// The longest request, and the time limit for it.
const REQUEST_BYTES_MAX: usize = 64;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// Number of lines that may wait for the operator. More are dropped.
const LINES_MAX: usize = 64;
/// Pause after a connection that could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const DONE: &str = "done";
const FAILED: &str = "failed: ";
const STOP: &str = "stop";

/// The exit code after a take-over whose command that stops the etcd has failed.
const STOP_FAILED: u8 = 3;

/// A request to take over. If it is dropped before its end, the operator is asked to repeat it.
pub(super) struct Request {
    pub(super) options: Options,
    lines: mpsc::Sender<String>,
    /// The line that is sent when this is dropped.
    last_line: String,
    /// Receives when the etcd was stopped. Closed if the asking process is gone.
    stopped: oneshot::Receiver<()>,
}

/// The requests that wait for the task.
pub(super) struct Requests {
    sender: mpsc::Sender<Request>,
    receiver: mpsc::Receiver<Request>,
}

impl Request {
    /// Sends a line to the operator.
    pub(super) fn report(&self, line: impl Display) {
        tracing::info!("take-over: {line}");
        // The operator may have gone away, or may not read.
        let _ = self.lines.try_send(line.to_string());
    }

    /// Fails if the asking process is gone. Call it before [`Request::stop_etcd`].
    pub(super) fn check_connected(&mut self) -> Result<()> {
        let is_waiting = self.stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty);
        if is_waiting { Ok(()) } else { Err(MigrateError::Abandoned) }
    }

    /// Has the asking process run its command. Returns when that has ended, or the process is gone.
    pub(super) async fn stop_etcd(&mut self) {
        self.report(STOP);
        let _ = (&mut self.stopped).await;
    }

    pub(super) fn succeed(mut self) {
        self.last_line = DONE.to_owned();
    }

    pub(super) fn fail(mut self, error: &MigrateError) {
        self.last_line = format!("{FAILED}{error}");
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.report(&self.last_line);
    }
}

impl Requests {
    pub(super) fn new() -> Requests {
        let (sender, receiver) = mpsc::channel(1);
        Requests { sender, receiver }
    }

    pub(super) async fn next(&mut self) -> Request {
        self.receiver.recv().await.expect("this holds a sender")
    }

    /// Makes a request the next one.
    pub(super) fn requeue(&self, request: Request) {
        enqueue(&self.sender, request);
    }

    pub(super) fn refuse_waiting(&mut self, error: &MigrateError) {
        if let Ok(request) = self.receiver.try_recv() {
            request.fail(error);
        }
    }

    /// Refuses further requests until `work` is done.
    pub(super) async fn refuse_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                request = self.next() => request.fail(&MigrateError::Busy),
            }
        }
    }
}

fn enqueue(requests: &mpsc::Sender<Request>, request: Request) {
    if let Err(error) = requests.try_send(request) {
        error.into_inner().fail(&MigrateError::Busy);
    }
}

/// Returns the answer to `status`.
pub(super) type Status = Arc<dyn Fn() -> String + Send + Sync>;

/// The open socket.
pub(super) struct Control {
    socket: SocketPath,
    answering: JoinHandle<()>,
}

impl Control {
    /// Opens the socket, and passes on each request to take over.
    pub(super) fn open(
        data_dir: &Path,
        status: Status,
        requests: &Requests,
    ) -> io::Result<Control> {
        let requests = requests.sender.clone();
        let socket = SocketPath::of(data_dir)?;
        // The lock on the data directory is held, so this is left from an earlier process.
        match fs::remove_file(&socket.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&socket.path)?;
        fs::set_permissions(&socket.path, fs::Permissions::from_mode(0o600))?;
        let answering = tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        tokio::spawn(answer(stream, status.clone(), requests.clone()));
                    }
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                }
            }
        });
        Ok(Control { socket, answering })
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.answering.abort();
        let _ = fs::remove_file(&self.socket.path);
    }
}

async fn answer(mut stream: UnixStream, status: Status, requests: mpsc::Sender<Request>) {
    let (mut from_operator, mut to_operator) = stream.split();
    let request = timeout(REQUEST_TIME_MAX, read_line(&mut from_operator)).await;
    let request = request.ok().flatten().unwrap_or_default();
    let (sender, mut lines) = mpsc::channel(LINES_MAX);
    let (has_stopped, stopped) = oneshot::channel();
    let words: Vec<&str> = request.split(' ').collect();
    match words.split_first() {
        Some((&"take-over", words)) => {
            let options =
                Options { is_forced: words.contains(&"force"), stops_etcd: words.contains(&STOP) };
            let last_line = format!("{FAILED}{}", MigrateError::Interrupted);
            enqueue(&requests, Request { options, lines: sender, last_line, stopped });
        }
        _ => {
            let answer = match request.as_str() {
                "status" => format!("{}\n{DONE}\n", status()),
                _ => format!("{FAILED}unknown request\n"),
            };
            return drop(to_operator.write_all(answer.as_bytes()).await);
        }
    }
    let listening = async {
        if read_line(&mut from_operator).await.is_some() {
            let _ = has_stopped.send(());
        }
    };
    let writing = async {
        while let Some(line) = lines.recv().await {
            drop(to_operator.write_all(format!("{line}\n").as_bytes()).await);
        }
    };
    // The asking process closes the connection after the last line.
    tokio::join!(listening, writing);
}

async fn read_line(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut request = Vec::new();
    while !request.ends_with(b"\n") {
        if request.len() > REQUEST_BYTES_MAX || stream.read_buf(&mut request).await.ok()? == 0 {
            return None;
        }
    }
    Some(String::from_utf8(request).ok()?.trim_end().to_owned())
}

/// The path of the socket.
struct SocketPath {
    path: PathBuf,
    /// The alias of the data directory, if the real path is too long.
    _dir: Option<DirAlias>,
}

impl SocketPath {
    fn of(data_dir: &Path) -> io::Result<SocketPath> {
        let path = data_dir.join(SOCKET);
        if path.as_os_str().len() <= PATH_BYTES_MAX {
            return Ok(SocketPath { path, _dir: None });
        }
        let dir = DirAlias::of(data_dir)?;
        Ok(SocketPath { path: dir.path().join(SOCKET), _dir: Some(dir) })
    }
}

/// Sends a request to the process that replays an etcd, and prints its answer.
pub(crate) fn ask(request: &FollowRequest) -> ExitCode {
    match send_request(request) {
        Ok(Some(stop)) if !stop.as_ref().is_ok_and(ExitStatus::success) => {
            let reason = stop.map_or_else(|error| error.to_string(), |status| status.to_string());
            errln!(
                "Error: kvorum has taken over, but the command of --stop-etcd has failed ({reason}): stop the etcd now"
            );
            ExitCode::from(STOP_FAILED)
        }
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            errln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The reason why there is no socket, for the operator.
fn no_socket_reason(data_dir: &Path, error: &io::Error) -> String {
    let dir = data_dir.display();
    let is_locked = File::open(data_dir.join("LOCK"))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
    match (is_locked, data_dir.join("member").exists()) {
        (true, false) => format!(
            "{dir}: the backup of the etcd is still being received or converted; the log of `kvorum migrate` says how \
             much is left"
        ),
        (true, true) => format!(
            "{dir}: the member is still starting, or was started without `migrate` and follows nobody"
        ),
        (false, _) => format!(
            "no `kvorum migrate` runs a live migration into {dir} ({error}): start `kvorum migrate --from URL --data-dir \
             {dir}` with the flags of the member"
        ),
    }
}

/// Returns the result of the command that stops the etcd, if that has run. An error is a text for the operator.
fn send_request(request: &FollowRequest) -> Result<Option<io::Result<ExitStatus>>, String> {
    let FollowRequest { data_dir, action, is_forced, stop_etcd } = request;
    let nobody = |error: io::Error| no_socket_reason(data_dir, &error);
    let socket = SocketPath::of(data_dir).map_err(nobody)?;
    let mut stream = &Stream::connect(&socket.path).map_err(nobody)?;
    let words = [
        Some(if *action == FollowAction::Status { "status" } else { "take-over" }),
        is_forced.then_some("force"),
        stop_etcd.as_ref().map(|_| STOP),
    ];
    let line = words.into_iter().flatten().collect::<Vec<_>>().join(" ") + "\n";
    stream.write_all(line.as_bytes()).map_err(|error| error.to_string())?;
    let mut stop = None;
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        match (line.strip_prefix(FAILED), stop_etcd) {
            (Some(reason), _) => return Err(reason.to_owned()),
            (None, _) if line == DONE => return Ok(stop),
            (None, Some(command)) if line == STOP => {
                outln!("stopping the etcd");
                stop = Some(Command::new("sh").args(["-c", command]).status());
                // If the member is gone, the answer ends.
                drop(stream.write_all(b"\n"));
            }
            (None, _) => outln!("{line}"),
        }
    }
    match stop {
        // The member has passed the point of no return.
        Some(_) => {
            errln!(
                "warning: the member has exited during the pause: start it again; the cluster takes over by itself"
            );
            Ok(stop)
        }
        None => Err("`kvorum migrate` has exited before it was done: start it again".to_owned()),
    }
}
